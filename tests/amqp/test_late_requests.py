"""A request that was delayed must not undo what its client has since done on another node."""

import socket
import time
from contextlib import closing, contextmanager

import pytest
from conformance.harness.common import PATIENCE, until
from pika.spec import Basic, Channel, Queue, Tx

from harness.broker import running
from harness.client import Client, unique
from harness.mqtt import letters
from harness.mqtt_packets import Message, encode_connect, publish_head
from harness.stomp import RefusedError, Stomp
from harness.wire import Wire, method, publish

KEPT = {"clean": False, "session_expiry": 3600}


@pytest.fixture
def name():
    return unique().replace(".", "-")


@pytest.fixture
def follower(trio):
    leader = trio.leader()
    return next(node for node in trio.nodes if node is not leader)


@contextmanager
def frozen(node):
    node.pause()
    try:
        yield
    finally:
        node.resume()


def dial(node):
    return socket.create_connection(("127.0.0.1", node.mqtt_port), 2 * PATIENCE)


def is_refused(connection):
    answer = connection.recv(4)
    return not answer or answer[3] >= 0x80


def store_one_message(mqtt, name, node):
    device = mqtt(name, node, **KEPT)
    device.subscribe(name)
    device.disconnect()
    mqtt(via=node).publish(name, b"a")


@pytest.mark.parametrize(("seconds", "is_closed"), [(0.4, False), (0.4, True), (3, True)])
def test_a_connect_that_waited_on_a_frozen_node_does_not_clean_a_newer_session(
    trio, follower, mqtt, name, seconds, is_closed
):
    leader = trio.leader()
    with frozen(follower):
        old = dial(follower)
        old.sendall(encode_connect(name, 5))
        if is_closed:
            old.shutdown(socket.SHUT_WR)
        time.sleep(seconds)
        store_one_message(mqtt, name, leader)
    with old:
        assert is_refused(old)
    assert letters(mqtt(name, leader, **KEPT).receive()) == "a"


def test_a_connect_that_the_network_delayed_does_not_clean_a_newer_session(node, mqtt, name):
    with dial(node) as old:
        time.sleep(0.4)
        store_one_message(mqtt, name, node)
        old.sendall(encode_connect(name, 5))
        assert is_refused(old)
    assert letters(mqtt(name, node, **KEPT).receive()) == "a"


def test_a_client_may_reconnect_right_after_its_node_was_frozen(follower, mqtt, name):
    with frozen(follower):
        time.sleep(1.5)
    for _ in range(3):
        mqtt(name, follower, **KEPT).disconnect()


def test_a_resumed_session_does_not_wait_for_the_consumer_of_a_frozen_node(trio, follower, mqtt, name):
    leader = trio.leader()

    def consumers():
        return leader.cli("consumers", f"mqtt.client.{name}", "-o", "json").splitlines()

    device, publisher = mqtt(name, follower, **KEPT), mqtt(via=leader)
    device.subscribe(name)
    publisher.publish(name, b"a")
    device.receive()
    # With an empty queue, the next connection attaches no consumer of its own.
    until("the acknowledgement", lambda: '"leased":0' in consumers()[0])
    with frozen(follower):
        resumed = mqtt(name, leader, **KEPT)
        assert not consumers()
        publisher.publish(name, b"b")
        assert letters(resumed.receive()) == "b"


def retained(name, payload):
    message = Message(name, payload, retain=True)
    return publish_head(5, message) + payload


def test_a_late_connect_is_refused_even_if_the_newer_session_has_ended(node, mqtt, name):
    with dial(node) as old:
        time.sleep(0.4)
        device = mqtt(name, node)
        device.publish(name, b"b", retain=True)
        device.disconnect()
        old.sendall(encode_connect(name, 5) + retained(name, b"a"))
        assert is_refused(old)
    reader = mqtt(via=node)
    reader.subscribe(name)
    assert letters(reader.receive()) == "b"


def test_a_retained_message_behind_a_connect_that_waited_is_not_stored(trio, name):
    leader = trio.leader()
    with trio.without_quorum(leader), dial(leader) as old:
        old.sendall(encode_connect(name, 5) + retained(name, b"old"))
        assert old.recv(4) == b""
    trio.heal()


def test_a_retained_message_behind_a_connect_that_a_freeze_left_unread_is_not_stored(follower, name):
    with dial(follower) as old:
        # The node has accepted the connection by then.
        time.sleep(0.2)
        with frozen(follower):
            old.sendall(encode_connect(name, 5) + retained(name, b"old"))
            time.sleep(3.2)
        assert old.recv(4) == b""


