"""Timeouts, a full disk and a dead node."""

import os
import subprocess
import time
from contextlib import closing

import pytest
from conformance.harness.common import until
from pika.spec import Basic, Channel, Confirm, Connection

from harness.broker import listens, running
from harness.client import Client, unique
from harness.processes import require_isolation, spawned
from harness.wire import Wire, framed, publish

pytestmark = pytest.mark.full


def test_deliveries_are_held_for_longer_than_a_lease(client, connect):
    client.publish(queue := client.queue(), "abc")
    client.get(queue)
    client.channel.basic_qos(prefetch_count=1)
    for tag in ("cancelled", "active"):
        client.wait(client.consume(queue, consumer_tag=tag))
    client.channel.basic_cancel("cancelled")
    rival = connect()
    inbox = rival.consume(queue)
    time.sleep(40)
    client.channel.basic_ack(3, multiple=True)
    client.channel.close()
    rival.publish(queue, "d")
    assert rival.wait(inbox)[0].body == "d"


def test_the_consumer_timeout_closes_the_channel_and_requeues(client, wire):
    client.publish(queue := client.queue(consumer_timeout=2000), "a")
    start = time.monotonic()
    wire.open().call(Basic.Consume(queue=queue))
    wire.expect(Basic.Deliver)
    wire.body()
    close = wire.expect(Channel.Close)
    assert time.monotonic() - start >= 2
    assert close.reply_code == 406
    assert "timed out" in close.reply_text
    assert client.next(queue).method.redelivered


def test_a_silent_client_gets_heartbeats_and_is_dropped(wire):
    rest = wire.open(heartbeat=3).input.read(200)
    assert rest.startswith(framed(8, b"", 0))
    assert len(rest) < 200


def test_an_unfinished_handshake_is_dropped(wire):
    wire.send(b"AM")
    wire.input.read()


@pytest.fixture
def disk(tmp_path):
    require_isolation()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=512m", "tmpfs", tmp_path], check=True)
    yield tmp_path
    subprocess.run(["umount", tmp_path], check=True)


def test_a_full_disk_blocks_publishers_and_loses_nothing(disk):
    def is_blocked():
        sent.append(str(len(sent)))
        wire.send(publish(queue, sent[-1].encode()))
        return isinstance(wire.expect((Basic.Ack, Connection.Blocked)), Connection.Blocked)

    with running(1, "--disk-reserve", "256MiB", parent=disk) as cluster:
        client, wire = Client(cluster.nodes[0].port), Wire(cluster.nodes[0].port)
        queue, sent = client.queue(), []
        wire.open().call(Confirm.Select())
        assert not is_blocked()
        (disk / "filler").write_bytes(bytes(300 << 20))
        until("connection.blocked", is_blocked)
        assert client.drain(queue) == "".join(sent[:-1])
        (disk / "filler").unlink()
        assert {type(wire.expect(object)) for _ in range(2)} == {Connection.Unblocked, Basic.Ack}
        assert client.drain(queue) == sent[-1]


def test_a_dead_node_gives_up_its_queues_and_deliveries():
    with running(3) as cluster:
        owner, other = (Client(node.port) for node in cluster.nodes[:2])
        exclusive, surviving = (
            it.channel.queue_declare("", exclusive=True).method.queue for it in (owner, other)
        )
        owner.channel.queue_declare(temporary := unique(), auto_delete=True)
        owner.consume(temporary)
        owner.publish(shared := owner.queue(), "a")
        owner.wait(owner.consume(shared))
        assert other.exists(exclusive)
        cluster.nodes[0].kill()
        time.sleep(60)  # an exclusive queue outlives its node for this long
        until("the deletions", lambda: not other.exists(exclusive) and not other.exists(temporary))
        assert other.exists(surviving)
        assert other.next(shared).method.redelivered


def test_the_development_cluster_uses_the_standard_port(tmp_path):
    with spawned([os.environ["QUORATE_BIN"], "dev", "--amqp"], tmp_path):
        until("the AMQP port", lambda: listens(5672))
        with closing(Client(5672)) as client:
            client.publish(queue := client.queue(), "a")
            assert client.drain(queue) == "a"
