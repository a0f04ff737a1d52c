"""Work that spreads over many keys, or has none, and queues that are deleted and created again."""

import pytest
from harness.common import b64, pick, until
from harness.driver import ClientError, Driver, ack, fails, publish
from harness.entries import Apart, Needs, everywhere
from harness.layout import KEYS, Layout
from harness.queue import Queue


@pytest.mark.outage
@everywhere(quota=Needs("finish"))
def test_steps_that_change_the_key_arrive_once_and_in_order(layout: Layout, client: Driver) -> None:
    orders, ledger = layout.spread(order="key"), layout.spread(order="key")
    # Accounts in every partition, also one that is down.
    bookings = [[customer, number] for number in range(2 * len(KEYS)) for customer in layout.keys]
    orders.add(*({"json": booking, "key": booking[0]} for booking in bookings))
    client.worker(orders, concurrency=2)
    for _ in bookings:
        job = client.job()
        client.finish(job, "commit", steps=[publish(ledger, job["value"], KEYS[job["value"][1] % len(KEYS)])])
    orders.reaches(acknowledged=len(bookings), failed=0)
    ledger.reaches(published=len(bookings) * len(layout.keys) // len(KEYS))

    with layout.healthy():
        booked = ledger.values()
    assert sorted(booked) == sorted(bookings)
    for customer, number in bookings[: len(bookings) // 2]:
        assert booked.index([customer, number]) < booked.index([customer, number + len(KEYS)])


@everywhere(quota=Needs("finish"))
def test_a_step_to_a_full_queue_arrives_when_there_is_space(layout: Layout, client: Driver) -> None:
    source, target = layout.queue(max_attempts=1).fill(3), layout.queue(max_length=1)
    client.worker(source, concurrency=1)
    client.consumer(target)
    for number in (1, 2, 3):
        client.finish(client.job(), "commit", steps=[publish(target, number)])
        if number > 1:
            assert client.settle(client.next())["value"] == number - 1
    assert client.settle(client.next())["value"] == 3
    source.reaches(acknowledged=3, failed=0)
    target.has(published=3)


def check_spread(client: Driver, queue: Queue, count: int) -> None:
    assert all(queue.by_partition()), "a partition got nothing"
    client.consumer(queue)
    assert sorted(client.settle(client.next())["value"] for _ in range(count)) == list(range(count))
    queue.has(published=count, length=0)


def await_detection(client: Driver, probes: Queue) -> None:
    """Until partition 0 notices that a shard is down, messages for it wait in transit."""

    def all_arrive() -> bool:
        try:
            for _ in range(probes.partitions):
                client.commit(publish(probes, "probe"))
        except ClientError:
            return False
        return True

    until("the detection of the outage", all_arrive)


@pytest.mark.parametrize("named", [False, pytest.param(True, marks=pytest.mark.full)])
@pytest.mark.outage
@everywhere(quota=Needs("publish"))
def test_published_messages_without_keys_are_spread(
    layout: Layout, client: Driver, start, language, named: bool
) -> None:
    queue = layout.spread()
    if named:
        # Its messages enter at partition 0, like those of a transaction.
        if KEYS[-1] not in layout.keys:
            await_detection(start(language, timeout_ms=1500), layout.spread())
        client.producer(queue)
    # A driver may open a producer for each publish, and that starts at a random partition.
    count = 0
    while count < 12 or (count < 100 and not all(queue.by_partition())):
        client.publish(queue, count)
        count += 1
    check_spread(client, queue, count)


@pytest.mark.outage
@everywhere(quota=Needs("commit"))
def test_committed_messages_without_keys_are_spread(layout: Layout, client: Driver, start, language) -> None:
    queue = layout.spread()
    if KEYS[-1] not in layout.keys:
        await_detection(start(language, timeout_ms=1500), layout.spread())
    for number in range(12):
        client.commit(publish(queue, number))
    check_spread(client, queue, 12)


@everywhere(quota=Needs("publish"))
def test_a_recreated_queue_has_only_new_messages(layout: Layout, client: Driver) -> None:
    queue = layout.spread()
    client.publish_many(queue, [{"value": "old", "key": b64(key)} for key in layout.keys])
    client.consumer(queue)
    client.settle(client.next())
    stale, *_ = [client.next() for _ in layout.keys[1:]]
    queue.http("DELETE", "")
    with fails("UNKNOWN_QUEUE"):
        client.next()
    queue.create()

    for key in layout.keys:
        client.publish(queue, "new", key=b64(key))
    client.consumer(queue)
    held = [client.next() for _ in layout.keys]
    assert {pick(it, "value", "attempt") for it in held} == {("new", 1)}
    with fails("PRECONDITION_FAILED", "STALE_LEASE", "UNKNOWN_QUEUE"):
        client.commit(ack(stale))
    assert client.is_idle()
    queue.has(length=len(held), leased=len(held))


@everywhere(quota=Needs("finish"))
def test_steps_reach_a_recreated_target_once(layout: Layout, client: Driver) -> None:
    source, target = layout.queue().fill(2), layout.spread()
    client.worker(source, concurrency=1)
    for value in ("old", "new"):
        client.finish(client.job(), "commit", steps=[publish(target, value, key) for key in layout.keys])
        target.reaches(length=len(layout.keys))
        assert target.values() == [value] * len(layout.keys)
        target.http("DELETE", "")
        target.create()
    source.has(acknowledged=2, failed=0)
    layout.await_arrivals()
    target.has(length=0)


@everywhere(quota=Needs("create", "publish"), down=Apart("definitions need every partition"))
def test_a_client_deletes_and_creates_a_queue(layout: Layout, client: Driver) -> None:
    queue = layout.spread().add(*({"json": "old", "key": key} for key in layout.keys))
    client.call("delete", queue=queue.name)
    settings = {"order": "key", "lease_ms": 60_000, "partitions": queue.partitions, "shards": 1}
    assert client.call("create", queue=queue.name, **settings)
    for key in layout.keys:
        client.publish(queue, "new", key=b64(key))
    assert queue.values() == ["new"] * len(layout.keys)
    assert client.call("stats", queue=queue.name)["ready"] == len(layout.keys)
