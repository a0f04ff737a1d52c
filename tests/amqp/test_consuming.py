"""Deliveries and their settlement."""

import pytest
from conformance.harness.common import until
from pika.spec import Queue

from harness.client import bodies, refused, x
from harness.wire import method

REPLY_TO = "amq.rabbitmq.reply-to"


@pytest.fixture
def queue(client):
    client.publish(queue := client.queue(), "abcde")
    return queue


def test_get_counts_what_remains_and_purge_spares_what_is_held(client, connect, queue):
    first = client.get(queue)
    assert (first.body, first.tag, first.method.message_count, first.method.redelivered) == ("a", 1, 4, False)
    assert client.channel.queue_purge(queue).method.message_count == 4
    assert client.get(queue) is None
    client.close()
    assert connect().drain(queue) == "a"


@pytest.mark.parametrize("shared", [False, True])
def test_prefetch_bounds_unacknowledged_deliveries(client, queue, shared):
    client.channel.basic_qos(prefetch_count=2, global_qos=shared)
    inbox = client.wait(client.consume(queue), 2)
    assert client.ready(queue) == 3
    client.channel.basic_ack(2, multiple=True)
    assert bodies(client.wait(inbox, 4)) == "abcd"
    assert client.ready(queue) == 1


def test_a_channel_at_its_prefetch_leaves_messages_to_others(client, connect):
    client.channel.basic_qos(prefetch_count=1, global_qos=True)
    first, second, idle = client.queue(), client.queue(), connect()
    inbox, _ = client.consume(first), client.consume(second)
    client.publish(first, "a")
    client.wait(inbox)
    client.publish(second, "b")
    assert bodies(idle.wait(idle.consume(second))) == "b"


def test_get_does_not_use_up_the_prefetch_of_a_channel(client, queue):
    client.channel.basic_qos(prefetch_count=1, global_qos=True)
    client.get(queue)
    assert bodies(client.wait(client.consume(queue))) == "b"


def test_a_prefetch_per_consumer_lifts_that_of_the_channel(client, queue):
    client.channel.basic_qos(prefetch_count=1, global_qos=True)
    inbox = client.wait(client.consume(queue))
    client.channel.basic_qos(prefetch_count=2)
    assert bodies(client.wait(inbox, 5)) == "abcde"


def test_each_consumer_has_its_own_prefetch(client, queue):
    client.channel.basic_qos(prefetch_count=2)
    assert [bodies(client.wait(client.consume(queue), 2)) for _ in range(2)] == ["ab", "cd"]
    counts = client.channel.queue_declare(queue, passive=True).method
    assert (counts.message_count, counts.consumer_count) == (1, 2)


def test_no_ack_ignores_prefetch_and_leaves_nothing(client, connect, queue):
    client.channel.basic_qos(prefetch_count=1)
    assert bodies(client.wait(client.consume(queue, auto_ack=True), 5)) == "abcde"
    client.close()
    assert connect().drain(queue) == ""


REQUEUE = {
    "nack": lambda it: it.channel.basic_nack(0, multiple=True),
    "reject": lambda it: (it.channel.basic_reject(2), it.channel.basic_reject(1)),
    "recover": lambda it: it.channel.basic_recover(requeue=True),
    "close": lambda it: (it.channel.close(), it.reopen()),
}


@pytest.mark.parametrize("how", REQUEUE)
def test_requeued_messages_keep_their_place_and_are_marked(client, queue, how):
    assert bodies([client.get(queue), client.get(queue)]) == "ab"
    REQUEUE[how](client)
    until("the requeue", lambda: client.ready(queue) == 5)
    again = [client.get(queue) for _ in range(3)]
    assert [(it.body, it.method.redelivered) for it in again] == [("a", True), ("b", True), ("c", False)]


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_a_requeued_message_is_not_overtaken(client, kind):
    client.publish(queue := client.queue(queue_type=kind), "ab")
    client.channel.basic_qos(prefetch_count=1)
    inbox = client.wait(client.consume(queue))
    client.channel.basic_reject(1)
    assert bodies(client.wait(inbox, 2)) == "aa"


def test_a_delivery_can_be_acknowledged_after_its_consumer_is_cancelled(client, connect, queue):
    client.channel.basic_qos(prefetch_count=2)
    client.wait(client.consume(queue, consumer_tag="mine"), 2)
    client.channel.basic_cancel("mine")
    assert client.ready(queue) == 3
    client.channel.basic_ack(1)
    assert client.ready(queue) == 3
    client.close()
    assert connect().drain(queue) == "bcde"


