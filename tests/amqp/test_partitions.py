"""Unchanged AMQP programs on a natively created queue with four partitions."""

import json
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from string import ascii_lowercase

import pytest
from conformance.harness.common import until
from pika.exceptions import UnroutableError
from pika.spec import Basic, Channel, Queue

from harness.broker import running
from harness.client import Client, bodies, refused, unique, x
from harness.stomp import RefusedError, Stomp
from harness.wire import Wire, method, publish

LEASE_HEADERS = x(quorate_lease_headers=True)


@pytest.fixture(scope="module")
def cluster():
    """Data shards change what some other tests see, so these have their own node."""
    with running(1) as cluster:
        yield cluster


@pytest.fixture
def queue(node):
    node.cli("queue", "create", name := unique(), "--partitions", "4", "--timeout", "60s")
    return name


@pytest.fixture
def filled(node, queue):
    """One message in each partition, so that all have the same position."""
    for partition, letter in enumerate("abcd"):
        node.cli("publish", queue, letter, "--partition", str(partition))
    return queue


def ordered(letters):
    return "".join(sorted(letters))


def partition_of(message):
    return message.properties.headers["x-quorate-partition"]


def test_declare_bind_publish_and_consume(client, queue):
    client.channel.queue_bind(client.queue(queue), exchange := client.exchange("direct"), "k")
    client.publish("k", ascii_lowercase[:13], exchange)
    client.publish(queue, ascii_lowercase[13:])
    with pytest.raises(UnroutableError):
        client.channel.basic_publish(exchange, "other", "lost", mandatory=True)
    assert client.ready(queue) == 26
    inbox = client.wait(client.consume(queue, arguments=LEASE_HEADERS), 26)
    assert ordered(bodies(inbox)) == ascii_lowercase
    assert {partition_of(message) for message in inbox} == {0, 1, 2, 3}
    assert client.channel.queue_declare(queue, durable=True).method.consumer_count == 1
    client.channel.basic_ack(26, multiple=True)
    client.channel.close()
    client.reopen()
    assert client.ready(queue) == 0


def test_get_leases_one_message_at_a_time(client, filled):
    messages = [client.get(filled) for _ in range(4)]
    assert [(it.method.message_count, it.method.redelivered) for it in messages] == [
        (further, False) for further in (3, 2, 1, 0)
    ]
    assert (ordered(bodies(messages)), client.get(filled)) == ("abcd", None)


def test_equal_positions_are_settled_separately(client, filled):
    inbox = client.wait(client.consume(filled, arguments=LEASE_HEADERS), 4)
    assert [message.properties.headers["x-quorate-position"] for message in inbox] == [1] * 4
    client.channel.basic_nack(2, multiple=True)
    client.channel.basic_reject(3, requeue=False)
    assert ordered(bodies(client.wait(inbox, 6)[4:])) == ordered(bodies(inbox[:2]))
    client.channel.basic_ack(5)
    client.channel.basic_recover(requeue=True)
    assert ordered(bodies(client.wait(inbox, 8)[6:])) == ordered(inbox[3].body + inbox[5].body)
    client.channel.close()
    client.reopen()
    assert ordered(client.drain(filled)) == ordered(bodies(inbox[6:]))


def test_a_consumer_at_its_prefetch_leaves_the_other_partitions_to_others(client, connect, filled):
    client.channel.basic_qos(prefetch_count=1)
    inbox = client.wait(client.consume(filled))
    other = connect()
    rest = other.wait(other.consume(filled), 3)
    assert ordered(bodies(client.wait(inbox) + rest)) == "abcd"
    other.close()
    for count in (1, 2, 3):
        client.channel.basic_ack(count)
        assert len(client.wait(inbox, count + 1)) == count + 1
    assert ordered(bodies(inbox)) == "abcd"


def test_purge_and_delete_cover_all_partitions(client, connect, filled):
    assert client.channel.queue_purge(filled).method.message_count == 4
    assert client.ready(filled) == 0
    for call in (
        lambda: client.channel.queue_delete(filled, if_empty=True),
        lambda: client.consume(filled, exclusive=True),
    ):
        with refused(406, "partition"):
            call()
        client.reopen()
    cancelled, reader = [], connect()
    reader.channel.add_on_cancel_callback(cancelled.append)
    reader.consume(filled)
    client.channel.queue_delete(filled)
    reader.wait(cancelled)
    assert not client.exists(filled)


