"""Exchanges and bindings."""

import time

import pytest

from harness.client import refused, x


def test_a_direct_exchange_compares_keys_literally(client):
    exchange, keys = client.exchange("direct"), ["a.b", "a.*", "#", "", "a b..>"]
    queues = [client.bound(exchange, key) for key in keys]
    for key, body in zip(keys, "abcde", strict=True):
        client.publish(key, body, exchange)
    assert [client.drain(queue) for queue in queues] == list("abcde")


def test_a_fanout_exchange_ignores_keys(client):
    exchange = client.exchange("fanout")
    queues = [client.bound(exchange, key) for key in ("", "other")]
    client.publish("key", "ab", exchange)
    assert [client.drain(queue) for queue in queues] == ["ab", "ab"]


def test_a_topic_exchange_matches_words(client):
    keys = ["", "a", "a.b", "a.b.c", "a.c", "a..c", "b.c"]
    expected = {"#": "0123456", "": "0", "*": "1", "a.*": "24", "a.#": "12345", "a.#.c": "345"}
    expected |= {"a.*.c": "35", "#.b.#": "236", "#.#.c": "3456", "a.>": "", "a*": ""}
    exchange = client.exchange("topic")
    queues = {pattern: client.bound(exchange, pattern) for pattern in expected}
    for number, key in enumerate(keys):
        client.publish(key, str(number), exchange)
    assert {pattern: client.drain(queue) for pattern, queue in queues.items()} == expected


@pytest.mark.parametrize(
    ("mode", "expected"), [("all", "01"), ("any", "012"), ("all-with-x", "0"), ("any-with-x", "0123")]
)
def test_a_headers_exchange_matches_values(client, mode, expected):
    exchange, rule = client.exchange("headers"), {"a": "s", "n": 1, "x-b": True}
    queue = client.bound(exchange, arguments=rule | {"x-match": mode})
    for number, headers in enumerate([rule, {"a": "s", "n": 1}, {"n": 1}, {"x-b": True}, {"n": 2}, None]):
        client.publish("", str(number), exchange, headers=headers)
    assert client.drain(queue) == expected


def test_a_headers_exchange_sees_all_headers(client):
    queue = client.bound(exchange := client.exchange("headers"), arguments={"tenant": "a"})
    for tenant in "ab":
        client.publish("", tenant, exchange, headers={f"h{n}": n for n in range(70)} | {"tenant": tenant})
    assert client.drain(queue) == "a"


def test_all_arguments_identify_a_binding(client):
    queue = client.bound(exchange := client.exchange("direct"), "key", x(owner="a"))
    client.channel.queue_bind(queue, exchange, "key", x(owner="b"))
    for owner in "ab":
        client.publish("key", owner, exchange)
        client.channel.queue_unbind(queue, exchange, "key", x(owner=owner))
    client.publish("key", "c", exchange)
    assert client.drain(queue) == "ab"


def test_a_delayed_exchange_holds_messages_for_their_delay(client):
    exchange = client.exchange("x-delayed-message", arguments=x(delayed_type="topic"))
    queue, start = client.bound(exchange, "a.*"), time.monotonic()
    client.publish("a.b", "a", exchange, headers=x(delay=3_600_000))
    client.publish("a.b", "b", exchange)
    client.publish("b.b", "c", exchange)
    client.publish("a.b", "d", exchange, headers=x(delay=300))
    assert [client.next(queue).body for _ in range(2)] == ["b", "d"]
    assert time.monotonic() - start >= 0.29
    # Other exchanges ignore the header.
    client.publish(queue, "e", headers=x(delay=3_600_000))
    assert client.drain(queue) == "e"
    with refused(406, "x-delayed-type"):
        client.channel.exchange_declare(exchange, "x-delayed-message", arguments=x(delayed_type="direct"))


def test_a_cycle_of_exchanges_delivers_once_until_it_is_unbound(client):
    outer, inner = client.exchange("topic"), client.exchange("fanout", internal=True)
    behind, both = client.bound(inner), client.bound(inner)
    client.channel.queue_bind(both, outer, "#")
    client.channel.exchange_bind(inner, outer, "a.*")
    client.channel.exchange_bind(outer, inner)
    client.publish("a.b", "a", outer)
    client.channel.exchange_unbind(inner, outer, "a.*")
    client.publish("a.b", "b", outer)
    delivery = client.get(behind).method
    assert (delivery.exchange, delivery.routing_key, delivery.message_count) == (outer, "a.b", 0)
    assert client.drain(both) == "ab"


def test_an_alternate_exchange_gets_only_what_matches_nothing(client):
    alternate = client.exchange("fanout")
    exchange = client.exchange("direct", arguments={"alternate-exchange": alternate})
    known, rest = client.bound(exchange, "known"), client.bound(alternate)
    client.publish("known", "a", exchange)
    client.channel.basic_publish(exchange, "unknown", "b", mandatory=True)
    assert (client.drain(known), client.drain(rest)) == ("a", "b")


@pytest.mark.parametrize("exchange", ["", "amq.direct"])
def test_cc_and_bcc_add_keys_and_bcc_is_hidden(client, exchange):
    to, cc, bcc = queues = [client.queue() for _ in range(3)]
    for queue in queues:
        client.channel.queue_bind(queue, "amq.direct", queue)
    client.publish(to, "a", exchange, headers={"CC": [cc], "BCC": [bcc]})
    for queue in queues:
        assert client.get(queue).properties.headers.keys() & {"CC", "BCC"} == {"CC"}


def test_a_message_can_have_a_hundred_keys(client):
    queue = client.queue()
    client.publish("nowhere", "a", headers={"BCC": [*map(str, range(99)), queue]})
    assert client.drain(queue) == "a"


def test_bindings_end_with_their_queue_or_exchange(client):
    exchange = client.exchange("fanout")
    kept, replaced = client.bound(exchange), client.bound(exchange)
    client.channel.queue_delete(replaced)
    client.queue(replaced)
    client.publish("", "a", exchange)
    client.channel.exchange_delete(exchange)
    client.channel.exchange_declare(exchange, "fanout")
    client.publish("", "b", exchange)
    assert (client.drain(kept), client.drain(replaced)) == ("a", "")


def test_an_auto_delete_exchange_ends_with_its_last_binding(client):
    exchange = client.exchange("direct", auto_delete=True)
    first, second = client.bound(exchange, "a"), client.bound(exchange, "a")
    client.channel.queue_unbind(first, exchange, "a")
    client.publish("a", "a", exchange)
    assert client.ready(first) == 0
    assert client.channel.queue_delete(second).method.message_count == 1
    with refused(404, "no exchange"):
        client.channel.exchange_declare(exchange, passive=True)
