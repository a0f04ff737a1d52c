"""P1 durability and P8 availability, and P3 to P7 while leaders fail."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.cluster import Node
from harness.common import b64, until
from harness.driver import ClientError, ack, fails, lease, messages, publish
from harness.entries import Needs, everywhere

pytestmark = pytest.mark.cluster("faults")


def ordered(layout, **options):
    """Order `total`, or where that is refused, its equivalent for messages with one key."""
    order = {"order": "key", "per_key_inflight": 16} if layout.partitions else {"order": "total"}
    return layout.queue(**order, **options)


def is_confirmed(answer):
    """A settle whose response was lost may have an unknown outcome."""
    try:
        answer()
    except ClientError as error:
        if error.reason != "OUTCOME_UNKNOWN":
            raise
        return False
    return True


@pytest.mark.parametrize("fault", [Node.kill, pytest.param(Node.pause, marks=pytest.mark.full)])
@everywhere(quota=Needs("commit"))
def test_calls_whose_responses_are_lost_apply_once(layout, start, language, fault):
    producer, committer, consumer = clients = [start(language) for _ in range(3)]
    published = layout.queue()
    committed = layout.queue(beside=published)
    consumed = ordered(layout, beside=published).fill(3, key="a")
    producer.producer(published)
    committer.commit(publish(committed, 1))
    consumer.consumer(consumed)
    first, held = consumer.next(), consumer.next()

    # The followers find these entries when they resume, and commit them without the leader.
    with layout.without_quorum(published) as leader:
        producer.begin("publish", queue=published.name, messages=published.messages(range(1, 101)))
        committer.begin("commit", steps=[publish(committed, 2)])
        consumer.begin("settle", **lease(first), outcome="ack")
        time.sleep(0.3)
        assert all(client.answers.empty() for client in clients), "answered without a majority"
        fault(leader)

    assert [it["position"] for it in producer.answer()] == published.relayed(range(1, 101))
    assert published.values() == list(range(1, 101))
    assert committer.answer()["positions"] == committed.relayed([2])
    assert committed.values() == [1, 2]
    is_confirmed(consumer.answer)
    consumed.has(acknowledged=1)
    is_confirmed(lambda: consumer.settle(held))  # its lease has outlived the leader
    assert consumer.next()["value"] == 3
    consumed.has(acknowledged=2, leased=1, failed=0)


@pytest.mark.full
@pytest.mark.parametrize("fault", [Node.kill, Node.pause])
@everywhere(quota=Needs("publish", "commit"))
def test_a_pipeline_keeps_its_order_while_leaders_fail(layout, start, language, fault):
    producer, mover, consumer = (start(language) for _ in range(3))
    source, target = ordered(layout), ordered(layout)
    mover.consumer(source)
    consumer.consumer(target)
    sent, received, stop = [], [], threading.Event()

    def produce():
        while not stop.wait(0.01):
            if len(sent) - len(received) < 50:
                batch = list(range(len(sent) + 1, len(sent) + 6))
                receipts = producer.publish_many(source, messages(batch, key=b64("a")))
                assert [it.get("position", it) for it in receipts] == batch
                sent.extend(batch)
        producer.publish(source, "end", key=b64("a"))

    def move():
        value = None
        while value != "end":
            delivery = mover.next()
            mover.commit(ack(delivery), publish(target, value := delivery["value"], key="a"))

    def consume():
        while received[-1:] != ["end"]:
            delivery = consumer.next()
            consumer.begin("settle", **lease(delivery), outcome="ack")
            is_confirmed(consumer.answer)
            received.append(delivery["value"])

    def progress():
        goal = len(received) + 60  # more than was in flight, so that every stage has worked
        until("progress", lambda: len(received) >= goal or any(it.result() for it in stages if it.done()))

    with ThreadPoolExecutor(3) as pool:
        stages = [pool.submit(stage) for stage in (produce, move, consume)]
        try:
            for _ in range(2):
                progress()
                fault(layout.leader(source))
                progress()
                layout.cluster.heal()
        finally:
            stop.set()
    for stage in stages:
        stage.result()
    assert source.values() == target.values() == received == [*sent, "end"]
    for queue in (source, target):
        queue.has(length=0, acknowledged=len(received), failed=0)


@pytest.mark.full
@everywhere(quota=Needs("commit"))
def test_without_a_quorum_errors_tell_what_may_have_happened(layout, start, language):
    producer, committer, consumer, reader = (start(language, timeout_ms=4000) for _ in range(4))
    published, committed, consumed = layout.queue(), layout.queue(), layout.queue().fill(1)
    producer.producer(published)
    committer.commit(publish(committed, 1))
    consumer.consumer(consumed)
    delivery = consumer.next()
    reader.call("get", key=published.name)

    with layout.without_quorum(published):
        producer.begin("publish", queue=published.name, messages=published.messages([1]))
        committer.begin("commit", steps=[publish(committed, 2)])
        consumer.begin("settle", **lease(delivery), outcome="ack")
        with fails("NO_LEADER", "TIMEOUT"):
            reader.call("get", key=published.name)
        errors = [producer.answer()[0]["error"]]
        for client in (committer, consumer):
            with fails("OUTCOME_UNKNOWN", "NO_LEADER") as error:
                client.answer()
            errors.append(error)

    layout.cluster.heal()
    last_seq = producer.producer(published)
    committer.commit(publish(committed, 3))
    layout.await_arrivals()
    effects = [len(published.values()), committed.values().count(2), consumed.stats()["acknowledged"]]
    assert last_seq == effects[0]
    allowed = [("NO_LEADER", True, 0), ("OUTCOME_UNKNOWN", False, 0), ("OUTCOME_UNKNOWN", False, 1)]
    for error, effect in zip(errors, effects, strict=True):
        assert (error["reason"], error["retryable"], effect) in allowed


@pytest.mark.full
@everywhere(quota=Needs("publish"))
def test_confirmed_work_survives_a_crash_of_all_nodes(layout, start, language):
    queue = layout.queue()
    follower = next(node for node in layout.cluster.nodes if node is not layout.leader(queue))
    client = start(language, endpoints=[f"http://{follower.client}"])
    client.publish_many(queue, messages([1, 2]))
    client.consumer(queue)
    client.settle(client.next())
    with layout.stopped():
        pass
    queue.has(acknowledged=1, length=1)
    assert client.publish(queue, 3)["position"] == 3
    assert queue.values() == [1, 2, 3]
