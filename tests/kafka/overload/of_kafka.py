"""Kafka's requests, from the definitions of kafka-python and of protocol/definitions."""

import struct
from collections.abc import Iterator, Sequence
from typing import Any
from uuid import UUID

from protocol.wire import MESSAGES, Code, batch

from .shapes import Field, Names, Path, Shape, varint
from .stage import PARTITIONS, Request, Stage, numbers

# Every advertised request must be here. A new one may need VALUES to be accepted.
NAMES = """
    AddOffsetsToTxn AddPartitionsToTxn AlterConfigs AlterUserScramCredentials ApiVersions
    ConsumerGroupDescribe ConsumerGroupHeartbeat CreateAcls CreatePartitions CreateTopics DeleteAcls
    DeleteGroups DeleteRecords DeleteTopics DescribeAcls DescribeClientQuotas DescribeCluster DescribeConfigs
    DescribeGroups DescribeLogDirs DescribeProducers DescribeTransactions DescribeUserScramCredentials EndTxn
    Fetch FindCoordinator Heartbeat IncrementalAlterConfigs InitProducerId JoinGroup LeaveGroup ListGroups
    ListOffsets ListTransactions Metadata OffsetCommit OffsetDelete OffsetFetch OffsetForLeaderEpoch Produce
    SaslAuthenticate SaslHandshake ShareAcknowledge ShareFetch ShareGroupDescribe ShareGroupHeartbeat
    SyncGroup TxnOffsetCommit WriteTxnMarkers
"""
KEYS = {name: MESSAGES[f"{name}Request"].API_KEY for name in NAMES.split()}
WIDTHS = {"bool": 1, "int8": 1, "int16": 2, "int32": 4, "int64": 8}


def each(names: str, value: Any) -> dict[str, Any]:
    return dict.fromkeys(names.split(), value)


VALUES: dict[str, Any] = {
    **each("Name Topic TopicNames ResourceName SubscribedTopicNames", lambda it: Names(list(it.topics))),
    "TopicId": lambda it: Names(list(it.topics.values()), lambda nth: UUID(int=(nth + 2) * (2**64 + 1))),
    **each("Metadata.TopicId DeleteTopics.TopicId", UUID(int=0)),
    **each("Partition Partitions PartitionIndex PartitionIndexes Index", numbers(range(PARTITIONS))),
    **each("TimeoutMs timeoutMs SessionTimeoutMs RebalanceTimeoutMs", 60_000),
    **each("MaxBytes PartitionMaxBytes", 50 << 20),
    **each("Acks ReplicaId ReplicationFactor", -1),
    **each("NumPartitions MaxNumOffsets Offset BrokerIds Mechanism ShareSessionEpoch AcknowledgeTypes", 1),
    **each("IncludeSynonyms IncludeDocumentation", True),
    **each("IncludeAuthorizedOperations IncludeTopicAuthorizedOperations", True),
    "Records": batch(b"value"),
    # Topics and settings.
    "CreateTopics.Topics.Name": lambda it: Names([it.named("new", 240), it.topic]),
    "CreateTopics.Assignments": [],
    "Count": PARTITIONS + 1,
    "ResourceType": 2,
    **each("Configs.Name ConfigurationKeys", Names(["retention.ms", "segment.ms"])),
    "Configs.Value": "600000",
    # Groups.
    **each("GroupId Groups GroupsNames CoordinatorKeys", lambda it: Names([it.group])),
    **each("SyncGroup.MemberId LeaveGroup.MemberId", lambda it: Names([it.member.member_id])),
    "SyncGroup.GenerationId": lambda it: it.member.generation_id,
    "JoinGroup.ProtocolType": "other",
    "JoinGroup.GroupInstanceId": "instance",
    "Protocols.Name": Names(["range"]),
    **each("StatesFilter StateFilters TypesFilter", Names(["Empty"])),
    **each("ConsumerGroupHeartbeat.GroupId GroupIds", lambda it: Names([it.consumer_group])),
    "ConsumerGroupHeartbeat.MemberEpoch": lambda it: it.member_epoch,
    **each("ConsumerGroupHeartbeat.MemberId ShareGroupHeartbeat.MemberId", "member"),
    **each("ShareFetch.MemberId ShareAcknowledge.MemberId", "member"),
    **each(
        "ShareFetch.GroupId ShareAcknowledge.GroupId ShareGroupHeartbeat.GroupId ShareGroupDescribe.GroupIds",
        lambda it: Names([it.share_group]),
    ),
    **each("FirstOffset LastOffset", numbers(range(100, 200))),
    "MaxRecords": 500,
    # Transactions.
    **each(
        "TransactionalId TransactionalIds V3AndBelowTransactionalId",
        lambda it: Names([it.transaction["transactional_id"]]),
    ),
    **each(
        "ProducerId V3AndBelowProducerId ProducerIdFilters",
        lambda it: numbers([it.transaction["producer_id"]]),
    ),
    **each("ProducerEpoch V3AndBelowProducerEpoch", lambda it: it.transaction["producer_epoch"]),
    **each("Produce.TransactionalId CreatePartitions.Assignments", None),
    # Users.
    **each("Users.Name Deletions.Name Upsertions.Name", lambda it: Names([it.user_name])),
    "Iterations": 4096,
    **each("Salt SaltedPassword", bytes(32)),
    "EntityType": Names(["user"]),
}


