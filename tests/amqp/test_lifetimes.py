"""Queues that delete themselves."""

from contextlib import closing

import pytest
from conformance.harness.common import until
from pika.spec import Basic, Queue

from harness.broker import running
from harness.client import Client, refused, unique


def test_an_exclusive_queue_belongs_to_its_connection(client, connect):
    owner = connect()
    queue = owner.channel.queue_declare("", exclusive=True).method.queue
    assert queue.startswith("amq.gen-")
    for use in (client.ready, client.get, client.consume, lambda it: client.channel.queue_delete(it)):
        with refused(405, "cannot obtain exclusive access to locked queue"):
            use(queue)
        client.reopen()
    owner.channel.close()
    owner.reopen()
    client.publish(queue, "a")
    assert owner.drain(queue) == "a"
    owner.close()
    assert not client.exists(queue)


@pytest.mark.parametrize("flag", ["exclusive", "auto_delete"])
def test_a_lost_socket_deletes_its_queue_and_requeues_its_deliveries(client, wire, flag):
    client.publish(shared := client.queue(), "a")
    own = wire.open().call(Queue.Declare(**{flag: True})).queue
    wire.call(Basic.Consume(queue=own))
    wire.call(Basic.Get(queue=shared))
    wire.close()
    until("the deletion", lambda: not client.exists(own))
    assert client.next(shared).method.redelivered


def test_a_restarted_node_releases_its_exclusive_queues():
    with running(1) as cluster:
        [node] = cluster.nodes
        with closing(Client(node.port)) as owner:
            owner.channel.queue_declare("replies", exclusive=True)
            owner.consume("replies")
            node.kill()
        cluster.heal()
        with closing(Client(node.port)) as owner:
            owner.channel.queue_declare("replies", exclusive=True)
            owner.publish("replies", "a")
            assert owner.wait(owner.consume("replies", exclusive=True))[0].body == "a"


def test_an_auto_delete_queue_ends_with_its_last_consumer(client):
    client.channel.queue_declare(queue := unique(), auto_delete=True)
    client.publish(queue, "a")
    assert client.drain(queue) == "a"
    for tag in "ab":
        client.consume(queue, consumer_tag=tag)
    for tag in "ab":
        assert client.exists(queue)
        client.channel.basic_cancel(tag)
    assert not client.exists(queue)


def listed(cluster, queue):
    """Unlike a passive declaration, this does not count as use."""
    return cluster.nodes[0].request("GET", f"/v1/queues/{queue}")[0] == 200


def test_an_unused_queue_expires(cluster, client):
    kept, expiring = client.queue(expires=3_600_000), client.queue(expires=100)
    until("the expiry", lambda: not listed(cluster, expiring))
    assert listed(cluster, kept)


@pytest.mark.full
def test_use_keeps_a_queue_from_expiring(cluster, client):
    consumed, polled, declared, idle = (client.queue(expires=ms) for ms in (8000, 8000, 8000, 12_000))
    client.consume(consumed)

    def use():
        client.get(polled)
        client.queue(declared, expires=8000)
        return not listed(cluster, idle)

    client.publish(declared, "a")
    until("the expiry", use)
    assert (client.ready(consumed), client.ready(declared)) == (0, 1)
