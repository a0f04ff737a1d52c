"""Bodies and metadata arrive unchanged, also in another language."""

import itertools
import json
import random

import pytest
from harness.common import HOUR_MS, PATIENCE, b64, pick
from harness.driver import LANGUAGES, fails, messages
from harness.entries import Needs, everywhere

TEXT = '\ufeffGrüße, 世界 🦀\0\r\n"\\'
BINARY = b64(bytes(range(256)))
VALUES = {
    "json": [{"text": TEXT, "list": [1, -2.5, None, {}], "max": 2**53 - 1}, None, False, 0, "", [], TEXT],
    "text": [TEXT, "", "null"],
    "bytes": [BINARY, "", b64("text")],
}
CONTENT_TYPES = {"json": "application/json", "text": "text/plain; charset=utf-8", "bytes": ""}
METADATA = {
    "id": "größe-1",
    "key": BINARY,
    "subject": "orders.eu",
    "headers": {"text": b64(TEXT), "binary": BINARY, "empty": "", "__proto__": b64("x")},
    "priority": 7,
}
UNDECODABLE = [
    {"body": "{", "content_type": "application/json"},
    {"body": "1", "content_type": "application/protobuf"},
    {"body_base64": b64(b'"\xff"'), "content_type": "application/json"},
    {"body": "NaN", "content_type": "application/json"},
]
DECODABLE = [
    {"body": "1"},
    {"body": "2", "content_type": "Application/JSON; charset=utf-8"},
    {"body": "3", "content_type": "application/cloudevents+json"},
]


def value_of(stored, codec):
    if codec == "bytes":
        return stored.get("body_base64") or b64(stored["body"])
    return json.loads(stored["body"]) if codec == "json" else stored["body"]


@everywhere(quota=Needs("publish"))
def test_bodies_are_stored_and_delivered_unchanged(layout, client):
    queues = {codec: layout.queue() for codec in VALUES}
    for codec, values in VALUES.items():
        queue = queues[codec]
        client.publish_many(queue, messages(values), codec)
        assert [value_of(it, codec) for it in queue.stored()] == values
        assert {it.get("content_type", "") for it in queue.stored()} == {CONTENT_TYPES[codec]}
        client.consumer(queue, codec=codec)
        assert [client.next()["value"] for _ in values] == values


@everywhere(quota=Needs("publish"))
def test_metadata_is_stored_and_delivered_unchanged(layout, client):
    queue = layout.queue(priorities=True)
    client.publish(queue, 1, **METADATA, ttl_ms=HOUR_MS)
    client.publish(queue, 2, delay_ms=HOUR_MS)
    first, second = queue.stored()
    assert pick(first, "id", "key_base64", "subject", "priority") == ("größe-1", BINARY, "orders.eu", 7)
    assert first["headers"] == {"text": TEXT, "binary_base64": BINARY, "empty": "", "__proto__": "x"}
    assert first["ttl_ms"] == second["delay_ms"] == HOUR_MS
    client.consumer(queue)
    assert pick(client.next(), *METADATA) == tuple(METADATA.values())


@pytest.mark.parametrize("mib", [1, pytest.param(16, marks=pytest.mark.full)])
@everywhere(quota=Needs("publish"))
def test_a_big_body_arrives_whole(layout, client, mib):
    queue, body = layout.queue(), b64(random.Random(mib).randbytes(mib << 20))
    client.publish(queue, body, "bytes")
    client.consumer(queue, codec="bytes")
    # Booleans, because a diff of this size takes minutes.
    assert [it == body for it in (queue.stored()[0]["body_base64"], client.next()["value"])] == [True, True]


@pytest.mark.full
@everywhere(quota=Needs("publish"))
def test_a_body_over_the_limit_is_rejected(layout, client):
    queue = layout.queue()
    with fails("INVALID"):
        client.publish(queue, "x" * ((16 << 20) + 1), "text")
    client.publish(queue, "1", "text")
    assert queue.values() == [1]


@everywhere
def test_a_consumer_can_settle_what_it_cannot_decode(layout, client):
    queue = layout.queue().add(*UNDECODABLE, *DECODABLE)
    client.consumer(queue)
    assert [client.next().get("undecodable") for _ in UNDECODABLE] == [1, 2, 3, 4]
    assert [client.next()["value"] for _ in DECODABLE] == [1, 2, 3]
    queue.has(parked=4, leased=3)


@everywhere
def test_a_worker_parks_what_it_cannot_decode(layout, client):
    queue = layout.queue().add(*UNDECODABLE, *DECODABLE)
    client.worker(queue, concurrency=1)
    assert [client.finish(client.job())["value"] for _ in DECODABLE] == [1, 2, 3]
    queue.reaches(parked=4, acknowledged=3)


@everywhere(quota=Needs("publish"))
def test_messages_cross_between_all_languages(layout, start):
    clients = [start(language) for language in LANGUAGES]
    queues = {codec: layout.queue(priorities=True) for codec in VALUES}
    for queue, client in itertools.product(queues.values(), clients):
        queue.http("PUT", f"/subscriptions/{client.name}", {})
    for codec, values in VALUES.items():
        queue = queues[codec]
        for client in clients:
            client.publish(queue, values[0], codec, **METADATA | {"id": client.name})
        for client in clients:
            client.consumer(queue, codec=codec, subscription=client.name)
            for sender in clients:
                sent = METADATA | {"id": sender.name, "value": values[0]}
                assert pick(client.next(), *sent) == tuple(sent.values()), f"{sender.name} to {client.name}"


@everywhere(quota=Needs("request"))
def test_requests_cross_between_all_languages(layout, start):
    queues = {start(language): layout.queue() for language in LANGUAGES}
    for server, queue in queues.items():
        server.worker(queue)
    for client, server in itertools.permutations(queues, 2):
        client.begin("request", queue=queues[server].name, value=client.name, wait_ms=PATIENCE * 1000)
        assert server.finish(server.job(), "reply", value=VALUES["json"])["value"] == client.name
        assert client.answer() == VALUES["json"]
    for queue in queues.values():
        queue.has(acknowledged=len(queues) - 1)
