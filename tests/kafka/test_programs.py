"""Small programs with unchanged clients, and exactly-once stream processing under faults."""

import shutil
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from conformance.harness.common import PATIENCE

from harness.processes import WORK, run, spawned

pytestmark = pytest.mark.full

PROGRAMS = Path(__file__).parent / "programs"
COMMANDS = {"kcat": ["./tour.sh"], "kafkajs": ["node", "tour.cjs"]}
EXPECTED = """\
0 a created origin=shop
1 b created origin=shop
2 a paid origin=shop
3 b paid origin=shop
"""
PARTITIONS = 3
KEYS = 20


@pytest.mark.parametrize("client", COMMANDS)
def test_produce_and_consume_in_a_group(start, client):
    command = ["timeout", "120", *COMMANDS[client], start().bootstrap]
    assert run(command, PROGRAMS, NODE_PATH=f"{WORK}/npm/node_modules") == EXPECTED


def test_kafkajs_serializes_with_registered_schemas(start):
    cluster = start()
    registry = f"http://{cluster.nodes[0].http}/registry/default"
    command = ["timeout", "120", "node", "schemas.cjs", cluster.bootstrap, registry]
    printed = run(command, PROGRAMS, NODE_PATH=f"{WORK}/npm/node_modules").splitlines()
    assert printed == [f'{kind} {{"total":{{"cents":7}}}}' for kind in ("AVRO", "JSON", "PROTOBUF")]


class Words:
    """Writes the input of count.py, and checks that each key's committed counts rise by one."""

    def __init__(self, bootstrap):
        config = {"bootstrap.servers": bootstrap, "log_level": 2}
        admin = AdminClient(config)
        for done in admin.create_topics(
            [NewTopic(name, PARTITIONS) for name in ("words", "counts")]
        ).values():
            done.result()
        self.sent, self.counted = Counter(), Counter()
        self.producer = Producer(config | {"enable.idempotence": True})
        self.consumer = Consumer(config | {"group.id": "check", "isolation.level": "read_committed"})
        self.consumer.assign([TopicPartition("counts", number, 0) for number in range(PARTITIONS)])

    def close(self):
        self.consumer.close()

    def send(self):
        for key in (b"k%d" % number for number in range(KEYS)):
            self.producer.produce("words", b"{}", key)
            self.sent[key] += 1

    def check(self, seconds):
        for record in self.consumer.consume(10_000, seconds):
            assert not record.error()
            key = record.key()
            self.counted[key] += 1
            assert int(record.value()) == self.counted[key] <= self.sent[key], (key, record.offset())

    def flow(self, app):
        """Sends until the application has committed a count of a new record, or has exited."""
        goal, deadline = self.sent[b"k0"] + 1, time.monotonic() + 3 * PATIENCE
        while self.counted[b"k0"] < goal and app.poll() is None:
            assert time.monotonic() < deadline, f"counted {self.counted.total()} of {self.sent.total()}"
            self.send()
            self.check(0.1)

    def flow_for(self, seconds):
        for _ in range(round(10 * seconds)):
            self.send()
            self.check(0.1)


def test_quix_streams_counts_exactly_once(start, tmp_path):
    cluster, state = start(), tmp_path / "state"
    command = [WORK / "quixstreams/bin/python", "count.py", cluster.bootstrap, state]
    with closing(Words(cluster.bootstrap)) as words:
        for life in range(4):
            # Leaving the block kills the application, at a different point of its commit interval each time.
            with spawned(command, PROGRAMS) as app:
                words.flow(app)
                cluster.restart_leader()
                words.flow(app)
                words.flow_for(0.3 * life)
                assert app.poll() is None
            if life % 2:
                shutil.rmtree(state)
        with spawned(command, PROGRAMS) as app:
            words.flow(app)
            assert words.producer.flush(PATIENCE) == 0
            deadline = time.monotonic() + PATIENCE
            while words.counted != words.sent and time.monotonic() < deadline:
                words.check(0.5)
            # A duplicate would come after the last expected count.
            words.check(3)
            assert words.counted == words.sent