def test_deleting_a_queue_cancels_its_consumers(client, connect, queue):
    client.channel.basic_qos(prefetch_count=5)
    client.channel.add_on_cancel_callback((cancels := []).append)
    client.wait(client.consume(queue, consumer_tag="mine"), 5)
    connect().channel.queue_delete(queue)
    assert client.wait(cancels)[0].method.consumer_tag == "mine"
    client.channel.basic_ack(5, multiple=True)
    client.queue(queue)


def test_priorities_are_capped_at_the_maximum(client):
    queue = client.queue(max_priority=20)
    for body, priority in zip("abcde", [None, 10, 20, 255, 11], strict=True):
        client.publish(queue, body, priority=priority)
    assert client.drain(queue) == "cdeba"


def test_a_quorum_queue_has_two_priorities(client):
    queue = client.queue(queue_type="quorum")
    for body, priority in zip("abcde", [None, 4, 1, 5, 9], strict=True):
        client.publish(queue, body, priority=priority)
    assert client.drain(queue) == "deabc"


def test_a_consumer_gets_only_what_those_of_higher_priority_cannot_take(client):
    queue = client.queue()
    client.channel.basic_qos(prefetch_count=2)
    low, high, normal = (client.consume(queue, arguments=x(priority=it)) for it in (-1, 5, 0))
    client.publish(queue, "abcde")
    client.wait(low)
    assert [bodies(client.wait(high, 2)), bodies(client.wait(normal, 2)), bodies(low)] == ["ab", "cd", "e"]


def test_a_single_active_consumer_gets_only_the_requeued_message_again(client):
    client.publish(queue := client.queue(single_active_consumer=True), "abc")
    inbox = client.wait(client.consume(queue), 3)
    client.channel.basic_nack(1)
    client.wait(inbox, 4)
    client.channel.basic_ack(4, multiple=True)
    client.publish(queue, "d")
    assert bodies(client.wait(inbox, 5)) == "abcad"


def test_a_single_active_consumer_gets_everything_until_it_leaves(client, connect):
    queue, standby = client.queue(single_active_consumer=True), connect()
    active, waiting = client.consume(queue), standby.consume(queue)
    client.publish(queue, "abcd")
    assert bodies(client.wait(active, 4)) == "abcd"
    client.channel.basic_ack(1)
    client.close()
    assert bodies(standby.wait(waiting, 3)) == "bcd"


@pytest.mark.parametrize("first", [True, False])
def test_an_exclusive_consumer_is_alone(client, connect, first):
    client.consume(queue := client.queue(), exclusive=first)
    with refused(403, "in exclusive use"):
        connect().consume(queue, exclusive=not first)


def test_direct_reply_to_reaches_each_caller(client, connect):
    queue, callers = client.queue(), {"a": connect(), "b": connect()}
    inboxes = {name: caller.consume(REPLY_TO, auto_ack=True) for name, caller in callers.items()}
    for name, caller in callers.items():
        caller.publish(queue, name, reply_to=REPLY_TO)
        address = client.get(queue).properties.reply_to
        assert address.startswith(f"{REPLY_TO}.")
        client.publish(address, name.upper())
        assert bodies(caller.wait(inboxes[name])) == name.upper()


def test_a_consumer_is_cancelled_although_its_queue_is_declared_again_at_once(client, wire, queue):
    client.channel.add_on_cancel_callback((cancels := []).append)
    wire.open()
    for count in range(1, 11):
        client.consume(queue)
        wire.send(method(Queue.Delete(queue=queue, nowait=True)) + method(Queue.Declare(queue=queue)))
        wire.expect(Queue.DeclareOk)
        assert len(client.wait(cancels, count)) == count


def test_a_standby_consumer_takes_over_before_the_limit_drops_anything(client, connect):
    queue = client.queue(queue_type="quorum", single_active_consumer=True, max_length=1)
    active, standby = connect(), connect()
    held, waiting = active.consume(queue), standby.consume(queue)
    client.publish(queue, "abcd")
    active.wait(held, 4)
    # Unlike pika's close, an error does not cancel the consumer first.
    assert not active.exists("missing")
    client.publish(queue, "e")
    while not bodies(waiting).endswith("e"):
        standby.wait(waiting, len(waiting) + 1)
    assert bodies(waiting) == "abcde"
