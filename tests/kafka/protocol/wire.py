"""Single requests on a socket, for cases that clients cannot provoke."""

import socket
import struct
from collections import Counter, deque
from enum import IntEnum

from conformance.harness.common import PATIENCE, until
from kafka.protocol import admin, consumer, metadata, producer, sasl
from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.memory_records import MemoryRecords

from .definitions import ADDED

MESSAGES = ADDED | {
    name: it for module in (admin, consumer, metadata, producer, sasl) for name, it in vars(module).items()
}


class Code(IntEnum):
    NONE = 0
    OFFSET_OUT_OF_RANGE = 1
    CORRUPT_MESSAGE = 2
    UNKNOWN_TOPIC_OR_PARTITION = 3
    LEADER_NOT_AVAILABLE = 5
    NOT_LEADER_OR_FOLLOWER = 6
    REQUEST_TIMED_OUT = 7
    MESSAGE_TOO_LARGE = 10
    COORDINATOR_LOAD_IN_PROGRESS = 14
    COORDINATOR_NOT_AVAILABLE = 15
    NOT_COORDINATOR = 16
    NOT_ENOUGH_REPLICAS = 19
    TOPIC_AUTHORIZATION_FAILED = 29
    GROUP_AUTHORIZATION_FAILED = 30
    UNSUPPORTED_SASL_MECHANISM = 33
    UNSUPPORTED_VERSION = 35
    INVALID_REPLICA_ASSIGNMENT = 39
    INVALID_CONFIG = 40
    INVALID_REQUEST = 42
    OUT_OF_ORDER_SEQUENCE_NUMBER = 45
    INVALID_PRODUCER_EPOCH = 47
    INVALID_TXN_STATE = 48
    CONCURRENT_TRANSACTIONS = 51
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53
    SECURITY_DISABLED = 54
    KAFKA_STORAGE_ERROR = 56
    SASL_AUTHENTICATION_FAILED = 58
    UNSUPPORTED_COMPRESSION_TYPE = 76
    INVALID_RECORD = 87
    UNSTABLE_OFFSET_COMMIT = 88
    UNACCEPTABLE_CREDENTIAL = 93
    UNKNOWN_TOPIC_ID = 100


BUSY = (
    Code.COORDINATOR_LOAD_IN_PROGRESS,
    Code.COORDINATOR_NOT_AVAILABLE,
    Code.NOT_COORDINATOR,
    Code.CONCURRENT_TRANSACTIONS,
)


def build(kind, fields):
    def convert(name, value):
        field = kind.fields[name]
        return [build(field.data_class, it) for it in value] if value and field.is_struct_array() else value

    return kind(**{name: convert(name, value) for name, value in fields.items()})


def frame(name, version, correlation_id=0, /, **fields):
    """Nested structures are given as dictionaries."""
    request = build(MESSAGES[f"{name}Request"], fields)
    request.API_VERSION = version
    request.with_header(correlation_id, "test")
    return bytes(request.encode(header=True, framed=True))


def batch(*values, by=(-1, -1), sequence=-1, transactional=False, times=None, codec=0):
    """`by` is a producer's id and epoch."""
    builder = DefaultRecordBatchBuilder(2, codec, transactional, *by, sequence, 1 << 30)
    for nth, value in enumerate(values):
        builder.append(nth, times[nth] if times else None, None, value, [])
    return bytes(builder.build())


def batches(partition):
    return list(iter(MemoryRecords(bytes(partition.records or b"")).next_batch, None))


def records(partition):
    """The offsets and values in a partition of a Fetch response."""
    assert partition.error_code == Code.NONE
    return [(it.offset, it.value) for one in batches(partition) if not one.is_control_batch for it in one]


