"""What one protocol writes, the others read."""

import base64
import json

import pika
import pytest
from confluent_kafka import Producer
from conformance.harness.cluster import ADDRESSES
from conformance.harness.common import b64, until

from harness.broker import listens, running, unique

from .clients import consumer, create, read_all, send, settings, take, write

HEADERS = {"trace": "abc", "city": "Zürich"}


class Kafka:
    def __init__(self, cluster):
        self.cluster = cluster

    def write(self, queue, key, body):
        write(self.cluster.bootstrap, queue, [body], key=key, headers=HEADERS)

    def read(self, queue):
        def fields(it):
            return (
                (it.key() or b"").decode(),
                {name: value.decode() for name, value in it.headers()},
                it.value(),
            )

        return [fields(it) for it in read_all(self.cluster.bootstrap, queue)]


def from_json(message):
    body = message["body"].encode() if "body" in message else base64.b64decode(message["body_base64"])
    return message.get("key") or "", dict(message["headers"]), body


class Cli:
    def __init__(self, cluster):
        self.cluster = cluster

    def write(self, queue, key, body):
        file = self.cluster.nodes[0].log.with_name(unique())
        file.write_bytes(body)
        headers = [f"--header={name}={value}" for name, value in HEADERS.items()]
        self.cluster.cli("publish", queue, "--file", file, "--format", "whole", "--key", key, *headers)

    def read(self, queue):
        return [
            from_json(json.loads(it)) for it in self.cluster.cli("read", queue, "-o", "json").splitlines()
        ]


class Http:
    def __init__(self, cluster):
        self.cluster = cluster

    def write(self, queue, key, body):
        messages = [{"key": key, "headers": HEADERS, "body_base64": b64(body)}]
        kind = {"Content-Type": "application/vnd.quorate.batch+json"}
        self.cluster.http("POST", f"queues/{queue}/messages", {"messages": messages}, kind)

    def read(self, queue):
        return [
            from_json(it)
            for it in self.cluster.http("GET", f"queues/{queue}/messages?from=earliest")["messages"]
        ]


class Amqp:
    def __init__(self, channel):
        self.channel = channel
        channel.confirm_delivery()

    def write(self, queue, key, body):
        properties = pika.BasicProperties(headers=HEADERS | {"x-quorate-key": key})
        self.channel.basic_publish("", queue, body, properties, mandatory=True)

    def read(self, queue):
        got = []
        while (one := self.channel.basic_get(queue, auto_ack=True))[0]:
            got.append((one[1].headers.get("x-quorate-key", ""), one[1].headers, one[2]))
        return got


@pytest.fixture(scope="module")
def served():
    address = next(ADDRESSES)
    with running(1, "--amqp-addr", address) as cluster:
        until("the AMQP port", lambda: listens(int(address.split(":")[1])))
        yield cluster, address


@pytest.fixture
def protocols(served):
    cluster, address = served
    with pika.BlockingConnection(pika.URLParameters(f"amqp://guest:guest@{address}/")) as connection:
        # AMQP comes last, because its read consumes.
        yield {
            "kafka": Kafka(cluster),
            "cli": Cli(cluster),
            "http": Http(cluster),
            "amqp": Amqp(connection.channel()),
        }


@pytest.mark.parametrize("kind", ["topic", "queue"])
def test_each_protocol_reads_what_each_has_written(served, protocols, kind, tmp_path):
    cluster, queue = served[0], unique()
    if kind == "topic":
        cluster.cli("sub", "create", create(cluster.bootstrap, name=queue), "default")
        # An AMQP message has a key only if its queue says where that is.
        queues = {queue: {"kafka-topic": True, "options": {"key-header": "x-quorate-key"}}}
        (tmp_path / "key.json").write_text(json.dumps({"namespaces": {"default": {"queues": queues}}}))
        cluster.cli("import", tmp_path / "key.json")
    else:
        protocols["amqp"].channel.queue_declare(
            queue, durable=True, arguments={"x-quorate-key": "header:x-quorate-key"}
        )
    expected = []
    for name, writer in protocols.items():
        key, body = f"{name}-ключ", name.encode() + bytes(range(256))
        writer.write(queue, key, body)
        expected.append((key, HEADERS, body))
    for name, reader in protocols.items():
        for (key, headers, body), sent in zip(reader.read(queue), expected, strict=True):
            assert (key, {it: headers.get(it) for it in HEADERS}, body) == sent, name


def test_other_protocols_see_a_null_value_as_empty(served, protocols):
    cluster = served[0]
    topic = create(cluster.bootstrap)
    cluster.cli("sub", "create", topic, "default")
    protocols["kafka"].write(topic, "key", None)
    bodies = {name: [body for _, _, body in reader.read(topic)] for name, reader in protocols.items()}
    assert bodies == {"kafka": [None], "cli": [b""], "http": [b""], "amqp": [b""]}


def test_native_keys_go_to_the_partitions_that_java_chooses(served):
    cluster, keys = served[0], [f"key-{it}" for it in range(40)]
    topic = create(cluster.bootstrap, 5)
    messages, kind = (
        [{"key": it, "body": ""} for it in keys],
        {"Content-Type": "application/vnd.quorate.batch+json"},
    )
    cluster.http("POST", f"queues/{topic}/messages", {"messages": messages}, kind)
    with consumer(cluster.bootstrap) as reader:
        reader.subscribe([topic])
        native = {it.key(): it.partition() for it in take(reader, len(keys))}
    producer = Producer(settings(cluster.bootstrap, {"partitioner": "murmur2_random"}))
    assert {it.key(): it.partition() for it in send(producer, topic, [{"key": it} for it in keys])} == native
    assert len(set(native.values())) == 5


@pytest.mark.parametrize("use", [lambda *at: write(*at, [b"a"], key="k"), read_all], ids=["produce", "fetch"])
def test_a_queue_with_kafka_clients_is_not_partitioned_in_order(served, use):
    cluster, queue = served[0], unique()
    cluster.cli("queue", "create", queue, "--order=key")
    cluster.cli("publish", queue, "first")
    use(cluster.bootstrap, queue)
    refused = cluster.run("queue", "update", queue, "--partitions=2", "--shards=1")
    assert refused.returncode == 1
    assert "Kafka clients" in refused.stderr
