"""The request versions that Kafka 4 has dropped, and Fetch by topic id."""

import struct
import zlib
from uuid import uuid4

import pytest
from cramjam import gzip, lz4, snappy
from kafka.record.legacy_records import LegacyRecordBatchBuilder

from .tenants import keyed
from .wire import MESSAGES, Code, batch, batches, records, settled

PAIRS = [(b"a", b"1"), (None, b""), (b"c", None)]
TIME = 4_000_000_000_000


@pytest.fixture
def call(tenant):
    """Also checks that a response has no bytes beyond its definition. Topic `t` has three records."""
    tenant.create("t")
    tenant.write("t", keyed(PAIRS, [("header", b"value")]))
    link = tenant.connect()

    def call(name, version, /, **fields):
        link.send(name, version, **fields)
        data = link.read_frame()
        answer = MESSAGES[f"{name}Response"].decode(data, version=version, header=True)
        assert len(answer.encode(header=True)) == len(data)
        return answer

    return call


def message_set(magic):
    builder = LegacyRecordBatchBuilder(magic, 0, 1 << 20)
    for nth, pair in enumerate(PAIRS):
        builder.append(nth, TIME + nth, *pair)
    return bytes(builder.build())


def produce(call, version, data, topic="t"):
    topics = [{"name": topic, "partition_data": [{"records": data}]}]
    [one] = (
        call("Produce", version, acks=1, timeout_ms=30_000, topic_data=topics)
        .responses[0]
        .partition_responses
    )
    return one.error_code, one.base_offset


@pytest.mark.parametrize("codec", range(4), ids=["plain", "gzip", "snappy", "lz4"])
@pytest.mark.parametrize(("version", "magic"), [(0, 0), (1, 0), (2, 1)])
def test_produce(tenant, call, version, magic, codec):
    data = compressed(message_set(magic), magic, codec) if codec else message_set(magic)
    assert produce(call, version, data) == (Code.NONE, 3)
    got = [it for one in batches(tenant.link.fetch("t", 3)) for it in one]
    assert [(it.offset, (it.key, it.value)) for it in got] == list(enumerate(PAIRS, 3))
    assert [it.timestamp for it in got] == [TIME + it if magic else -1 for it in range(3)]


def compressed(inner, magic, codec):
    value = bytes({1: gzip.compress, 2: snappy.compress_raw, 3: lz4.compress}[codec](inner))
    checked = (
        bytes([magic, codec]) + struct.pack(">q", TIME) * magic + struct.pack(">ii", -1, len(value)) + value
    )
    return struct.pack(">qiI", 0, len(checked) + 4, zlib.crc32(checked)) + checked


def test_a_bad_message_set_is_refused_whole(tenant, call):
    good = message_set(1)
    for data in (good[:-1], good[:-5] + b"x" + good[-4:], compressed(compressed(good, 1, 1), 1, 1)):
        assert produce(call, 2, data) == (Code.CORRUPT_MESSAGE, -1)
    assert produce(call, 2, compressed(bytes(17 << 20), 1, 1)) == (Code.MESSAGE_TOO_LARGE, -1)
    assert tenant.offsets("t") == [0, 1, 2]


@pytest.mark.parametrize(("version", "magic"), [(0, 0), (1, 0), (2, 1), (3, 1)])
def test_fetch(call, version, magic):
    topics = [{"topic": it, "partitions": [{"partition_max_bytes": 1000}]} for it in ("missing", "t")]
    missing, found = (it.partitions[0] for it in call("Fetch", version, topics=topics).responses)
    assert (missing.error_code, found.error_code, found.high_watermark) == (
        Code.UNKNOWN_TOPIC_OR_PARTITION,
        0,
        3,
    )
    assert [(it.magic, it.validate_crc()) for it in batches(found)] == [(magic, True)] * 3
    assert [(it.offset, (it.key, it.value)) for one in batches(found) for it in one] == list(enumerate(PAIRS))


def test_list_offsets(call):
    for time, offset in ((-2, 0), (-1, 3)):
        topics = [{"name": "t", "partitions": [{"timestamp": time, "max_num_offsets": 1}]}]
        [one] = call("ListOffsets", 0, replica_id=-1, topics=topics).topics[0].partitions
        assert (one.error_code, one.old_style_offsets) == (Code.NONE, [offset])


