import asyncio
import gc
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from support import PATIENCE, take, until

import quorate
from quorate import Client, Message, Queue, aio, errors

# A key for each partition.
KEYS = ["fay", "ivan", "bob", "anna"]


@pytest.fixture
def orders(client: Client) -> Queue[Any]:
    orders = client.queue("orders")
    orders.create(partitions=4, shards=1, lease=3600, max_attempts=1, keep_status=3600)
    return orders


def fill(queue: Queue[Any], rounds: int = 1) -> list[quorate.Receipt]:
    return queue.publish_many(Message(number, key=key) for number in range(rounds) for key in KEYS)


def test_the_hash_is_that_of_kafka() -> None:
    assert [quorate.partition_of(key, 4) for key in KEYS] == [0, 1, 2, 3]
    assert quorate.partition_of(b"abc", 1000) == 479_470_107 % 1000


def test_the_count_is_read_and_raised(client: Client, queue: Queue[Any], orders: Queue[Any]) -> None:
    assert (queue.partitions(), orders.partitions()) == (0, 4)
    assert queue.settings()["partitions"] is None
    assert not orders.create(**orders.settings())
    orders.update(**orders.settings() | {"max_length": 5})
    with pytest.raises(errors.ConfigError, match="repartition"):
        orders.update(partitions=5)
    with pytest.raises(errors.InvalidError, match="remap"):
        orders.repartition(5, shards=1)
    orders.repartition(5, remap_keys=True, shards=1)
    assert (orders.partitions(), orders.settings()["max_length"]) == (5, 5)
    with pytest.raises(errors.ConfigError, match="limits"):
        client.queue("limited").create(partitions=4, rate=1)
    assert client.list_queues() == ["orders", "q"]


def test_a_bound_client_sees_one_partition(client: Client, orders: Queue[Any]) -> None:
    assert [(it.partition, it.position) for it in fill(orders)] == [(0, 1), (1, 1), (2, 1), (3, 1)]
    assert orders.publish(1, partition=2) == quorate.Receipt("orders", 2, False, 2)
    with client.partition(2) as bound:
        assert (bound.bound_partition, client.bound_partition) == (2, None)
        assert bound.queue("orders").publish(2).partition == 2
        bound.kv.put("k", 1)
        with bound.queue("orders").consumer() as consumer:
            assert [(it.partition, it.value) for it in take(consumer, 3)] == [(2, 0), (2, 1), (2, 2)]
    assert (client.kv.get("k"), bound.kv.get("k").json()) == (None, 1)
    assert (orders.stats().length, orders.stats().in_transit, bound.queue("orders").stats().length) == (
        6,
        0,
        3,
    )
    with pytest.raises(errors.ConfigError, match="partition"):
        client.partition(1024)


def test_failed_settles_are_told_apart_by_partition(orders: Queue[Any]) -> None:
    fill(orders)
    with orders.consumer() as consumer:
        batch = quorate.Batch(take(consumer, 4))
        orders.subscription().seek("latest")
        with pytest.raises(errors.SettleError) as caught:
            batch.ack()
    assert {key: list(it) for key, it in caught.value.by_partition.items()} == {n: [1] for n in range(4)}


def test_parked_lists_cover_all_partitions(client: Client, orders: Queue[Any]) -> None:
    fill(orders, 2)
    with orders.consumer() as consumer:
        for delivery in take(consumer, 8):
            delivery.ack() if delivery.partition == 1 else delivery.park("no")
    found = [(it.partition, it.position) for it in orders.subscription().parked()]
    assert found == [(0, 1), (0, 2), (2, 1), (2, 2), (3, 1), (3, 2)]
    with pytest.raises(errors.PartitionRequiredError):
        list(orders.subscription().parked(position=1))
    bound = client.partition(2)
    assert [it.partition for it in bound.queue("orders").subscription().parked(position=1)] == [2]
    with pytest.raises(errors.ConfigError, match="bound to partition 2"):
        client.partition(3).transaction().take_parked(bound.queue("orders"), 1)
    bound.transaction().take_parked(orders, 1).commit()
    assert orders.subscription().redrive().messages == 5


def test_log_reads_cover_all_partitions(client: Client, orders: Queue[Any]) -> None:
    fill(orders, 300)
    found = sorted(orders.read(), key=lambda it: it.partition)
    assert [(it.partition, it.value) for it in found] == [(p, n) for p in range(4) for n in range(300)]
    with pytest.raises(errors.PartitionRequiredError):
        next(orders.read(1))
    assert [(it.partition, it.value) for it in client.partition(3).queue("orders").read(300)] == [(3, 299)]


def test_a_dropped_reader_is_closed(client: Client, orders: Queue[Any]) -> None:
    fill(orders)
    next(reader := orders.read())
    again = {"log": reader._pages._ask | {"number": 0, "wait_ms": None}}

    def page(number: int) -> Any:
        again["log"]["number"] = number
        op = client._core._link.start("inspect", ("orders", "", again))
        assert op.done(PATIENCE)
        return op.value()

    assert page(0) == page(0) != page(1)  # a page whose reply was lost can be fetched again
    del reader
    gc.collect()
    with pytest.raises(errors.ClosedError):
        page(2)


