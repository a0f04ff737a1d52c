"""Small programs on confluent-kafka, which is librdkafka."""

import time

import pytest
from confluent_kafka import (
    Consumer,
    ConsumerGroupState,
    ConsumerGroupTopicPartitions,
    ConsumerGroupType,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
)
from conformance.harness.common import PATIENCE, until

from harness.broker import unique

from .clients import consumer, create, numbers, read_all, refusal, result, send, settings, take, values, write


def test_default_settings_create_a_topic_and_keep_every_field(bootstrap):
    topic, now = unique(), int(time.time() * 1000)
    sent = [
        {"key": b"anna", "value": bytes(range(256)), "headers": [("a", b"1"), ("a", b"\xff")]},
        {"key": None, "value": None, "headers": [("null", None), ("empty", b"")]},
        {"key": b"", "value": b"", "headers": [("ключ", b"x")]},
    ]
    confirmed = send(Producer(settings(bootstrap)), topic, [it | {"timestamp": now - 5} for it in sent])
    assert [it.offset() for it in confirmed] == [0, 1, 2]
    reader = Consumer(settings(bootstrap, {"group.id": unique(), "auto.offset.reset": "earliest"}))
    reader.subscribe([topic])
    got = take(reader, 3)
    reader.close()
    assert [{"key": it.key(), "value": it.value(), "headers": it.headers()} for it in got] == sent
    assert {it.timestamp()[1] for it in got} == {now - 5}


@pytest.mark.parametrize("codec", ["gzip", "snappy", "lz4", "zstd"])
def test_codecs(bootstrap, codec):
    # Only a compressed batch is within this limit.
    topic, sent = create(bootstrap, config={"max.message.bytes": "20000"}), [it * 30_000 for it in numbers(5)]
    write(bootstrap, topic, sent, {"compression.type": codec})
    assert values(read_all(bootstrap, topic)) == sent
    assert refusal(write, bootstrap, topic, sent[:1]) == KafkaError.MSG_SIZE_TOO_LARGE


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_group_resumes_at_its_commit(bootstrap, topic, protocol):
    group, more = unique(), {"group.protocol": protocol, "enable.auto.commit": False}
    write(bootstrap, topic, numbers(10))
    with consumer(bootstrap, group, more) as first:
        first.subscribe([topic])
        first.commit(take(first, 7)[3], asynchronous=False)
    with consumer(bootstrap, group, more) as second:
        second.subscribe([topic])
        assert values(take(second, 6)) == numbers(4, 10)


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_members_share_partitions_and_take_over(bootstrap, protocol):
    topic, group, admin = create(bootstrap, 4), unique(), AdminClient(settings(bootstrap))
    more = {"group.protocol": protocol} | ({"heartbeat.interval.ms": 100} if protocol == "classic" else {})

    def shares(*members):
        assert [it.poll(0.02) for it in members] == [None] * len(members)
        owned = [[it.partition for it in member.assignment()] for member in members]
        everything = [it for one in owned for it in one]
        assert len(set(everything)) == len(everything), "a partition has two owners"
        return [len(it) for it in owned]

    with consumer(bootstrap, group, more) as first:
        first.subscribe([topic])
        until("all partitions", lambda: shares(first) == [4])
        with consumer(bootstrap, group, more) as second:
            second.subscribe([topic])
            until("even shares", lambda: shares(first, second) == [2, 2])
            described = result(admin.describe_consumer_groups([group]))
            assert described.type == ConsumerGroupType[protocol.upper()]
            assert [len(it.assignment.topic_partitions) for it in described.members] == [2, 2]
        until("the partitions of the member that left", lambda: shares(first) == [4])
        send(Producer(settings(bootstrap)), topic, [{"value": b"x", "partition": it} for it in range(4)])
        assert sorted(it.partition() for it in take(first, 4)) == [0, 1, 2, 3]


def test_a_transaction_commits_records_and_offsets_together(bootstrap):
    source, target, group = create(bootstrap), create(bootstrap, 2), unique()
    write(bootstrap, source, numbers(4))
    producer = Producer(settings(bootstrap, {"transactional.id": unique()}))
    producer.init_transactions(PATIENCE)
    with consumer(bootstrap, group, {"enable.auto.commit": False}) as reader:
        reader.subscribe([source])
        for end in (producer.commit_transaction, producer.abort_transaction):
            producer.begin_transaction()
            taken = take(reader, 2)
            send(producer, target, [{"value": it.value(), "partition": it.offset() % 2} for it in taken])
            position, member = reader.position(reader.assignment()), reader.consumer_group_metadata()
            producer.send_offsets_to_transaction(position, member, PATIENCE)
            end(PATIENCE)
        assert reader.committed([TopicPartition(source, 0)], PATIENCE)[0].offset == 2
    assert sorted(values(read_all(bootstrap, target, 2))) == numbers(2)
    assert sorted(values(read_all(bootstrap, target, 2, "read_uncommitted"))) == numbers(4)


def test_a_new_producer_fences_the_old_and_aborts_its_transaction(bootstrap, topic):
    own = settings(bootstrap, {"transactional.id": unique()})
    old, new = Producer(own), Producer(own)
    for producer, value in ((old, b"old"), (new, b"new")):
        producer.init_transactions(PATIENCE)
        producer.begin_transaction()
        send(producer, topic, [{"value": value}])
    assert refusal(old.commit_transaction, PATIENCE) == KafkaError._FENCED
    new.commit_transaction(PATIENCE)
    assert values(read_all(bootstrap, topic)) == [b"new"]