def test_list_offsets_by_time(tenant, call):
    """These clients take -1 for the end. Records of format 0 have no time."""
    tenant.create("timeless")
    assert produce(call, 0, message_set(0), "timeless") == (Code.NONE, 0)
    for name in ("t", "timeless"):
        for time, offset in ((1000, 0), (TIME, 3)):
            topics = [{"name": name, "partitions": [{"timestamp": time, "max_num_offsets": 1}]}]
            [one] = call("ListOffsets", 0, replica_id=-1, topics=topics).topics[0].partitions
            assert (one.error_code, one.old_style_offsets) == (Code.NONE, [offset])


@pytest.mark.parametrize("version", [0, 1])
def test_offset_commit_and_fetch(tenant, call, version):
    topics = [{"name": "t", "partitions": [{"committed_offset": 2, "committed_metadata": "note"}]}]

    def commit():
        return call("OffsetCommit", version, group_id="g", topics=topics).topics[0].partitions[0].error_code

    assert settled(commit) == Code.NONE
    assert tenant.link.committed("g", "t") == (Code.NONE, 2)
    [topic] = call("OffsetFetch", 0, group_id="g", topics=[{"name": "t", "partition_indexes": [0]}]).topics
    assert [(it.error_code, it.committed_offset, it.metadata) for it in topic.partitions] == [(0, 2, "note")]


@pytest.mark.parametrize("version", [0, 1])
def test_offset_for_leader_epoch(call, version):
    topics = [{"topic": "t", "partitions": [{"leader_epoch": 0}]}]
    [one] = call("OffsetForLeaderEpoch", version, topics=topics).topics[0].partitions
    assert (one.error_code, one.end_offset) == (Code.NONE, 3)


@pytest.mark.parametrize("version", [0, 1])
def test_create_and_delete_topics(tenant, call, version):
    new = {"name": "new", "num_partitions": 2, "replication_factor": 1}
    bad = new | {"name": "bad", "configs": [{"name": "retention.ms", "value": "soon"}]}
    answer = call("CreateTopics", version, topics=[bad, new], timeout_ms=30_000)
    assert {it.name: it.error_code for it in answer.topics} == {"bad": Code.INVALID_CONFIG, "new": Code.NONE}
    [deleted] = call("DeleteTopics", 0, topic_names=["t"], timeout_ms=30_000).responses
    assert (deleted.name, deleted.error_code) == ("t", Code.NONE)
    assert [(it.name, len(it.partitions)) for it in tenant.link.metadata().topics] == [("new", 2)]


def test_describe_configs(tenant, call):
    tenant.create("set", config={"retention.ms": 5000})
    resources = [{"resource_type": 2, "resource_name": "set", "configuration_keys": None}]
    [result] = call("DescribeConfigs", 0, resources=resources).results
    found = {it.name: (it.value, it.is_default) for it in result.configs}
    assert (found["retention.ms"], found["cleanup.policy"]) == (("5000", False), ("delete", True))


def test_describe_log_dirs(call):
    [result] = call("DescribeLogDirs", 0, topics=None).results
    assert (result.error_code, [it.name for it in result.topics]) == (Code.NONE, ["t"])


def test_acls(call):
    rule = {"operation": 3, "permission_type": 3}
    new = {"resource_type": 2, "resource_name": "t", "principal": "User:a", "host": "*"}
    wanted = rule | {f"{name}_filter": value for name, value in new.items()}
    answers = [
        call("DescribeAcls", 0, **wanted),
        *call("CreateAcls", 0, creations=[rule | new] * 2).results,
        *call("DeleteAcls", 0, filters=[wanted] * 2).filter_results,
    ]
    assert [it.error_code for it in answers] == [Code.SECURITY_DISABLED] * 5


def test_fetch_by_topic_id(tenant):
    def fetch(topic_id):
        topics = [{"topic_id": topic_id, "partitions": [{"partition_max_bytes": 1000}]}]
        [answer] = tenant.link.call("Fetch", 13, topics=topics).responses
        assert answer.topic_id == topic_id
        return answer.partitions[0]

    former = tenant.create("t")
    tenant.link.call("DeleteTopics", 4, topic_names=["t"], timeout_ms=30_000)
    current = tenant.create("t")
    tenant.write("t", batch(b"value"))
    assert records(fetch(current)) == [(0, b"value")]
    assert [fetch(it).error_code for it in (former, uuid4())] == [Code.UNKNOWN_TOPIC_ID] * 2