def test_a_forgotten_local_transaction_fails_the_job(client: Client, orders: Queue[Any]) -> None:
    @orders.worker()
    def forget(job: quorate.Job[int]) -> None:
        job.local().transaction().put("k", 1)

    with forget:
        orders.publish(1, id="a", key=KEYS[1])
        assert "return" in orders.wait("a", PATIENCE).failures[0].reason


def test_a_bound_worker_cannot_write_unbound_keys(client: Client, orders: Queue[Any]) -> None:
    fill(orders)
    with client.partition(1).queue("orders").worker()(lambda job: client.transaction().put("k", 1)):
        until(lambda: orders.stats().parked)
    assert (client.kv.get("k"), client.partition(1).kv.get("k"), orders.stats().ready) == (None, None, 3)


def test_a_batch_worker_drains_all_partitions(queue: Queue[Any], orders: Queue[Any]) -> None:
    fill(orders, 3)

    @orders.batch_worker(12, linger=0.1)
    def forward(jobs: quorate.Jobs[int]) -> quorate.Transaction:
        return jobs.transaction().publish(queue, len(jobs))

    with forward:
        until(lambda: orders.stats().acknowledged == 12)
    until(lambda: sum(it.value for it in queue.read()) == 12)


@pytest.mark.parametrize("start", ["earliest", 1])
@pytest.mark.parametrize("is_waiting", [False, True])
def test_a_follower_goes_on_when_its_queue_is_partitioned(queue, start, is_waiting):
    queue.publish("before")
    reader = queue.read(start, follow=True)
    assert next(reader).value == "before"
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(next, reader) if is_waiting else None
        queue.repartition(4, shards=1)
        queue.publish_many(Message(key, key=key) for key in reversed(KEYS))
        found = [waiting.result(PATIENCE) if waiting else next(reader)]
    found += [next(reader) for _ in KEYS[1:]]
    assert sorted((it.partition, it.value) for it in found) == list(enumerate(KEYS))
    with pytest.raises(errors.PartitionRequiredError):
        next(queue.read(1))


async def test_asyncio_follows_and_works_locally(settings: dict[str, Any], orders: Queue[Any]) -> None:
    async with aio.Client(**settings) as client:
        queue = client.queue("orders")
        reader = queue.read(follow=True)
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(anext(reader), 0.2)
        await queue.publish_many(Message(key, key=key, id=key) for key in KEYS)
        assert sorted([(await anext(reader)).partition for _ in KEYS]) == [0, 1, 2, 3]

        @queue.worker()
        async def record(job: aio.Job[str]) -> aio.Transaction:
            await job.progress(job.partition)
            return job.local().transaction().put("key", job.value).result(job, job.partition)

        async with record:
            assert [(await queue.wait(key, PATIENCE)).result for key in KEYS] == [0, 1, 2, 3]
        assert [(await client.partition(n).kv.get("key")).json() for n in range(4)] == KEYS


def test_receipts_name_the_real_partition_after_a_raise(client):
    orders = client.queue("orders")
    orders.create(partitions=2, shards=1)
    orders.publish("warm-up", key="warm-up")
    orders.repartition(6, remap_keys=True, shards=1)

    def are_all_named():
        named = {key: orders.publish(0, key=key).partition for key in "abcdefghij"}
        assert all(found in (None, quorate.partition_of(key, 6)) for key, found in named.items())
        return None not in named.values()

    until(are_all_named)


def test_a_commit_that_is_in_transit_is_not_reported_as_unknown(client, settings):
    full = client.queue("full")
    full.create(partitions=2, shards=1, max_length=1)
    full.publish(0, partition=1)
    with quorate.Client(**settings, timeout=3) as hasty, pytest.raises(errors.InTransitError) as raised:
        hasty.transaction().publish(hasty.queue("full"), 1, partition=1).commit()
    assert str(raised.value).startswith("the request is committed")
    assert not raised.value.retryable
    # Programs look for it as the cause of an unknown outcome.
    assert isinstance(raised.value, errors.OutcomeUnknownError)
    assert isinstance(raised.value.__cause__, errors.InTransitError)
    full.delete()


@pytest.mark.parametrize("commits_itself", [False, True])
def test_steps_go_on_and_keep_their_order_while_their_target_is_full(client, commits_itself):
    orders, ledger = client.queue("orders"), client.queue("ledger")
    orders.create(order="key", partitions=2, shards=1)
    ledger.create(partitions=2, shards=1, max_length=1)
    ledger.publish(-1, partition=1)
    orders.publish_many([Message(n, key="anna", partition=0) for n in range(40)])

    @orders.worker(concurrency=1)
    def book(job):
        step = job.transaction().publish(ledger, job.value, partition=1)
        if commits_itself:
            step.commit()
        return step

    with book:
        until(lambda: orders.stats().length == 0)
    assert ledger.stats().in_transit == 40
    ledger.update(max_length=100)
    with ledger.consumer() as consumer:
        assert [delivery.value for delivery in take(consumer, 41)] == list(range(-1, 40))