def test_a_transaction_commits_in_the_partition_of_its_acknowledgement(client, connect, filled):
    worker, results = connect(tx=True), client.queue()
    for message in list(worker.wait(worker.consume(filled), 4)):
        worker.publish(results, message.body)
        worker.publish("nowhere", message.body)
        worker.channel.basic_ack(message.tag)
        worker.channel.tx_commit()
        assert client.drain(results) == message.body
    worker.close()
    assert client.ready(filled) == 0


def test_a_transaction_with_acknowledgements_from_two_partitions_fails_whole(client, connect, filled):
    worker, results = connect(tx=True), client.queue()
    worker.wait(worker.consume(filled), 4)
    worker.publish(results, "x")
    worker.channel.basic_ack(2, multiple=True)
    with refused(406, "one partition only"):
        worker.channel.tx_commit()
    until("the requeues", lambda: client.ready(filled) == 4)
    assert client.ready(results) == 0


@pytest.fixture
def keyed(node, client):
    """Declared through AMQP, so that routing keys become message keys, and partitioned afterwards."""
    name = client.queue(quorate_order="key")
    node.cli("queue", "update", name, "--partitions", "4", "--remap-keys", "--timeout", "60s")
    return name


def test_routing_keys_choose_partitions_and_keep_their_order(client, keyed):
    exchange = client.exchange("fanout")
    client.channel.queue_bind(client.queue(keyed, quorate_order="key"), exchange)
    for key in "abcdef":
        client.publish(key, "123", exchange)
    inbox = client.wait(client.consume(keyed, auto_ack=True, arguments=LEASE_HEADERS), 18)
    for key in "abcdef":
        own = [message for message in inbox if message.method.routing_key == key]
        assert (bodies(own), len(set(map(partition_of, own)))) == ("123", 1)
    assert len(set(map(partition_of, inbox))) > 1


def test_a_policy_that_a_partitioned_queue_refuses_applies_to_others(node, client, queue, keyed, tmp_path):
    old, new = client.queue(), unique()
    pattern = "|".join(names := [queue, keyed, old, new])
    policy = {"name": "short", "pattern": pattern, "definition": {"max-length": 1}}
    definitions = {"policies": [policy], "queues": [{"name": new, "durable": True}]}
    (path := tmp_path / "definitions.json").write_text(json.dumps(definitions))
    done = node.run("amqp", "import", path)
    assert (done.returncode, f"'{keyed}'" in done.stderr, queue in done.stderr) == (0, True, False)
    client.queue(queue)
    client.queue(keyed, quorate_order="key")
    for name in names:
        client.publish(name, "ab")
    assert [client.ready(name) for name in names] == [2, 2, 1, 1]


def prepare_outage(cluster):
    """Creates `q`, which takes the topics `q/+`. Returns one replica of partition 1, and the others."""
    cli = cluster.nodes[0].cli
    cli("queue", "create", "q", "--partitions", "2", "--topic", "q/+", "--key-level", "2", "--timeout", "60s")
    cli("cluster", "rebalance", "--pause")
    for letter in "ab":
        cli("publish", "q", letter, "--partition", "0")
    hosts = json.loads(cli("shard", "list", "-o", "json").splitlines()[1])["nodes"]
    survivor, *others = (node for node in cluster.nodes if node.name in hosts)
    return survivor, others


@pytest.fixture(scope="module")
def survivor():
    """A node of a cluster whose queue `q` has lost partition 1."""
    # Shard 0 has five voters, and survives the loss of two replicas of the other shard.
    with running(5) as cluster:
        survivor, lost = prepare_outage(cluster)
        for node in lost:
            node.kill()
        yield survivor


def test_get_and_consume_go_on_while_a_partition_is_down(survivor):
    with closing(Client(survivor.port)) as client:
        assert client.next("q").body == "a"
        assert bodies(client.wait(client.consume("q"))) == "b"


def test_a_closed_connection_gives_up_its_deliveries_while_its_publishes_wait(survivor):
    with closing(Client(survivor.port)) as client, closing(Wire(survivor.port)) as wire:
        client.publish(name := client.queue(), "a")
        wire.open().call(Basic.Consume(queue=name))
        wire.expect(Basic.Deliver)
        wire.body()
        wire.send(b"".join(publish(f"q.{key}", b"-", exchange="amq.topic") for key in ascii_lowercase))
        wire.close()
        until(
            "the consumer is gone",
            lambda: not client.channel.queue_declare(name, passive=True).method.consumer_count,
        )
        assert client.next(name).body == "a"


def test_a_request_does_not_wait_for_the_partition_of_an_earlier_publish(survivor):
    with closing(Wire(survivor.port)) as wire:
        wire.open().send(b"".join(publish(f"q.{key}", b"-", exchange="amq.topic") for key in ascii_lowercase))
        wire.call(Basic.Qos())


