"""Queues that have partitions on every layout. Positions and tokens repeat between partitions."""

from typing import Any

import pytest
from harness.common import b64, pick, until
from harness.driver import Driver, ack, fails, publish, put
from harness.entries import Needs, everywhere
from harness.layout import KEYS, PARTITIONS, Layout
from harness.queue import Queue


def partitioned(layout: Layout) -> Queue:
    return layout.spread(PARTITIONS, order="key")


def keyed(layout: Layout, rounds: int) -> list[dict[str, Any]]:
    return [{"value": number, "key": b64(key)} for number in range(rounds) for key in layout.keys]


def by_partition(layout: Layout, deliveries: list[dict[str, Any]]) -> list[list[int]]:
    live = layout.live(PARTITIONS)
    return [[it["value"] for it in deliveries if it["partition"] == partition] for partition in live]


@everywhere(quota=Needs("publish"))
def test_each_key_keeps_its_partition_and_order(layout: Layout, client: Driver) -> None:
    queue, count = partitioned(layout), len(layout.keys)
    places = [pick(it, "position", "partition") for it in client.publish_many(queue, keyed(layout, 5))]
    assert places == [(position, partition) for position in range(1, 6) for partition in range(count)]
    client.consumer(queue, prefetch=16)
    held = [client.next() for _ in layout.keys]
    assert sorted(pick(it, "partition", "key") for it in held) == list(enumerate(map(b64, layout.keys)))
    client.settle(held[0], "retry", after_ms=30)
    done = [client.settle(it) for it in held[1:]]
    done += [client.settle(client.next()) for _ in range(4 * count + 1)]
    assert by_partition(layout, done) == [[0, 1, 2, 3, 4]] * count
    queue.has(acknowledged=5 * count, failed=1, length=0)


@everywhere(quota=Needs("publish"))
def test_an_explicit_partition_overrides_the_key(layout: Layout, client: Driver) -> None:
    queue = partitioned(layout)
    assert client.publish(queue, 1, key=b64(KEYS[0]), partition=2)["partition"] == 2
    client.consumer(queue)
    assert pick(client.next(), "partition", "headers") == (2, {})


@everywhere(quota=Needs("publish"))
def test_a_consumer_with_credit_1_drains_every_partition(layout: Layout, client: Driver) -> None:
    queue, count = partitioned(layout), len(layout.keys)
    client.publish_many(queue, keyed(layout, 3))
    client.consumer(queue, prefetch=1)
    done = [client.settle(client.next()) for _ in range(3 * count)]
    assert by_partition(layout, done) == [[0, 1, 2]] * count
    assert {it["attempt"] for it in done} == {1}
    queue.has(acknowledged=3 * count, failed=0)


@everywhere(quota=Needs("publish", "finish"))
def test_a_step_publishes_to_the_partition_of_another_key(layout: Layout, client: Driver) -> None:
    queue = partitioned(layout)
    client.publish(queue, "debit", key=b64(KEYS[1]))
    client.worker(queue)
    assert client.finish(client.job(), "commit", steps=[publish(queue, "credit", KEYS[2])])["partition"] == 1
    assert pick(client.finish(client.job()), "value", "partition") == ("credit", 2)
    queue.reaches(acknowledged=2, length=0)


@everywhere(quota=Needs("publish", "finish"))
def test_keys_beside_a_partitioned_lease_need_the_local_client(layout: Layout, client: Driver) -> None:
    queue = partitioned(layout)
    # Each partition has its own quota of keys, which is used up only if it has one.
    layout.transact(2, put=[{"key": "ballast", "value": "x"}])
    client.publish(queue, 1, key=b64(KEYS[2]))
    client.worker(queue)
    client.finish(client.job(), "commit", steps=[put(queue.name, "shared")], local=False)
    job = client.job()
    assert job["attempt"] == 2
    client.finish(job, "commit", steps=[put(queue.name, "local")], local=True)
    entry = until("the local key", lambda: client.call("get", key=queue.name, partition=2))
    assert (entry["value"], layout.entries(queue.name)) == (b64("local"), {})
    queue.has(acknowledged=1, failed=1)


@everywhere(quota=Needs("publish"))
def test_a_transaction_cannot_span_partitions(layout: Layout, client: Driver) -> None:
    queue = partitioned(layout)
    client.publish_many(queue, keyed(layout, 1))
    client.consumer(queue)
    first, second, *_ = sorted((client.next() for _ in layout.keys), key=lambda it: it["partition"])
    # Partition 0 is no exception, although the unbound keys are there.
    for step in (ack(second), put(queue.name, "shared")):
        with fails("CROSS_PARTITION"):
            client.commit(ack(first), step)
    queue.has(leased=len(layout.keys))
    client.commit(ack(second))
    client.settle(first)
    queue.has(acknowledged=2)


def raise_count(queue: Queue) -> None:
    queue.http("PUT", "/partitions", {"partitions": PARTITIONS, "shards": 1, "remap_keys": True})
    queue.partitions = PARTITIONS


@pytest.mark.parametrize("through", ["queue", "producer"])
@everywhere(quota=Needs("publish"))
def test_a_running_publisher_follows_a_raised_count(layout: Layout, client: Driver, through: str) -> None:
    queue = layout.spread(2 if layout.partitions else 0)
    if through == "producer":
        client.call("producer", queue=queue.name)
    client.publish(queue, "before", key=b64(KEYS[0]))
    raise_count(queue)
    receipts = [client.publish(queue, key, key=b64(key)) for key in layout.keys]
    assert [stored[-1]["key"] for stored in queue.by_partition()] == layout.keys
    for partition, receipt in enumerate(receipts):
        assert receipt.get("partition") in (partition, None), "the receipt names another partition"
    queue.has(published=len(receipts) + 1)


@pytest.mark.full  # a consumer looks for new partitions every 5 or 30 s
@everywhere(quota=Needs("finish"))
def test_a_running_worker_follows_a_raised_count(layout: Layout, client: Driver) -> None:
    source, target = layout.spread(2 if layout.partitions else 0).fill(1, key=KEYS[1]), layout.queue()
    client.worker(source)
    running = client.job()
    raise_count(source)
    source.add(*({"json": key, "key": key} for key in layout.keys))
    client.finish(running, "commit", steps=[publish(target, "before")])
    for _ in layout.keys:
        job = client.job()
        client.finish(job, "commit", steps=[publish(target, job["value"])])
    source.reaches(acknowledged=len(layout.keys) + 1, failed=0)
    target.reaches(published=len(layout.keys) + 1)
    assert sorted(target.values()) == sorted(["before", *layout.keys])


@everywhere(quota=Needs("publish"))
def test_a_key_keeps_its_order_when_its_queue_is_partitioned(layout: Layout, client: Driver) -> None:
    queue = layout.spread(0, order="key")
    key = layout.keys[-1]
    queue.add({"json": "first", "key": key}, {"json": "second", "key": key})
    client.worker(queue)
    running = client.job()
    queue.http("PUT", "/partitions", {"partitions": PARTITIONS, "shards": 1})
    queue.partitions = PARTITIONS
    client.publish(queue, "third", key=b64(key))
    queue.reaches(length=3, leased=1)
    for value in ["second", "third"]:
        client.finish(running)
        running, before = client.job(), running
        assert running["value"] == value
        assert int(running["token"]) > int(before["token"])
    client.finish(running)
    queue.reaches(acknowledged=3, failed=0)
