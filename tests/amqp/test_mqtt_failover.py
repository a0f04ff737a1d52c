"""Kills nodes while MQTT clients exchange QoS 2 messages, and move to the nodes that are left."""

import itertools
import random
import struct
import threading
import time
from collections import Counter
from contextlib import closing, suppress

import pytest
from conformance.harness.common import PATIENCE, until
from conformance.harness.queue import Queue
from pika.exceptions import ConnectionClosedByBroker

from harness.broker import running
from harness.client import Client
from harness.mqtt import Mqtt, letters
from harness.mqtt_packets import PUBCOMP, PUBLISH, PUBREC, PUBREL, Message

KEPT = {"clean": False, "session_expiry": 3600}


class Device(threading.Thread):
    """Keeps its half of the session, as the specification requires."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster, self.error, self.stopping = cluster, None, False

    def run(self):
        try:
            while not self.stopping:
                node = random.choice([node for node in self.cluster.nodes if node.is_up])
                with suppress(ConnectionError), closing(Mqtt(node.mqtt_port, self.ID, **KEPT)) as client:
                    assert client.present, "the session is gone"
                    self.work(client)
        except Exception as error:
            self.error = error


class Writer(Device):
    ID = "writer"

    def __init__(self, cluster):
        super().__init__(cluster)
        self.sent, self.unreceived, self.unreleased = 0, [], []

    def work(self, client):
        is_repeat = True
        while self.unreceived or self.unreleased or not self.stopping:
            if not is_repeat:
                self.unreceived = [*range(self.sent, self.sent + 5)]
                self.sent += 5
            for number in self.unreceived:
                client.send(Message("numbers", b"%d" % number, 2, id=number % 50 + 1, dup=is_repeat))
            while self.unreceived:
                assert client.acked(PUBREC, self.unreceived[0] % 50 + 1) == 0
                self.unreleased.append(self.unreceived.pop(0) % 50 + 1)
            for number in self.unreleased:
                client.ack(PUBREL, number)
            while self.unreleased:
                client.acked(PUBCOMP, self.unreleased[0])
                self.unreleased.pop(0)
            is_repeat = False


class Reader(Device):
    ID = "reader"

    def __init__(self, cluster):
        super().__init__(cluster)
        self.numbers, self.unreleased = [], set()

    def work(self, client):
        while True:
            kind, flags, fields = client.read()
            if kind == PUBLISH:
                message = fields.message(5, flags)
                if message.id not in self.unreleased:
                    self.numbers.append(int(message.payload))
                self.unreleased.add(message.id)
                client.ack(PUBREC, message.id)
            else:
                [number] = struct.unpack(">H", fields.read())
                self.unreleased.discard(number)
                client.ack(PUBCOMP, number)


@pytest.mark.parametrize("kills", [2, pytest.param(50, marks=pytest.mark.full)])
def test_messages_and_wills_happen_once_while_nodes_die(kills):
    with running(3) as cluster:
        stored, wills = Queue(cluster), Queue(cluster)
        first = cluster.nodes[0]
        for queue, key in (stored, "numbers"), (wills, "wills"):
            first.cli("exchange", "bind", "amq.topic", queue.name, "--key", key)
        Mqtt(first.mqtt_port, Writer.ID, **KEPT).disconnect()
        with closing(Mqtt(first.mqtt_port, Reader.ID, **KEPT)) as client:
            client.subscribe("numbers", 2)
        writer, reader = Writer(cluster), Reader(cluster)

        def read_up_to(count):
            until(f"message {count}", lambda: writer.error or reader.error or len(reader.numbers) >= count)
            assert (writer.error, reader.error) == (None, None)

        numbers, idle, dead = itertools.count(), {}, []
        writer.start()
        reader.start()
        for kill in range(kills):
            cluster.heal()
            for node in set(cluster.nodes) - set(idle):
                will = Message("wills", b"%d" % next(numbers), 1)
                idle[node] = Mqtt(node.mqtt_port, will=will), int(will.payload)
            read_up_to(writer.sent + 5)
            victim = random.choice(cluster.nodes) if kill % 2 else cluster.leader()
            victim.kill()
            client, number = idle.pop(victim)
            client.close()
            dead.append(number)
            read_up_to(len(reader.numbers) + 5)
        writer.stopping = True
        writer.join()
        read_up_to(writer.sent)
        assert reader.numbers == stored.values() == list(range(writer.sent))
        reader.stopping = True
        until("the wills", lambda: len(wills.values()) >= kills)
        for client, _ in idle.values():
            client.disconnect()
        assert Counter(wills.values()) == Counter(dead)
        print(writer.sent, "messages")


@pytest.mark.full
def test_connected_clients_keep_their_sessions_while_the_leader_has_no_majority(mqtt):
    with running(3) as cluster:
        leader = cluster.leader()
        readers = [mqtt(f"reader-{nth}", leader) for nth in range(20)]
        for reader in readers:
            reader.subscribe("news")
        followers = [node for node in cluster.nodes if node is not leader]
        for node in followers:
            node.kill()
        # Longer than the leader's patience and the sessions' grace period together.
        time.sleep(18)
        cluster.heal()
        mqtt(via=leader).publish("news", b"a")
        assert {letters(reader.receive()) for reader in readers} == {"a"}


@pytest.mark.full
def test_an_amqp_connection_ends_if_its_exclusive_queue_expired_in_an_outage():
    with running(3) as cluster, closing(Client(cluster.leader().port)) as client:
        client.channel.queue_declare("", exclusive=True)
        with cluster.without_quorum():
            time.sleep(70)
        with pytest.raises(ConnectionClosedByBroker, match=r"320.*expired"):
            client.connection.sleep(PATIENCE)
