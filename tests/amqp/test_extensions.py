"""The x-quorate-* arguments, and queues shared with native clients."""

import json

import pytest
from conformance.harness.common import pick, until
from conformance.harness.queue import Queue

from harness.client import bodies, unique


def stats(cluster, queue):
    return cluster.http("GET", f"queues/{queue}/subscriptions/default")["stats"]


KEYS = {
    "routing-key": lambda key: {"key": key},
    "header:account": lambda key: {"key": "", "headers": {"account": key}},
    "property:correlation-id": lambda key: {"key": "", "correlation_id": key},
}


@pytest.mark.parametrize("source", KEYS)
def test_key_order_holds_a_key_back_during_a_retry(client, source):
    queue, exchange = client.queue(quorate_order="key", quorate_key=source), client.exchange("fanout")
    client.channel.queue_bind(queue, exchange)
    for key, letters in [("one", "ab"), ("two", "c")]:
        client.publish(letters=letters, exchange=exchange, **KEYS[source](key))
    inbox = client.wait(client.consume(queue), 2)
    client.channel.basic_reject(1)
    client.wait(inbox, 3)
    client.channel.basic_ack(3)
    assert bodies(client.wait(inbox, 4)) == "acab"


@pytest.mark.parametrize(("arguments", "expected"), [({}, "ab"), ({"quorate_id": "message-id"}, "a")])
def test_message_ids_deduplicate_only_on_request(client, arguments, expected):
    client.publish(queue := client.queue(**arguments), "ab", message_id="same")
    assert client.drain(queue) == expected


def test_a_backoff_delays_a_requeued_message(client):
    client.publish(queue := client.queue(quorate_backoff="1h..1h"), "ab")
    client.channel.basic_nack(client.get(queue).tag)
    assert client.drain(queue) == "b"


@pytest.mark.parametrize(
    ("arguments", "parked"),
    [
        ({}, 0),
        ({"quorate_on_reject": "park"}, 1),
        ({"dead_letter_exchange": "amq.direct"}, 0),
        ({"delivery_limit": 0}, 1),
        ({"delivery_limit": 0, "quorate_on_exhausted": "discard"}, 0),
    ],
)
def test_a_rejected_message_is_dropped_and_an_exhausted_one_is_parked(cluster, client, arguments, parked):
    client.publish(queue := client.queue(**arguments), "a")
    client.channel.basic_reject(client.get(queue).tag, requeue="delivery_limit" in arguments)
    assert client.ready(queue) == 0
    assert pick(stats(cluster, queue), "leased", "parked") == (0, parked)


def test_lease_headers_carry_a_growing_fencing_token(client):
    client.publish(queue := client.queue(quorate_lease_headers=True), "a")
    first = client.get(queue).properties.headers
    client.channel.basic_reject(1)
    assert pick(first, "x-quorate-position", "x-quorate-attempt") == (1, 1)
    assert client.next(queue).properties.headers["x-quorate-token"] > first["x-quorate-token"]


def test_retained_messages_can_be_replayed(cluster, client):
    client.publish(queue := client.queue(quorate_retain="for:1h"), "ab")
    assert client.drain(queue) == "ab"
    until("the acknowledgements", lambda: stats(cluster, queue)["leased"] == 0)
    cluster.http("POST", f"queues/{queue}/subscriptions/default/seek", {"to": "earliest"})
    assert client.drain(queue) == "ab"


def test_a_native_client_receives_from_an_amqp_queue(node, client):
    queue = client.queue(unique("celery@host: a/é"))
    client.publish(queue, "a", headers={"tenant": "t1"})
    message = json.loads(node.cli("receive", queue, "--count", "1", "-o", "json"))
    assert message["body"] == "a"
    assert message["headers"]["tenant"] == "t1"
    assert client.ready(queue) == 0


def test_an_amqp_client_receives_from_a_native_queue(cluster, node, client):
    queue = Queue(cluster)
    node.cli("publish", queue.name, "a", "--id", "7", "--key", "k", "--header", "tenant=t1")
    [message] = client.wait(client.consume(client.queue(queue.name), consumer_tag="billing"))
    assert (message.body, message.method.routing_key, message.properties.message_id) == ("a", queue.name, "7")
    assert message.properties.headers == {"tenant": "t1", "x-quorate-key": "k"}
    assert "billing" in node.cli("consumers", queue.name)
    client.channel.basic_ack(message.tag)
    queue.reaches(acknowledged=1)


def test_a_native_queue_parks_a_rejected_message(cluster, client):
    client.publish(queue := Queue(cluster).name, "a")
    client.reject(queue)
    until("the parked message", lambda: stats(cluster, queue)["parked"] == 1)