def test_an_abandoned_transaction_times_out(bootstrap, topic):
    producer = Producer(settings(bootstrap, {"transactional.id": unique(), "transaction.timeout.ms": 2000}))
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    send(producer, topic, [{"value": b"abandoned"}])
    write(bootstrap, topic, [b"behind it"])
    assert values(until("the abort", lambda: read_all(bootstrap, topic))) == [b"behind it"]
    with pytest.raises(KafkaException):
        producer.commit_transaction(PATIENCE)


def test_topic_administration(bootstrap):
    admin, topic = AdminClient(settings(bootstrap)), create(bootstrap, 2, {"retention.ms": "100000"})
    resource = ConfigResource("topic", topic)

    def partitions():
        found = admin.list_topics(timeout=PATIENCE).topics.get(topic)
        return found and len(found.partitions)

    def creation(*arguments, **options):
        return refusal(result, admin.create_topics([NewTopic(*arguments, **options)]))

    assert partitions() == 2
    assert creation(topic, 1) == KafkaError.TOPIC_ALREADY_EXISTS
    assert creation("no spaces", 1) == KafkaError.TOPIC_EXCEPTION
    assert creation(unique(), 1, config={"no.such.setting": "1"}) == KafkaError.INVALID_CONFIG

    result(admin.create_partitions([NewPartitions(topic, 5)]))
    assert partitions() == 5
    assert write(bootstrap, topic, [b"x"], partition=4)[0].offset() == 0
    assert (
        refusal(result, admin.create_partitions([NewPartitions(topic, 3)])) == KafkaError.INVALID_PARTITIONS
    )

    change = ConfigEntry("max.message.bytes", "500", incremental_operation=AlterConfigOpType.SET)
    result(admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[change])]))
    described = result(admin.describe_configs([resource]))
    assert [described[it].value for it in ("retention.ms", "max.message.bytes")] == ["100000", "500"]
    assert refusal(write, bootstrap, topic, [bytes(1000)], partition=4) == KafkaError.MSG_SIZE_TOO_LARGE

    result(admin.delete_topics([topic]))
    assert partitions() is None


def test_delete_records_moves_the_start(bootstrap, topic):
    admin = AdminClient(settings(bootstrap))
    write(bootstrap, topic, numbers(10))
    assert result(admin.delete_records([TopicPartition(topic, 0, 7)])).low_watermark == 7
    assert result(admin.list_offsets({TopicPartition(topic, 0): OffsetSpec.earliest()})).offset == 7
    assert values(read_all(bootstrap, topic)) == numbers(7, 10)


def test_group_administration(bootstrap, topic):
    admin, group = AdminClient(settings(bootstrap)), unique()

    def offsets():
        found = result(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
        return [(it.topic, it.offset) for it in found.topic_partitions]

    def states():
        return [
            it.state for it in admin.list_consumer_groups().result(PATIENCE).valid if it.group_id == group
        ]

    write(bootstrap, topic, numbers(5))
    result(
        admin.alter_consumer_group_offsets(
            [ConsumerGroupTopicPartitions(group, [TopicPartition(topic, 0, 3)])]
        )
    )
    with consumer(bootstrap, group) as reader:
        reader.subscribe([topic])
        assert values(take(reader, 2)) == numbers(3, 5)
        assert states() == [ConsumerGroupState.STABLE]
        assert refusal(result, admin.delete_consumer_groups([group])) == KafkaError.NON_EMPTY_GROUP
    assert offsets() == [(topic, 5)]
    until("an empty group", lambda: states() == [ConsumerGroupState.EMPTY])
    result(admin.delete_consumer_groups([group]))
    assert (states(), offsets()) == ([], [])


def test_compaction_keeps_the_latest_and_removes_tombstones(bootstrap):
    compact, producer = {"cleanup.policy": "compact"}, Producer(settings(bootstrap))
    at_once = compact | {"max.compaction.lag.ms": "1"}
    # Retention does not apply to a topic that is only compacted.
    configs = (compact, at_once, at_once | {"delete.retention.ms": "0", "retention.ms": "1"})
    recent, compacted, cleaned = topics = [create(bootstrap, config=it) for it in configs]
    sent = [(b"a", b"1"), (b"b", b"1"), (b"empty", b""), (b"a", b"2"), (b"b", None)]
    for topic in topics:
        send(producer, topic, [{"key": key, "value": value} for key, value in sent])
        # The last batch of a log keeps its tombstones.
        send(producer, topic, [{"key": b"last", "value": b"1"}])
    sent.append((b"last", b"1"))

    def left(topic):
        got = read_all(bootstrap, topic)
        assert all((it.key(), it.value()) == sent[it.offset()] for it in got)
        return [it.offset() for it in got]

    until("the removal of the tombstone", lambda: left(cleaned) == [2, 3, 5])
    until("compaction", lambda: left(compacted) == [2, 3, 4, 5])
    assert left(recent) == [0, 1, 2, 3, 4, 5]
    assert refusal(send, producer, recent, [{"value": b"no key"}]) == KafkaError.INVALID_RECORD
