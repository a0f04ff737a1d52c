"""P1 durability and P8 availability, and P3 to P7 while leaders fail."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.cluster import Node, running
from harness.common import until
from harness.driver import ClientError, ack, fails, messages, publish
from harness.queue import Queue


@pytest.fixture(scope="module")
def nodes():
    with running(3) as cluster:
        yield cluster


@pytest.fixture
def cluster(nodes):
    nodes.heal()
    return nodes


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
def test_calls_whose_responses_are_lost_apply_once(cluster, start, language, fault):
    producer, committer, consumer = clients = [start(language) for _ in range(3)]
    published, committed, consumed = Queue(cluster), Queue(cluster), Queue(cluster, order="total").fill(3)
    producer.producer(published)
    committer.commit(publish(committed, 1))
    consumer.consumer(consumed)
    first, held = consumer.next(), consumer.next()

    # The followers find these entries when they resume, and commit them without the leader.
    with cluster.without_quorum() as leader:
        producer.begin("publish", queue=published.name, messages=messages(range(1, 101)))
        committer.begin("commit", steps=[publish(committed, 2)])
        consumer.begin("settle", token=first["token"], outcome="ack")
        time.sleep(0.3)
        assert all(client.answers.empty() for client in clients), "answered without a majority"
        fault(leader)

    assert [it["position"] for it in producer.answer()] == published.values() == list(range(1, 101))
    assert committer.answer()["positions"] == [2]
    assert committed.values() == [1, 2]
    is_confirmed(consumer.answer)
    consumed.has(acknowledged=1)
    is_confirmed(lambda: consumer.settle(held))  # its lease has outlived the leader
    assert consumer.next()["value"] == 3
    consumed.has(acknowledged=2, leased=1, failed=0)


@pytest.mark.full
@pytest.mark.parametrize("fault", [Node.kill, Node.pause])
def test_a_pipeline_keeps_its_order_while_leaders_fail(cluster, start, language, fault):
    producer, mover, consumer = (start(language) for _ in range(3))
    source, target = Queue(cluster, order="total"), Queue(cluster, order="total")
    mover.consumer(source)
    consumer.consumer(target)
    sent, received, stop = [], [], threading.Event()

    def produce():
        while not stop.wait(0.01):
            if len(sent) - len(received) < 50:
                batch = list(range(len(sent) + 1, len(sent) + 6))
                assert [it["position"] for it in producer.publish_many(source, messages(batch))] == batch
                sent.extend(batch)
        producer.publish(source, "end")

    def move():
        value = None
        while value != "end":
            delivery = mover.next()
            mover.commit(ack(delivery), publish(target, value := delivery["value"]))

    def consume():
        while received[-1:] != ["end"]:
            delivery = consumer.next()
            consumer.begin("settle", token=delivery["token"], outcome="ack")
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
                fault(cluster.leader())
                progress()
                cluster.heal()
        finally:
            stop.set()
    for stage in stages:
        stage.result()
    assert source.values() == target.values() == received == [*sent, "end"]
    for queue in (source, target):
        queue.has(length=0, acknowledged=len(received), failed=0)


@pytest.mark.full
def test_without_a_quorum_errors_tell_what_may_have_happened(cluster, start, language):
    producer, committer, consumer, reader = (start(language, timeout_ms=4000) for _ in range(4))
    published, committed, consumed = Queue(cluster), Queue(cluster), Queue(cluster).fill(1)
    producer.producer(published)
    committer.commit(publish(committed, 1))
    consumer.consumer(consumed)
    delivery = consumer.next()
    reader.call("stats", queue=published.name)

    with cluster.without_quorum():
        producer.begin("publish", queue=published.name, messages=messages([1]))
        committer.begin("commit", steps=[publish(committed, 2)])
        consumer.begin("settle", token=delivery["token"], outcome="ack")
        with fails("NO_LEADER", "TIMEOUT"):
            reader.call("stats", queue=published.name)
        errors = [producer.answer()[0]["error"]]
        for client in (committer, consumer):
            with fails("OUTCOME_UNKNOWN", "NO_LEADER") as error:
                client.answer()
            errors.append(error)

    cluster.heal()
    last_seq = producer.producer(published)
    committer.commit(publish(committed, 3))
    effects = [len(published.values()), committed.values().count(2), consumed.stats()["acknowledged"]]
    assert last_seq == effects[0]
    allowed = [("NO_LEADER", True, 0), ("OUTCOME_UNKNOWN", False, 0), ("OUTCOME_UNKNOWN", False, 1)]
    for error, effect in zip(errors, effects, strict=True):
        assert (error["reason"], error["retryable"], effect) in allowed


@pytest.mark.full
def test_confirmed_work_survives_a_crash_of_all_nodes(cluster, start, language):
    queue = Queue(cluster)
    follower = next(node for node in cluster.nodes if node is not cluster.leader())
    client = start(language, endpoints=[f"http://{follower.client}"])
    client.publish_many(queue, messages([1, 2]))
    client.consumer(queue)
    client.settle(client.next())
    for node in cluster.nodes:
        node.kill()
    cluster.heal()
    queue.has(acknowledged=1, length=1)
    assert client.publish(queue, 3)["position"] == 3
    assert queue.values() == [1, 2, 3]
