"""Shards split while Kafka clients and the native clients of the last release keep running."""

import json
import os
import subprocess
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Event

import pytest
from confluent_kafka import Producer, TopicPartition
from conformance.harness.common import ENVIRONMENT, PATIENCE, until

from harness.broker import Broker, running, unique

from .clients import consumer, create, send, settings, take
from .workloads import EAGER, Idempotent, Member, Transactional, stored

pytestmark = pytest.mark.full

LAST_RELEASE = "63de46c"
PARTITIONS = 24
KEYS = 96
BACKLOG_MIB = int(os.environ.get("QUORATE_BACKLOG_MIB", "16"))
BACKLOG_MESSAGE_BYTES = 64 << 10


@pytest.fixture(scope="module")
def released():
    build = [Path(__file__).parents[2] / "build_released.sh", LAST_RELEASE]
    return os.environ.get("QUORATE_RELEASED") or subprocess.check_output(build, text=True).strip()


class ReleasedClients:
    """A publisher and a worker on `work`, and a consumer that holds the messages of `held`."""

    def __init__(self, program, cluster, stack):
        self.program, self.cluster, self.stack = program, cluster, stack
        self.sent = 0
        for queue in ("work", "held"):
            self.run_command(f"queue create {queue} --order key --partitions {PARTITIONS} --shards 1")
        lines = "".join(self.line(number) for number in range(KEYS))
        self.run_command("publish held --file - --format jsonl", lines)
        self.worker = self.start("receive work --follow --output json")
        self.holder = self.start("receive held --follow --no-ack --output json")
        self.publisher = self.start("publish work --file - --format jsonl")
        until("the leases", lambda: len(self.received("held")) == KEYS)

    def command(self, line):
        endpoints = ",".join(f"http://{node.client}" for node in self.cluster.nodes)
        return [self.program, *line.split(), "--endpoint", endpoints]

    def run_command(self, line, stdin=""):
        subprocess.run(self.command(line), input=stdin, text=True, env=ENVIRONMENT, check=True)

    def output(self, verb, queue):
        return self.cluster.nodes[0].data.with_name(f"{verb}-{queue}.out")

    def start(self, line):
        with self.output(*line.split()[:2]).open("w") as output:
            pipes = {"stdin": subprocess.PIPE, "stdout": output}
            process = subprocess.Popen(self.command(line), text=True, env=ENVIRONMENT, **pipes)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    @staticmethod
    def line(number):
        return json.dumps({"key": f"k{number % KEYS}", "body": str(number)}) + "\n"

    def received(self, queue):
        # The last line may be incomplete.
        return [json.loads(line) for line in self.output("receive", queue).read_text().split("\n")[:-1]]

    @property
    def progress(self):
        return self.output("receive", "work").read_text().count("\n")

    def run(self, stop):
        while not stop.wait(0.01):
            print(self.line(self.sent), end="", file=self.publisher.stdin, flush=True)
            self.sent += 1
        self.publisher.stdin.close()
        assert self.publisher.wait(PATIENCE) == 0

    def check(self):
        until("the worker", lambda: self.progress >= self.sent)
        by_key = defaultdict(list)
        for message in self.received("work"):
            by_key[message["key"]].append(int(message["body"]))
        assert by_key == {f"k{key}": list(range(key, self.sent, KEYS)) for key in range(KEYS)}
        # A lost lease would have been delivered again.
        assert len(self.received("held")) == KEYS
        assert json.loads(self.cluster.cli("stat", "held", "-o", "json"))["leased"] == KEYS
        assert (self.worker.poll(), self.holder.poll()) == (None, None)


def check_kafka(bootstrap, plain, transactional, member):
    assert plain.errors == []
    log = stored(bootstrap, plain.topic, partitions=PARTITIONS)
    committed = stored(bootstrap, transactional.topic, partitions=PARTITIONS)
    until("the group", lambda: all(member.read[it][-1:] == log[it][-1:] for it in range(PARTITIONS)))
    for partition in range(PARTITIONS):
        assert log[partition] == [(number, number) for number in range(plain.sent)]
        assert member.read[partition] == log[partition]
        assert [number for _, number in committed[partition]] == sorted(transactional.committed * 2)
    assert transactional.stale_offsets == []


