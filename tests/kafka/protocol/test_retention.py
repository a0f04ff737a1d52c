"""Settings for retention and compaction mean what they mean in Kafka."""

import os

import pytest
from conformance.harness.common import until

from harness.broker import unique

from .clients import numbers
from .tenants import creation, keyed
from .wire import Code, Link, batch, batches

AT_ONCE = {"cleanup.policy": "compact", "max.compaction.lag.ms": 1}
NO_LAG = {"cleanup.policy": "compact", "min.compaction.lag.ms": 0}


def await_cleaning(tenant):
    """Waits until later records were compacted and expired, so earlier ones have had their turn."""
    compacted, expired = unique(), unique()
    tenant.create(compacted, config=AT_ONCE)
    tenant.create(expired, config={"retention.ms": 1000})
    for topic in (compacted, expired) * 2:
        tenant.write(topic, keyed([(b"key", b"value")]))
    until("cleaning", lambda: 0 not in tenant.offsets(compacted) + tenant.offsets(expired))


def test_retention_bytes_does_not_count_compacted_records(tenant):
    tenant.create("t", config=AT_ONCE | {"cleanup.policy": "compact,delete", "retention.bytes": 200_000})
    tenant.write("t", keyed([(it, b"quiet") for it in numbers(100)]))
    for _ in range(12):
        tenant.write("t", keyed([(b"busy", os.urandom(50_000))]))
    await_cleaning(tenant)
    until("compaction", lambda: 110 not in tenant.offsets("t"))
    assert tenant.offsets("t") == [*range(100), 111]


def test_retention_bytes_counts_compressed_bytes(tenant):
    # Random bytes do not shrink in the store either.
    repeated, random = batch(*[bytes(30_000)] * 10, codec=1), batch(*map(os.urandom, [30_000] * 10))
    for topic, data in (("compressed", repeated), ("plain", random)):
        tenant.create(topic, config={"retention.bytes": 500_000})
        for _ in range(10):
            tenant.write(topic, data)
    until("retention", lambda: tenant.link.offset_at("plain", -2).offset >= 80)
    assert tenant.offsets("compressed") == list(range(100))
    # Kafka never goes below the limit.
    assert tenant.offsets("plain") == list(range(80, 100))


def test_retention_bytes_follows_the_compression_type_of_the_topic(tenant):
    data = batch(
        *[b'{"order":%d,"status":"shipped","customer":"anna","currency":"EUR"}' % it for it in range(100)]
    )
    for kind in ("gzip", "producer"):
        tenant.create(kind, config={"compression.type": kind})
        for _ in range(25):
            tenant.write(kind, data)
        limit = [{"name": "retention.bytes", "value": "20000"}]
        topic = {"resource_type": 2, "resource_name": kind, "configs": limit}
        [changed] = tenant.link.call("IncrementalAlterConfigs", 1, resources=[topic]).responses
        assert changed.error_code == Code.NONE
    until("retention", lambda: tenant.link.offset_at("producer", -2).offset > 0)
    await_cleaning(tenant)
    assert tenant.link.offset_at("gzip", -2).offset == 0


def test_compaction_spares_the_active_segment(tenant):
    configs = {"spared": {}, "aged": {"segment.ms": 1}, "due": AT_ONCE, "full": {"segment.bytes": 25_000}}
    for topic, config in configs.items():
        tenant.create(topic, config=NO_LAG | config)
        for _ in range(10):
            tenant.write(topic, keyed([(b"key", os.urandom(10_000))]))
    until("compaction", lambda: tenant.offsets("aged") == tenant.offsets("due") == [9])
    until("compaction by size", lambda: 5 not in tenant.offsets("full"))
    assert tenant.offsets("spared") == list(range(10))
    assert tenant.offsets("full") == [6, 7, 8, 9]


@pytest.mark.parametrize("version", [0, 2, 4, 10, 11])
def test_gaps_do_not_become_records(tenant, version):
    """Older clients deliver a marker as a record. The small limit ends responses before gaps."""
    tenant.create("t", config=AT_ONCE)
    for nth in range(5):
        tenant.write("t", keyed([(b"%d" % nth, bytes(500)), (b"busy", b"value")]))
        tenant.write("t", keyed([(b"busy", b"value")] * 3))
    expected = [(5 * it, b"%d" % it) for it in range(5)] + [(24, b"busy")]
    until("compaction", lambda: len(tenant.offsets("t")) == len(expected))
    got, offset = [], 0
    while offset < 25:
        topics = [{"topic": "t", "partitions": [{"fetch_offset": offset, "partition_max_bytes": 700}]}]
        [partition] = tenant.link.call("Fetch", version, topics=topics).responses[0].partitions
        some = [(it.offset, it.key) for one in batches(partition) for it in one]
        got, offset = got + some, some[-1][0] + 1
    assert got == expected


