"""Older clients produce, read compacted topics and commit, with their default request versions."""

import time
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from conformance.harness.common import PATIENCE

from harness.broker import unique
from harness.processes import WORK, run, spawned

pytestmark = pytest.mark.full

PROGRAMS = Path(__file__).parent / "programs/older"
GO = WORK / "go"
COMMANDS = {
    "sarama": [GO / "sarama", "default"],
    # Later releases default to this version.
    "sarama-group": [GO / "sarama", "1.0.0"],
    "kafka-go": [GO / "kafka-go"],
    "kafka-python": [WORK / "kafka-python-2/bin/python", "kafka_python.py"],
}
SETTINGS = {
    "cleanup.policy": "compact",
    "delete.retention.ms": "100",
    "max.compaction.lag.ms": "100",
    "min.cleanable.dirty.ratio": "0",
    "segment.ms": "100",
}


@pytest.fixture(scope="module", autouse=True)
def built():
    variables = {"GO111MODULE": "off", "GOPATH": f"{GO}/usr/share/gocode", "GOCACHE": f"{GO}/cache"}
    for name in ("sarama", "kafka-go"):
        command = [GO / "usr/lib/go-1.19/bin/go", "build", "-o", GO / name, f"{name}.go"]
        run(command, PROGRAMS, CGO_ENABLED="0", **variables)


class Topic:
    """A compacted topic, and a group of the same name. librdkafka checks what the client has done."""

    def __init__(self, bootstrap, client):
        self.name, self.sent = unique(), []
        self.command = ["timeout", "120", *COMMANDS[client], bootstrap, self.name]
        config = {"bootstrap.servers": bootstrap, "log_level": 2}
        admin = AdminClient(config)
        admin.create_topics([NewTopic(self.name, 1, config=SETTINGS)])[self.name].result()
        config |= {"group.id": self.name, "enable.auto.commit": False, "enable.partition.eof": True}
        self.witness = Consumer(config)

    def produce(self, *records):
        """A key without `=` is a tombstone. The pause starts a new segment."""
        time.sleep(0.3)
        run([*self.command, "produce", *records], PROGRAMS)
        self.sent += records

    def offsets(self):
        self.witness.assign([TopicPartition(self.name, 0, OFFSET_BEGINNING)])
        offsets = []
        while not (record := self.witness.poll(PATIENCE)).error():
            value = b"" if record.value() is None else b"=" + record.value()
            assert (record.key() + value).decode() == self.sent[record.offset()]
            offsets.append(record.offset())
        assert record.error().code() == KafkaError._PARTITION_EOF
        return offsets

    def await_offsets(self, expected, seconds=PATIENCE):
        deadline = time.monotonic() + seconds
        while (found := self.offsets()) != expected:
            if time.monotonic() > deadline:
                raise TimeoutError(f"compaction has left {found}, not {expected}")
            time.sleep(0.2)

    @contextmanager
    def consumer(self, last):
        """Yields a function that expects offsets. The client must stop at `last`, and commit it."""

        def expect(*offsets):
            for offset in offsets:
                key, _, value = self.sent[offset].encode().partition(b"=")
                assert process.stdout.readline() == f"{offset} {key.hex()} {value.hex()}\n"

        with spawned([*self.command, "consume", str(last)], PROGRAMS) as process:
            yield expect
            assert (process.stdout.read(), process.wait()) == ("", 0)
        assert self.witness.committed([TopicPartition(self.name, 0)], PATIENCE)[0].offset == last + 1


@pytest.fixture(params=COMMANDS)
def topic(request, bootstrap):
    topic = Topic(bootstrap, request.param)
    with closing(topic.witness):
        yield topic


def test_reads_across_gaps_and_resumes_at_its_commit(topic):
    topic.produce("a=1", "b=1", "a=2", "c=1", "a=3", "d=1", "d=2", "c")
    topic.produce("e=1")
    topic.produce("f=1")
    topic.await_offsets([1, 4, 6, 8, 9])
    with topic.consumer(last=9) as expect:
        expect(1, 4, 6, 8, 9)
    topic.produce("g=1", "g=2")
    topic.produce("h=1")
    topic.await_offsets([1, 4, 6, 8, 9, 11, 12])
    with topic.consumer(last=12) as expect:
        expect(11, 12)


def test_waits_after_an_expired_last_tombstone(topic):
    topic.produce("a=1", "b=1", "c=1")
    topic.produce("c")
    # A broker may keep the last record however old it is, as Kafka does.
    with suppress(TimeoutError):
        topic.await_offsets([0, 1], seconds=5)
    left = topic.offsets()
    assert left in ([0, 1], [0, 1, 3], [0, 1, 2, 3])
    with topic.consumer(last=4) as expect:
        expect(*left)
        time.sleep(2)  # The client fetches at the end of the topic.
        topic.produce("d=1")
        expect(4)