@contextmanager
def checked_clients(released, cluster):
    """Runs the clients around the block, then checks that nothing was lost, repeated or reordered."""
    bootstrap = cluster.bootstrap
    written, finished = Event(), Event()
    with ExitStack() as stack:
        native = ReleasedClients(released, cluster, stack)
        plain = Idempotent(bootstrap, PARTITIONS, pause=0.05)
        transactional = Transactional(bootstrap, PARTITIONS)
        member = Member(bootstrap, plain.topic, unique())
        writers = [native, plain, transactional]
        pool = stack.enter_context(ThreadPoolExecutor(len(writers) + 1))
        stack.callback(finished.set)
        stack.callback(written.set)
        reading = pool.submit(member.run, finished)
        writing = [pool.submit(it.run, written) for it in writers]

        def make_progress():
            for writer, future in zip(writers, writing, strict=True):
                goal = writer.progress + KEYS // 8
                until("progress", lambda it=writer, at=goal, run=future: it.progress > at or run.done())

        make_progress()
        yield
        make_progress()
        written.set()
        for future in writing:
            future.result(3 * PATIENCE)
        native.check()
        check_kafka(bootstrap, plain, transactional, member)
        finished.set()
        reading.result(PATIENCE)


@contextmanager
def checked_backlog(cluster):
    """Fills a topic before the block, and compares its records afterwards."""
    topic = create(cluster.bootstrap, PARTITIONS)
    noise = os.urandom(BACKLOG_MESSAGE_BYTES)
    rounds = (BACKLOG_MIB << 20) // (PARTITIONS * BACKLOG_MESSAGE_BYTES) + 1

    def value(partition, offset):
        return b"%d:%d:" % (partition, offset) + noise

    producer = Producer(settings(cluster.bootstrap, {"enable.idempotence": True}))
    for offset in range(rounds):
        send(producer, topic, [{"value": value(it, offset), "partition": it} for it in range(PARTITIONS)])
    yield
    next_offsets = [0] * PARTITIONS
    with consumer(cluster.bootstrap) as reader:
        reader.assign([TopicPartition(topic, it, 0) for it in range(PARTITIONS)])
        for _ in range(rounds):
            for record in take(reader, PARTITIONS):
                partition = record.partition()
                assert record.value() == value(partition, next_offsets[partition])
                next_offsets[partition] += 1
    assert next_offsets == [rounds] * PARTITIONS


def upgrade(cluster):
    for node in cluster.nodes:
        node.process.terminate()
        assert node.process.wait(PATIENCE) == 0
        node.is_up = False
        cluster.heal()
    until("the finalization", lambda: cluster.run("cluster", "upgrade", "finalize").returncode == 0)


@contextmanager
def added_nodes(cluster, count):
    first = cluster.nodes[0]
    nodes = [Broker(first.data.parent, f"d{it}", ["--join", first.peer]) for it in range(count)]
    with ExitStack() as stack:
        for node in nodes:
            node.start(cluster.nodes)
            stack.callback(node.kill)
        until("the new nodes", lambda: all(it.request("GET", "/readyz") for it in nodes))
        yield nodes
        for node in nodes:
            node.check_log()


@contextmanager
def heavy_traffic(cluster):
    """Splits are proposed only above 1 MiB/s."""
    topic, stop = create(cluster.bootstrap, PARTITIONS), Event()
    producer = Producer(settings(cluster.bootstrap, EAGER))
    records = [{"value": os.urandom(16 << 10), "partition": it} for it in range(PARTITIONS)]

    def run():
        while not stop.wait(0.1):
            send(producer, topic, records)

    with ThreadPoolExecutor(1) as pool:
        traffic = pool.submit(run)
        try:
            yield
        finally:
            stop.set()
        traffic.result()


def rebalance(cluster, mode):
    return json.loads(cluster.cli("cluster", "rebalance", mode, "-o", "json"))


def test_a_default_cluster_of_the_last_release_grows_to_six_nodes(released, monkeypatch):
    with ExitStack() as stack:
        with monkeypatch.context() as patch:
            patch.setenv("QUORATE_BIN", released)
            cluster = stack.enter_context(running(3))
        with checked_backlog(cluster), checked_clients(released, cluster):
            upgrade(cluster)
            added = stack.enter_context(added_nodes(cluster, 3))
            with heavy_traffic(cluster):
                until("a proposal", lambda: rebalance(cluster, "--dry-run")["load"]["splits"])
                assert rebalance(cluster, "--split")["new_shards"]
            cluster.cli("cluster", "rebalance", "--wait")

        _, *data_shards = cluster.http("GET", "shards")["shards"]
        assert {name for it in data_shards for name in it["nodes"]} >= {it.name for it in added}


def test_a_busy_namespace_moves_to_a_new_shard(released, start):
    cluster = start(size=1)
    moving = [f"default@{partition}" for partition in range(1, PARTITIONS)]
    with checked_backlog(cluster), checked_clients(released, cluster):
        endpoint = f"http://{cluster.nodes[0].client}"
        # Not `cluster.cli`, whose deadline is too short for a large backlog.
        split = [os.environ["QUORATE_BIN"], "shard", "split", *moving, "--endpoint", endpoint]
        subprocess.run(split, env=ENVIRONMENT, check=True)

    [namespace] = cluster.http("GET", "namespaces")["namespaces"]
    assert namespace["partition_shards"] == [0] + [1] * len(moving)