def test_a_deletion_whose_client_has_left_is_not_carried_out_after_an_outage(trio):
    leader = trio.leader()
    with closing(Client(leader.port)) as client, closing(Wire(leader.port)) as wire:
        queue, old = client.queue(), wire.open().socket
        with trio.without_quorum(leader):
            # The leader accepts no more writes by then.
            time.sleep(2)
            old.sendall(method(Queue.Delete(queue=queue)))
            old.shutdown(socket.SHUT_WR)
            while old.recv(4096):
                pass
        trio.heal()
        assert client.exists(queue)


@pytest.mark.parametrize("deletion", [Queue.Delete, Queue.Purge])
@pytest.mark.parametrize(("seconds", "is_closed"), [(1.2, True), (3.2, False)])
def test_a_deletion_that_waited_on_a_frozen_node_is_refused(trio, follower, deletion, seconds, is_closed):
    with closing(Client(trio.leader().port)) as client, closing(Wire(follower.port)) as wire:
        queue, old = client.queue(), wire.open().socket
        with frozen(follower):
            # Another method goes first, so the deletion inherits its delay.
            old.sendall(method(Queue.Declare(queue=queue, passive=True, nowait=True)))
            old.sendall(method(deletion(queue=queue)))
            if is_closed:
                old.shutdown(socket.SHUT_WR)
            time.sleep(seconds)
            client.publish(queue, "a")
        assert "repeat it" in wire.expect(Channel.Close).reply_text
        assert client.drain(queue) == "a"


def test_a_deletion_on_a_new_connection_works_right_after_a_freeze(follower):
    with frozen(follower):
        time.sleep(3.2)
    with closing(Client(follower.port)) as client:
        client.channel.queue_delete(queue := client.queue())
        assert not client.exists(queue)


def test_a_deletion_behind_unread_responses_is_dropped_once_its_client_has_left(node, client):
    large, queue = client.queue(), client.queue()
    for _ in range(4):
        client.channel.basic_publish("", large, bytes(15 << 20))
    with closing(Wire(node.port)) as wire:
        wire.open().send(method(Basic.Get(queue=large)) * 4 + method(Queue.Purge(queue=queue)))
        until("a full output buffer", lambda: client.ready(large) <= 1)
        time.sleep(1.2)
        client.publish(queue, "a")
    until("the end of the connection", lambda: client.ready(large) == 4)
    assert client.drain(queue) == "a"


def test_a_removal_does_not_count_as_a_refused_call(node, client):
    client.channel.queue_purge(client.queue())
    status, metrics = node.request("GET", "/metrics")
    assert status == 200
    assert b'reason="ABORTED"' not in metrics


@pytest.mark.full
def test_deletions_that_fill_the_inbox_stop_after_their_client_has_left(node, client):
    queue = client.queue()
    with closing(Wire(node.port)) as wire:
        wire.open().send(method(Queue.Purge(queue=queue, nowait=True)) * 17_000)
    time.sleep(2)
    client.publish(queue, "a")
    time.sleep(1)
    assert client.drain(queue) == "a"


def test_a_connection_ends_if_its_client_leaves_while_a_commit_and_a_consumer_wait(trio):
    leader = trio.leader()
    with closing(Client(leader.port)) as client, closing(Wire(leader.port)) as wire:
        queue = client.queue()
        wire.open().call(Basic.Consume(queue=client.queue()))
        wire.call(Tx.Select())
        with trio.without_quorum(leader):
            wire.send(publish(queue, b"a") + method(Tx.Commit()))
            wire.socket.shutdown(socket.SHUT_WR)
            assert "has left" in wire.expect(Channel.Close).reply_text
            assert wire.input.read() == b""
        trio.heal()


@pytest.mark.full
def test_the_connections_of_clients_that_leave_during_an_outage_end(mqtt):
    with running(3) as cluster:
        leader = cluster.leader()
        device, wire = mqtt(via=leader), Wire(leader.port).open()
        with cluster.without_quorum(leader), closing(wire):
            wire.send(publish("q", b"a") + method(Basic.Qos()))
            wire.socket.shutdown(socket.SHUT_WR)
            device.disconnect()
            assert "has left" in wire.expect(Channel.Close).reply_text
            assert wire.input.read() == b""


def test_stomp_gives_no_receipt_for_an_acknowledgement_whose_lease_has_expired(trio, follower, name):
    leader = trio.leader()
    leader.cli("queue", "create", name, "--lease", "1s")
    leader.cli("publish", name, "a")
    with closing(Stomp(follower.stomp_port)) as worker:
        worker.subscribe(f"/amq/queue/{name}", ack="client-individual")
        [first] = worker.receive()
        with frozen(follower):
            time.sleep(3)
        with pytest.raises(RefusedError, match="delivered again"):
            worker.call("ACK", id=first.headers["ack"])
