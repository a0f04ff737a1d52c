"""A removal that the network holds up between two nodes must not run after its retry."""

import http.client
import socket
import struct
import threading
import time
from contextlib import ExitStack, closing, suppress
from types import SimpleNamespace

import pytest
from conformance.harness import cluster
from conformance.harness.common import PATIENCE
from pika.exceptions import ChannelClosedByBroker

from harness.broker import Gateway
from harness.client import Client, unique


class Network:
    """Relays the connections between nodes, and holds up one request that names a queue."""

    def __init__(self):
        self.name, self.skips = None, 0
        self.held, self.released = threading.Event(), threading.Event()

    def hold(self, name, skips):
        """Holds up the request after `skips` others that contain `name`."""
        self.held.clear()
        self.released.clear()
        self.name, self.skips = name.encode(), skips

    def relay(self, server, port):
        with suppress(OSError):
            while True:
                caller = server.accept()[0]
                threading.Thread(target=self.connect, args=(caller, port), daemon=True).start()

    def connect(self, caller, port):
        with suppress(OSError), caller, socket.create_connection(("127.0.0.1", port)) as node:
            for side in caller, node:
                side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.copy, args=(node, caller, False), daemon=True).start()
            self.copy(caller, node, True)

    def copy(self, source, target, may_hold):
        with suppress(OSError):
            while data := source.recv(65536):
                is_held = may_hold and self.is_next(data)
                if is_held:
                    self.held.set()
                    self.released.wait()
                target.sendall(data)
                if is_held:
                    # The caller's cancellation follows, and would otherwise win the race.
                    time.sleep(0.3)
            target.shutdown(socket.SHUT_WR)

    def is_next(self, data):
        if not self.name or self.name not in data:
            return False
        self.skips -= 1
        return self.skips == -1


class RelayedNode(Gateway):
    def __init__(self, home, name, network, server):
        self.advertised = f"127.0.0.1:{server.getsockname()[1]}"
        kafka = next(cluster.ADDRESSES)
        self.kafka_port = int(kafka.split(":")[1])
        super().__init__(home, name, ["--advertise-peer-addr", self.advertised, "--kafka-addr", kafka])
        port = int(self.peer.split(":")[1])
        threading.Thread(target=network.relay, args=(server, port), daemon=True).start()

    def start(self, members):
        super().start([SimpleNamespace(name=it.name, peer=it.advertised) for it in members])


@pytest.fixture(scope="module")
def relayed():
    network = Network()
    with ExitStack() as stack:

        def node(home, name):
            server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            return RelayedNode(home, name, network, server)

        yield network, stack.enter_context(cluster.running(3, node))


def roles(nodes):
    leader = nodes.leader()
    return leader, next(node for node in nodes.nodes if node is not leader)


# The gateway looks the queue up, asks for the leader's time, and then sends the removal.
@pytest.mark.parametrize("skips", [1, 2])
@pytest.mark.parametrize("removal", ["queue_purge", "queue_delete"])
def test_a_delayed_attempt_does_not_remove_messages_published_after_its_retry(relayed, removal, skips):
    network, nodes = relayed
    leader, follower = roles(nodes)
    with closing(Client(leader.port)) as client, closing(Client(follower.port)) as remover:
        queue = client.queue(unique())
        # Replicating the declaration would count as a request too.
        time.sleep(0.5)
        network.hold(queue, skips)
        try:
            with suppress(ChannelClosedByBroker):
                getattr(remover.channel, removal)(queue)
            assert network.held.is_set()
            client.publish(client.queue(queue), "abc")
        finally:
            network.released.set()
        time.sleep(0.5)
        assert client.drain(queue) == "abc"


def test_a_delayed_http_removal_does_not_remove_newer_messages(relayed):
    network, nodes = relayed
    leader, follower = roles(nodes)
    with closing(Client(leader.port)) as client, closing(http.client.HTTPConnection(follower.http)) as old:
        queue = client.queue()
        path = f"/v1/queues/{queue}/subscriptions/default/seek"
        time.sleep(0.5)
        # Headers are compressed between nodes, so only the body can be recognised.
        body = '{"to":    "latest"}'
        network.hold(body, 0)
        try:
            old.request("POST", path, body)
            assert network.held.wait(PATIENCE)
            time.sleep(1.2)
            client.publish(queue, "abc")
        finally:
            network.released.set()
        assert b"delayed on its way" in old.getresponse().read()
        assert client.drain(queue) == "abc"


def test_a_delayed_kafka_deletion_does_not_remove_newer_messages(relayed):
    network, nodes = relayed
    leader, follower = roles(nodes)
    address = ("127.0.0.1", follower.kafka_port)
    with closing(Client(leader.port)) as client, socket.create_connection(address, PATIENCE) as old:
        queue = client.queue()
        # DeleteTopics, version 1, without a client id.
        request = (
            struct.pack(">hhihih", 20, 1, 0, -1, 1, len(queue)) + queue.encode() + struct.pack(">i", 5000)
        )
        frame = struct.pack(">i", len(request)) + request
        time.sleep(0.5)
        network.hold(queue, 0)
        try:
            old.sendall(frame)
            assert network.held.wait(PATIENCE)
            time.sleep(1.2)
            client.publish(queue, "abc")
        finally:
            network.released.set()
        assert old.recv(4096)
        assert client.drain(queue) == "abc"
        old.sendall(frame)
        assert old.recv(4096)
        assert not client.exists(queue)
