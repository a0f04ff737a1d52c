"""Expiry, overflow, rejection and x-death."""

from datetime import datetime

import pytest
from conformance.harness.common import pick, until

from harness.client import bodies, unique, x


@pytest.fixture
def dead(client):
    return client.queue()


@pytest.fixture
def source(client, dead):
    return lambda **more: client.queue(dead_letter_exchange="", dead_letter_routing_key=dead, **more)


def deaths(message):
    return [pick(death, "queue", "reason", "count") for death in message.properties.headers["x-death"]]


def test_a_rejected_message_keeps_its_key_and_says_where_it_died(client):
    entry, exchange = client.exchange("fanout"), client.exchange("direct")
    queue, dead = client.queue(dead_letter_exchange=exchange), client.bound(exchange, "key")
    client.channel.queue_bind(queue, entry)
    client.publish("key", "a", entry, headers={"mine": 1})
    client.channel.basic_reject(client.get(queue).tag, requeue=False)
    message = client.next(dead)
    assert (message.method.exchange, message.method.routing_key) == (exchange, "key")
    assert deaths(message) == [(queue, "rejected", 1)]
    headers = message.properties.headers
    assert pick(headers["x-death"][0], "exchange", "routing-keys") == (entry, ["key"])
    assert isinstance(headers["x-death"][0]["time"], datetime)
    for which in ("first", "last"):
        found = [headers[f"x-{which}-death-{name}"] for name in ("queue", "reason", "exchange")]
        assert found == [queue, "rejected", entry]
    assert (headers["mine"], client.ready(queue)) == (1, 0)


@pytest.mark.parametrize(("of_queue", "of_message"), [(0, None), (20, "3600000"), (3_600_000, "20")])
def test_the_shorter_ttl_counts(client, source, dead, of_queue, of_message):
    client.publish(queue := source(message_ttl=of_queue), "a", expiration=of_message)
    message = client.next(dead)
    assert deaths(message) == [(queue, "expired", 1)]
    assert message.properties.expiration is None
    assert message.properties.headers["x-death"][0].get("original-expiration") == of_message


def test_a_message_expires_behind_one_that_does_not(client):
    client.publish(queue := client.queue(), "a")
    client.publish(queue, "b", expiration="20")
    until("the expiry", lambda: client.ready(queue) == 1)
    assert client.drain(queue) == "a"


def test_a_length_limit_drops_the_oldest(client, source, dead):
    client.publish(queue := source(max_length=2), "abc")
    message = client.next(dead)
    assert (message.body, deaths(message)) == ("a", [(queue, "maxlen", 1)])
    assert client.drain(queue) == "bc"


def test_a_length_limit_spares_what_is_held(client, connect):
    queue, worker = client.queue(max_length=2), connect()
    client.publish(queue, "ab")
    assert bodies([worker.get(queue), worker.get(queue)]) == "ab"
    client.publish(queue, "c")
    worker.channel.basic_ack(2)
    worker.close()
    assert client.drain(queue) == "ac"


def test_a_byte_limit_counts_only_bodies(client):
    client.publish(queue := client.queue(max_length_bytes=3), "abcd", message_id="m" * 36)
    assert client.drain(queue) == "bcd"


@pytest.mark.parametrize("limit", ["max_length", "max_length_bytes"])
def test_a_limit_of_zero_keeps_only_what_a_consumer_takes_at_once(client, source, dead, limit):
    client.publish(queue := source(**{limit: 0}), "a")
    assert deaths(client.next(dead)) == [(queue, "maxlen", 1)]
    inbox = client.consume(queue)
    client.publish(queue, "b")
    assert bodies(client.wait(inbox)) == "b"


@pytest.mark.parametrize("strategy", ["at-most-once", "at-least-once"])
def test_dead_letters_wait_in_order_for_a_full_queue(client, strategy):
    dead = client.queue(max_length=1, overflow="reject-publish")
    queue = client.queue(dead_letter_exchange="", dead_letter_routing_key=dead, dead_letter_strategy=strategy)
    client.publish(queue, "abc")
    for _ in range(3):
        client.reject(queue)
    assert client.ready(queue) == 0
    assert bodies(client.wait(client.consume(dead, auto_ack=True), 3)) == "abc"


def test_an_unroutable_dead_letter_is_reported_and_does_not_delay_others(node, client):
    exchange, queue = client.exchange("direct"), client.queue()
    client.channel.queue_bind(queue, exchange, routable := unique())
    source = client.queue(dead_letter_exchange=exchange, dead_letter_strategy="at-least-once")
    for key in (stray := unique(), routable):
        client.channel.queue_bind(source, "amq.direct", key)
        client.publish(key, "a", "amq.direct")
        client.reject(source)
    assert client.next(queue).body == "a"
    assert f'with the routing key "{stray}": 1' in node.run("stat", source).stderr
    assert "A purge discards them" in node.run("queue", "purge", source).stderr


def test_a_binding_matches_the_death_headers(client):
    exchange = client.exchange("headers")
    expired, rejected = (
        client.bound(exchange, arguments=x(match="all-with-x", first_death_reason=reason))
        for reason in ("expired", "rejected")
    )
    client.publish(queue := client.queue(dead_letter_exchange=exchange), "a")
    client.reject(queue)
    assert (client.next(rejected).body, client.ready(expired)) == ("a", 0)


@pytest.mark.parametrize(("arguments", "limit"), [({"delivery_limit": 2}, 2), ({}, 20)])
def test_a_delivery_limit_ends_redelivery(client, source, dead, arguments, limit):
    client.publish(queue := source(queue_type="quorum", **arguments), "a")
    for count in range(limit + 1):
        message = client.next(queue)
        assert (message.properties.headers or {}).get("x-delivery-count", 0) == count
        client.channel.basic_reject(message.tag)
    assert deaths(client.next(dead)) == [(queue, "delivery_limit", 1)]


def test_a_retry_loop_counts_its_rounds(client):
    exchange = client.exchange("fanout")
    work = client.queue(dead_letter_exchange=exchange)
    wait = client.queue(message_ttl=1, dead_letter_exchange="", dead_letter_routing_key=work)
    client.channel.queue_bind(wait, exchange)
    client.publish(work, "a")
    for _ in range(3):
        client.channel.basic_nack(client.next(work).tag, requeue=False)
    message = client.next(work)
    assert deaths(message) == [(wait, "expired", 3), (work, "rejected", 3)]
    assert pick(message.properties.headers, "x-first-death-queue", "x-last-death-queue") == (work, wait)


def test_a_cycle_without_a_rejection_ends(client):
    exchange = client.exchange("fanout")
    queue, witness = client.queue(message_ttl=1, dead_letter_exchange=exchange), client.bound(exchange)
    client.channel.queue_bind(queue, exchange)
    for body in "ab":
        client.publish(queue, body)
        assert client.next(witness).body == body
    assert (client.ready(queue), client.ready(witness)) == (0, 0)


def test_ttl_zero_delivers_to_a_waiting_consumer(client):
    inbox = client.consume(queue := client.queue(message_ttl=0))
    client.publish(queue, "a")
    client.wait(inbox)