def test_a_request_is_read_behind_more_waiting_publishes_than_a_connection_buffers(survivor):
    large = (publish(f"q.{key}", bytes(400_000), exchange="amq.topic") for key in ascii_lowercase)
    with closing(Wire(survivor.port)) as wire:
        wire.open().call(Channel.Open(), 2)
        wire.send(b"".join(large))
        wire.call(Basic.Qos(), 2)


def test_stomp_gets_its_receipts_while_a_partition_is_down(survivor):
    with closing(Stomp(survivor.stomp_port)) as client:
        for key in ascii_lowercase:
            client.send(f"/topic/q.{key}", "-")


def test_stomp_declares_a_queue_while_a_partition_is_down(survivor):
    with closing(Stomp(survivor.stomp_port)) as client:
        client.send("/queue/q", "-")
        client.call("BEGIN", transaction="t")
        client.write("SEND", b"-", destination="/amq/queue/q", transaction="t")
        client.call("COMMIT", transaction="t")


def test_a_client_that_leaves_behind_a_full_inbox_gives_up_its_deliveries(survivor):
    with closing(Client(survivor.port)) as client, closing(Wire(survivor.port)) as wire:
        client.publish(name := client.queue(), "a")
        wire.open().call(Basic.Consume(queue=name))
        wire.expect(Basic.Deliver)
        wire.body()
        wire.send(method(Queue.Declare(queue="q", passive=True)) + publish("none", bytes(1 << 20)) * 8)
        wire.close()
        assert client.next(name).body == "a"


def test_a_delivery_from_a_partition_that_is_down_blocks_no_other_request():
    with running(5) as cluster:
        survivor, lost = prepare_outage(cluster)
        survivor.cli("publish", "q", "c", "--partition", "1")
        survivor.cli("queue", "create", "r", "--partitions", "2", "--timeout", "60s")
        survivor.cli("publish", "r", "d", "--partition", "1")
        with closing(Wire(survivor.port)) as wire, closing(Stomp(survivor.stomp_port)) as worker:
            worker.subscribe("/amq/queue/r", ack="client")
            [held] = worker.receive()
            wire.open().call(Basic.Consume(queue="q", consumer_tag="c"))
            for _ in "abc":
                last = wire.expect(Basic.Deliver)
                wire.body()
            for node in lost:
                node.kill()
            worker.write("ACK", id=held.headers["ack"], receipt="r")
            wire.call(Basic.Cancel("c"))
            wire.send(method(Basic.Ack(last.delivery_tag, multiple=True)))
            wire.call(Basic.Qos())
            wire.call(Channel.Close(200, "", 0, 0))
            with pytest.raises(RefusedError, match="delivered again"):
                worker.read()


def test_a_queue_can_be_bound_while_a_partition_is_down(survivor):
    with closing(Wire(survivor.port)) as wire:
        wire.open().call(Queue.Bind(queue="q", exchange="amq.direct", routing_key="q"))


def test_a_client_that_leaves_during_a_declaration_gives_up_its_deliveries(survivor):
    with closing(Client(survivor.port)) as client, closing(Wire(survivor.port)) as wire:
        client.publish(name := client.queue(), "a")
        wire.open().call(Basic.Consume(queue=name))
        wire.expect(Basic.Deliver)
        wire.body()
        wire.send(method(Queue.Declare(queue="q", passive=True)))
        wire.socket.shutdown(socket.SHUT_WR)
        assert "has left" in wire.expect(Channel.Close).reply_text
        assert client.next(name).body == "a"


def test_mqtt_is_confirmed_while_a_partition_is_down(survivor, mqtt):
    client = mqtt(via=survivor)
    client.subscribe("other")
    # Waiting 30 s for each arrival would exceed the test's deadline.
    for key in ascii_lowercase:
        assert client.publish(f"q/{key}", b"-") == 0
    client.publish("other", b"c")
    assert client.peek().payload == b"c"


def test_channels_that_wait_for_a_partition_give_way_to_other_publishers(survivor):
    keys = (publish(f"q.{key}", bytes(60_000), exchange="amq.topic") for key in ascii_lowercase)
    flood = b"".join(keys) * 6
    with ExitStack() as stack, ThreadPoolExecutor(10) as threads:
        wires = [stack.enter_context(closing(Wire(survivor.port))).open() for _ in range(10)]
        # Together they exceed the memory for publishes, so this returns only if they give way.
        list(threads.map(lambda wire: wire.send(flood + flood), wires))
        client = stack.enter_context(closing(Client(survivor.port)))
        client.publish(name := client.queue(), "a")
        assert client.next(name).body == "a"