@pytest.mark.full
def test_the_oldest_format_passes_a_gap_that_takes_several_fetches(tenant):
    tenant.http("PUT", "queues/t", {"retain": {"until_done": True, "latest_per_key": True}})
    data = keyed([(b"busy", b"")] * 5000)
    for _ in range(80):
        tenant.write("t", data)
    topics = [{"topic": "t", "partitions": [{"partition_max_bytes": 700}]}]
    answers = [tenant.link.call("Fetch", 0, topics=topics).responses[0].partitions[0] for _ in range(2)]
    assert [[it.offset for one in batches(answer) for it in one] for answer in answers] == [[], [399_999]]


def test_an_expired_tombstone_stays_while_it_is_last(tenant):
    tenant.create("t", config=AT_ONCE | {"delete.retention.ms": 0})
    for pair in ((b"a", b"1"), (b"b", b"1"), (b"b", None)):
        tenant.write("t", keyed([pair]))
    await_cleaning(tenant)
    assert tenant.offsets("t") == [0, 2]
    tenant.write("t", keyed([(b"c", b"1")]))
    until("the removal of the tombstone", lambda: tenant.offsets("t") == [0, 3])


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("remote.log.copy.disable", "false"),
        ("remote.log.delete.on.disable", "false"),
        ("message.timestamp.difference.max.ms", str(2**63 - 1)),
    ],
)
def test_the_settings_that_mirror_maker_copies_are_accepted(tenant, name, value):
    config = {"cleanup.policy": "compact", "retention.ms": "-1", name: value}
    answer = creation(tenant.link, "t", config=config)
    assert answer.error_code == Code.NONE
    assert config.items() <= {it.name: it.value for it in answer.configs}.items()


def test_a_setting_cannot_be_set_to_null(tenant):
    tenant.create("t", config={"cleanup.policy": "compact"})
    topic = {"resource_type": 2, "resource_name": "t"}
    # Set, append and subtract.
    for operation in (0, 2, 3):
        configs = [{"name": "cleanup.policy", "config_operation": operation, "value": None}]
        answer = tenant.link.call("IncrementalAlterConfigs", 1, resources=[topic | {"configs": configs}])
        assert answer.responses[0].error_code == Code.INVALID_REQUEST
    resources = [topic | {"configuration_keys": ["cleanup.policy"]}]
    [result] = tenant.link.call("DescribeConfigs", 1, resources=resources).results
    assert [it.value for it in result.configs] == ["compact"]


def ask(link, name):
    answer = link.call("Metadata", 9, topics=[{"name": name}], allow_auto_topic_creation=True)
    return answer.topics[0].error_code


def test_a_refused_topic_is_not_created_automatically(tenant):
    assert creation(tenant.link, "t", config={"no.such.setting": 1}).error_code == Code.INVALID_CONFIG
    assert ask(tenant.link, "t") == Code.UNKNOWN_TOPIC_OR_PARTITION
    until("automatic creation", lambda: ask(tenant.link, "other") == Code.NONE)
    assert [it.name for it in tenant.link.metadata().topics] == ["other"]
    tenant.create("t")
    assert ask(tenant.link, "t") == Code.NONE


def test_a_refused_topic_is_deleted_with_its_namespace(tenant):
    assert creation(tenant.link, "t", config={"no.such.setting": 1}).error_code == Code.INVALID_CONFIG
    tenant.cluster.http("DELETE", f"namespaces/{tenant.name}")
    tenant.cluster.http("PUT", f"namespaces/{tenant.name}", {})
    link = tenant.connect()
    until("automatic creation", lambda: ask(link, "t") == Code.NONE)


def test_a_refused_topic_stays_withheld_after_a_restart(start):
    cluster = start(size=1)
    with Link(cluster.bootstrap) as link:
        assert creation(link, "t", config={"no.such.setting": 1}).error_code == Code.INVALID_CONFIG
    cluster.restart_all()
    with Link(cluster.bootstrap) as link:
        until("automatic creation", lambda: ask(link, "other") == Code.NONE)
        assert ask(link, "t") == Code.UNKNOWN_TOPIC_OR_PARTITION
        assert creation(link, "t").error_code == Code.NONE
        assert ask(link, "t") == Code.NONE
        assert link.produce("t", batch(b"value")) == (Code.NONE, 0)