def covers(versions: str, version: int) -> bool:
    if versions == "none":
        return False
    first, _, last = versions.replace("+", "-999").partition("-")
    return int(first) <= version <= int(last or first)


def fields(definition: Any, version: int) -> Iterator[Field]:
    """No tagged field of these requests is an array."""
    for it in definition.get("fields", ()):
        if covers(it["versions"], version) and "tag" not in it:
            kind, given = it["type"].removeprefix("[]"), str(it.get("default", "0"))
            default: Any = {"string": "", "bytes": b"", "bool": given == "true"}.get(kind, True)
            if kind.startswith("int"):
                default = int(given, 0)
            elif given == "null" and kind == "string":
                default = None
            yield Field(it["name"], kind, kind != it["type"], tuple(fields(it, version)), default)


def error_codes(answer: Any) -> Iterator[int]:
    for name in getattr(type(answer), "fields", ()):
        value = getattr(answer, name)
        if name.endswith("error_code"):
            yield value
        for item in value if isinstance(value, list) else ():
            yield from error_codes(item)


class KafkaRequest(Request):
    values = VALUES

    def __init__(self, name: str, version: int) -> None:
        definition = MESSAGES[f"{name}Request"].json
        assert version <= MESSAGES[f"{name}Request"].max_version, f"no definition of {name} {version}"
        self.version, self.is_flexible = version, covers(definition["flexibleVersions"], version)
        self.root = Field(name, "request", children=tuple(fields(definition, version)))
        self.bytes_max, self.counts = (32 << 20, [16_000]) if name == "Produce" else (1 << 20, [])

    def __str__(self) -> str:
        return f"Kafka v{self.version}"

    def build(self, stage: Stage, target: Path, count: int) -> bytes:
        # Without keys, the response has every setting.
        self.values = VALUES | ({} if target[-1].name == "ConfigurationKeys" else {"ConfigurationKeys": None})
        return super().build(stage, target, count)

    def length(self, length: int, is_short: bool = False) -> bytes:
        return varint(length + 1) if self.is_flexible else struct.pack(">h" if is_short else ">i", length)

    def scalar(self, field: Field, value: Any) -> bytes:
        if field.kind in WIDTHS:
            return int(value).to_bytes(WIDTHS[field.kind], "big", signed=True)
        if isinstance(value, UUID):
            return value.bytes
        data: bytes = value.encode() if field.kind == "string" else value
        return self.length(len(data), field.kind == "string") + data

    def structure(self, field: Field, members: Sequence[bytes]) -> bytes:
        return b"".join(members) + bytes(self.is_flexible)

    def array(self, field: Field, items: Sequence[bytes]) -> bytes:
        return self.length(len(items)) + b"".join(items)

    def absent(self, field: Field) -> bytes:
        return self.length(-1, not field.is_array)

    def send(self, stage: Stage, body: bytes) -> str:
        head = struct.pack(">hhih", KEYS[self.root.name], self.version, 0, -1) + bytes(self.is_flexible)
        stage.link.socket.settimeout(None)
        try:
            stage.link.socket.sendall(struct.pack(">i", len(head) + len(body)) + head + body)
            data = stage.link.read_frame()
        except ConnectionError:
            return "closed"
        if stage.shape is not Shape.ONE:
            return ""
        answer = MESSAGES[f"{self.root.name}Response"].decode(data, version=self.version, header=True)
        # The gateway has no ACLs, and places replicas itself.
        expected = {Code.NONE, Code.SECURITY_DISABLED, Code.INVALID_REPLICA_ASSIGNMENT}
        return " ".join(f"error {it}" for it in set(error_codes(answer)) - expected)
