"""Small programs on aiokafka, which uses older versions of most requests."""

import asyncio
from contextlib import asynccontextmanager
from functools import wraps

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewPartitions, NewTopic
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from aiokafka.errors import MessageSizeTooLargeError
from conformance.harness.common import PATIENCE

from harness.broker import unique

from .clients import create, numbers


def program(test):
    @wraps(test)
    def run(**fixtures):
        asyncio.run(asyncio.wait_for(test(**fixtures), PATIENCE))

    return run


def consumer(bootstrap, topic, **options):
    return AIOKafkaConsumer(topic, bootstrap_servers=bootstrap, auto_offset_reset="earliest", **options)


async def take(reader, count):
    return [await reader.getone() for _ in range(count)]


async def take_values(reader, count):
    return [it.value for it in await take(reader, count)]


@asynccontextmanager
async def administering(bootstrap):
    admin = AIOKafkaAdminClient(bootstrap_servers=bootstrap)
    await admin.start()
    try:
        yield admin
    finally:
        await admin.close()


@program
async def test_a_group_resumes_at_its_commit(bootstrap):
    topic, group, headers = unique(), unique(), (("a", b"1"), ("a", b"2"))
    async with AIOKafkaProducer(bootstrap_servers=bootstrap) as producer:
        sent = [await producer.send(topic, it, b"key", headers=list(headers)) for it in numbers(6)]
        assert [(await it).offset for it in sent] == list(range(6))
    async with consumer(bootstrap, topic, group_id=group) as first:
        assert [(it.key, it.value, it.headers) for it in await take(first, 4)] == [
            (b"key", it, headers) for it in numbers(4)
        ]
        await first.commit()
    async with consumer(bootstrap, topic, group_id=group) as second:
        assert await take_values(second, 2) == numbers(4, 6)


@pytest.mark.parametrize("codec", ["gzip", "snappy", "lz4", "zstd"])
@program
async def test_codecs(bootstrap, codec):
    """Its snappy has Java's framing, and this value takes several blocks."""
    topic, value = create(bootstrap, config={"max.message.bytes": "20000"}), b"0123456789" * 10_000
    async with AIOKafkaProducer(bootstrap_servers=bootstrap) as producer:
        with pytest.raises(MessageSizeTooLargeError):
            await producer.send_and_wait(topic, value)
    async with AIOKafkaProducer(bootstrap_servers=bootstrap, compression_type=codec) as producer:
        await producer.send_and_wait(topic, value)
    async with consumer(bootstrap, topic) as reader:
        assert await take_values(reader, 1) == [value]


@program
async def test_read_committed_skips_aborted_transactions(bootstrap, topic):
    group, partition = unique(), TopicPartition(topic, 0)
    async with AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id=unique()) as producer:
        for nth, value in enumerate(numbers(4)):
            await producer.begin_transaction()
            await producer.send_and_wait(topic, value)
            await producer.send_offsets_to_transaction({partition: nth}, group)
            await (producer.abort_transaction() if nth % 2 else producer.commit_transaction())
    async with consumer(bootstrap, topic, isolation_level="read_committed") as reader:
        assert await take_values(reader, 2) == [b"0", b"2"]
        while await reader.position(partition) < 4:
            assert not await reader.getmany(timeout_ms=50)
    async with consumer(bootstrap, topic) as reader:
        assert await take_values(reader, 4) == numbers(4)
    async with administering(bootstrap) as admin:
        assert (await admin.list_consumer_group_offsets(group))[partition].offset == 2


@program
async def test_administration(bootstrap):
    topic = unique()
    async with administering(bootstrap) as admin:
        created = await admin.create_topics([NewTopic(topic, 2, 3, topic_configs={"retention.ms": "100000"})])
        assert created.topic_errors[0][:2] == (topic, 0)
        await admin.create_partitions({topic: NewPartitions(3)})
        [described] = await admin.describe_topics([topic])
        assert [len(it["replicas"]) for it in described["partitions"]] == [3, 3, 3]
        [answer] = await admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)])
        assert ("retention.ms", "100000") in [it[:2] for it in answer.resources[0][4]]
        assert topic in await admin.list_topics()
        await admin.delete_topics([topic])
        assert topic not in await admin.list_topics()


@program
async def test_a_compacted_topic_is_read_across_its_gaps(bootstrap):
    topic = create(bootstrap, config={"cleanup.policy": "compact", "max.compaction.lag.ms": "1"})
    async with AIOKafkaProducer(bootstrap_servers=bootstrap) as producer:
        for key, value in ((b"a", b"1"), (b"b", b"1"), (b"c", b"1"), (b"a", b"2"), (b"c", None)):
            await producer.send(topic, value, key)
    async with consumer(bootstrap, topic) as reader:
        while [it.offset for it in await take(reader, 2)] != [1, 3]:
            await asyncio.sleep(0.1)
            await reader.seek_to_beginning()
        tombstone = await reader.getone()
        assert (tombstone.offset, tombstone.key, tombstone.value) == (4, b"c", None)
