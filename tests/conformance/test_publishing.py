"""P2 single order, P5 idempotent publishing and P9 no silent loss."""

from harness.common import b64
from harness.driver import fails, messages, receipts
from harness.queue import Queue


def test_confirmed_messages_are_stored_in_order(cluster, client):
    queue, numbers = Queue(cluster), list(range(1, 1501))  # more than a producer's window
    results = [client.publish(queue, 1), *client.publish_many(queue, messages(numbers[1:]))]
    assert results == receipts(numbers)
    assert queue.values() == numbers, "confirmed but not stored"


def test_a_repeated_id_returns_the_original_position(cluster, client):
    queue = Queue(cluster)
    results = client.publish_many(queue, [{"value": number, "id": id_} for number, id_ in enumerate("abac")])
    assert results == [*receipts([1, 2]), {"position": 1, "duplicate": True}, *receipts([3])]
    assert client.publish(queue, 4, id="b") == {"position": 2, "duplicate": True}
    assert queue.values() == [0, 1, 3]


def test_reopening_a_session_fences_its_holder(cluster, client, start):
    queue, successor = Queue(cluster), start(client.name)
    assert client.producer(queue) == 0
    client.publish_many(queue, messages([1, 2]))
    assert successor.producer(queue) == 2
    with fails("PRODUCER_FENCED", "OUTCOME_UNKNOWN"):  # sent before the client has learnt of it
        client.publish(queue, "fenced")
    with fails("PRODUCER_FENCED"):
        client.publish(queue, "still fenced")
    successor.publish(queue, 3)
    assert queue.values() == [1, 2, 3]


def test_a_session_resumes_after_a_crash(cluster, client, start):
    queue, successor, numbers = Queue(cluster), start(client.name), list(range(600))
    client.producer(queue)
    client.publish(queue, 0)
    client.call("send", messages=messages(numbers[1:500]))
    client.kill()
    successor.publish_many(queue, messages(numbers[successor.producer(queue) :]))
    assert queue.values() == numbers


def test_a_full_queue_reports_every_rejected_message(cluster, client):
    queue = Queue(cluster, max_length=300)
    results = client.publish_many(queue, messages(range(600)))
    assert len(results) == 600
    assert {it["error"]["reason"] for it in results if "error" in it} == {"QUEUE_FULL"}
    assert queue.values() == [number for number, it in enumerate(results) if "position" in it]
    queue.http("POST", "/purge")
    queue.reaches(length=0)
    client.publish(queue, "fits")
    queue.has(length=1)


def test_an_invalid_message_does_not_fail_its_neighbours(cluster, client):
    queue = Queue(cluster)
    first, bad, last = client.publish_many(
        queue, [{"value": 1}, {"value": 2, "key": b64("k" * 1025)}, {"value": 3}]
    )
    assert [first, last] == receipts([1, 2])
    assert bad["error"]["reason"] == "INVALID"
    assert queue.values() == [1, 3]
