"""P2 single order, P5 idempotent publishing and P9 no silent loss."""

from harness.common import b64
from harness.driver import fails, messages
from harness.entries import Needs, everywhere


@everywhere(quota=Needs("publish"))
def test_confirmed_messages_are_stored_in_order(layout, client):
    queue, numbers = layout.queue(), list(range(1, 1501))  # more than a producer's window
    results = [client.publish(queue, 1), *client.publish_many(queue, messages(numbers[1:]))]
    assert results == queue.receipts(numbers)
    assert queue.values() == numbers, "confirmed but not stored"


@everywhere(quota=Needs("publish"))
def test_a_repeated_id_returns_the_original_position(layout, client):
    queue = layout.queue()
    results = client.publish_many(queue, [{"value": number, "id": id_} for number, id_ in enumerate("abac")])
    a, b, c = queue.receipts([1, 2, 3])
    assert results == [a, b, a | {"duplicate": True}, c]
    assert client.publish(queue, 4, id="b") == b | {"duplicate": True}
    assert queue.values() == [0, 1, 3]


@everywhere(quota=Needs("publish"))
def test_reopening_a_session_fences_its_holder(layout, client, start):
    queue, successor = layout.queue(), start(client.name)
    assert client.producer(queue) == 0
    client.publish_many(queue, messages([1, 2]))
    assert successor.producer(queue) == 2
    with fails("PRODUCER_FENCED", "OUTCOME_UNKNOWN"):  # sent before the client has learnt of it
        client.publish(queue, "fenced")
    with fails("PRODUCER_FENCED"):
        client.publish(queue, "still fenced")
    successor.publish(queue, 3)
    assert queue.values() == [1, 2, 3]


@everywhere(quota=Needs("publish"))
def test_a_session_resumes_after_a_crash(layout, client, start):
    queue, successor, numbers = layout.queue(), start(client.name), list(range(600))
    client.producer(queue)
    client.publish(queue, 0)
    client.call("send", messages=queue.messages(numbers[1:500]))
    client.kill()
    successor.publish_many(queue, messages(numbers[successor.producer(queue) :]))
    assert queue.values() == numbers


@everywhere(quota=Needs("publish"))
def test_a_full_queue_reports_every_rejected_message(layout, client):
    queue = layout.queue(max_length=300)
    results = client.publish_many(queue, messages(range(600)))
    assert len(results) == 600
    assert {it["error"]["reason"] for it in results if "error" in it} == {"QUEUE_FULL"}
    assert queue.values() == [number for number, it in enumerate(results) if "position" in it]
    queue.local("POST", "/purge")
    queue.reaches(length=0)
    client.publish(queue, "fits")
    queue.has(length=1)


@everywhere(quota=Needs("publish"))
def test_an_invalid_message_does_not_fail_its_neighbours(layout, client):
    queue = layout.queue()
    first, bad, last = client.publish_many(
        queue, [{"value": 1}, {"value": 2, "key": b64("k" * 1025)}, {"value": 3}]
    )
    assert [first, last] == queue.receipts([1, 2])
    assert bad["error"]["reason"] == "INVALID"
    assert queue.values() == [1, 3]