class Link:
    def __init__(self, address, tls=None):
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)), timeout=PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=host)
        self.sent, self.pending = 0, deque()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def send(self, name, version, /, **fields):
        self.sent += 1
        self.socket.sendall(frame(name, version, self.sent, **fields))
        if fields.get("acks") != 0:
            self.pending.append((name, version, self.sent))

    def read(self, length):
        data = bytearray()
        while len(data) < length:
            if not (more := self.socket.recv(length - len(data))):
                raise ConnectionResetError("closed by the broker")
            data += more
        return bytes(data)

    def read_frame(self):
        return self.read(*struct.unpack(">i", self.read(4)))

    def receive(self):
        name, version, correlation_id = self.pending.popleft()
        data = self.read_frame()
        assert struct.unpack_from(">i", data) == (correlation_id,), "a response is out of order"
        return MESSAGES[f"{name}Response"].decode(data, version=version, header=True)

    def call(self, name, version, /, **fields):
        self.send(name, version, **fields)
        return self.receive()

    def login(self, name, password):
        assert self.call("SaslHandshake", 1, mechanism="PLAIN").error_code == Code.NONE
        return self.call("SaslAuthenticate", 1, auth_bytes=f"\0{name}\0{password}".encode())

    def metadata(self, *topics):
        names = [{"name": it} for it in topics] or None
        return self.call("Metadata", 9, topics=names, allow_auto_topic_creation=False)

    def send_batch(self, topic, data, acks=-1, transactional_id=None, partition=0):
        topics = [{"name": topic, "partition_data": [{"index": partition, "records": data}]}]
        self.send(
            "Produce", 8, transactional_id=transactional_id, acks=acks, timeout_ms=5000, topic_data=topics
        )

    def receipt(self):
        """The error code and the offset of the oldest pending Produce."""
        answer = self.receive().responses[0].partition_responses[0]
        return answer.error_code, answer.base_offset

    def produce(self, topic, data, **options):
        self.send_batch(topic, data, **options)
        return self.receipt()

    def send_fetch(self, topic, offset=0, committed=False, wait_ms=0, epoch=-1, partition=0):
        one = {"fetch_offset": offset, "partition_max_bytes": 1 << 20, "current_leader_epoch": epoch}
        topics = [{"topic": topic, "partitions": [one | {"partition": partition}]}]
        self.send(
            "Fetch", 11, max_wait_ms=wait_ms, min_bytes=1, isolation_level=int(committed), topics=topics
        )

    def fetched(self):
        return self.receive().responses[0].partitions[0]

    def fetch(self, *arguments, **options):
        self.send_fetch(*arguments, **options)
        return self.fetched()

    def offset_at(self, topic, time, committed=False):
        topics = [{"name": topic, "partitions": [{"timestamp": time}]}]
        answer = self.call("ListOffsets", 7, replica_id=-1, isolation_level=int(committed), topics=topics)
        return answer.topics[0].partitions[0]

    def end_of_epoch(self, topic, epoch):
        topics = [{"topic": topic, "partitions": [{"leader_epoch": epoch, "current_leader_epoch": epoch}]}]
        return self.call("OffsetForLeaderEpoch", 3, replica_id=-1, topics=topics).topics[0].partitions[0]

    def commit(self, group, topic, offset, epoch=-1):
        one = {"committed_offset": offset, "committed_leader_epoch": epoch}
        answer = self.call("OffsetCommit", 7, group_id=group, topics=[{"name": topic, "partitions": [one]}])
        return answer.topics[0].partitions[0].error_code

    def committed(self, group, topic, stable=False, partition=0):
        topics = [{"name": topic, "partition_indexes": [partition]}]
        answer = self.call("OffsetFetch", 7, group_id=group, topics=topics, require_stable=stable)
        if answer.error_code:
            return answer.error_code, -1
        one = answer.topics[0].partitions[0]
        return one.error_code, one.committed_offset

    def init(self, transactional_id=None):
        return self.call(
            "InitProducerId", 1, transactional_id=transactional_id, transaction_timeout_ms=600_000
        )

    def producer(self, transactional_id=None):
        answer = until(
            "a producer id", lambda: [it for it in [self.init(transactional_id)] if it.error_code not in BUSY]
        )[0]
        assert answer.error_code == Code.NONE
        return answer.producer_id, answer.producer_epoch


def settled(ask):
    """Repeats a request to a coordinator while it is busy, as clients do. Returns the error code."""
    return until("the coordinator", lambda: [code for code in [ask()] if code not in BUSY])[0]


def leader_link(cluster, topic):
    """Connects to the node that serves partition 0 of a topic. With one shard, it is the coordinator too."""

    def look():
        link = Link(cluster.leader().address)
        if link.offset_at(topic, -1).error_code == Code.NONE:
            return link
        return link.socket.close()

    return until("the partition's leader", look)


class Transaction:
    """A transactional producer that writes to one topic. `link` may be replaced."""

    def __init__(self, link, name, topic):
        self.link, self.topic, self.sequences = link, topic, Counter()
        self.by = link.producer(name)
        self.who = {"transactional_id": name, "producer_id": self.by[0], "producer_epoch": self.by[1]}

    def begin(self, partition=0):
        fields = self.who | {"topics": [{"name": self.topic, "partitions": [partition]}]}
        fields = {f"v3_and_below_{name}": value for name, value in fields.items()}

        def add():
            [topic] = self.link.call("AddPartitionsToTxn", 1, **fields).results_by_topic_v3_and_below
            return topic.results_by_partition[0].partition_error_code

        assert settled(add) == Code.NONE

    def produce(self, *values, partition=0, link=None):
        data = batch(*values, by=self.by, sequence=self.sequences[partition], transactional=True)
        name = self.who["transactional_id"]
        code, offset = (link or self.link).produce(
            self.topic, data, transactional_id=name, partition=partition
        )
        self.sequences[partition] += 0 if code else len(values)
        return code, offset

    def add_group(self, group):
        who = self.who | {"group_id": group}
        assert settled(lambda: self.link.call("AddOffsetsToTxn", 1, **who).error_code) == Code.NONE

    def commit_offset(self, group, offset, link=None):
        """The offset itself is sent on `link`, if one is given."""
        self.add_group(group)
        topics = [{"name": self.topic, "partitions": [{"committed_offset": offset}]}]
        answer = (link or self.link).call("TxnOffsetCommit", 2, topics=topics, group_id=group, **self.who)
        assert answer.topics[0].partitions[0].error_code == Code.NONE

    def end(self, commits):
        return settled(lambda: self.link.call("EndTxn", 1, committed=commits, **self.who).error_code)
