"""Handlers that go on after their message was cancelled."""

import asyncio
import threading
from queue import Queue

import pytest
from support import PATIENCE, until

from quorate import aio, errors


@pytest.fixture
def keyed(client):
    queue = client.queue("keyed")
    queue.create(order="key", lease=3600)
    return queue


@pytest.mark.parametrize("source", [lambda job: job, lambda job: job.local()])
@pytest.mark.parametrize("partitions", [None, 3])
def test_a_jobs_transaction_commits_only_while_it_has_its_lease(client, queue, source, partitions):
    orders = client.queue("orders")
    orders.create(**({"partitions": partitions, "shards": 1} if partitions else {}))
    results, cancelled = Queue(), threading.Event()

    @orders.worker()
    def pack(job):
        results.put(source(job).transaction().publish(queue, "before").commit())
        cancelled.wait(PATIENCE)
        try:
            results.put(source(job).transaction().publish(queue, "after").commit())
        except errors.QuorateError as error:
            results.put(error)

    with pack:
        orders.publish(1, id="order")
        results.get(timeout=PATIENCE)
        assert orders.cancel("order")
        cancelled.set()
        assert isinstance(results.get(timeout=PATIENCE), errors.StaleLeaseError)
    assert queue.stats().length == 1


def test_a_batchs_transaction_requires_every_lease(queue, keyed):
    results, cancelled = Queue(), threading.Event()
    keyed.publish("first", id="first")
    keyed.publish("second", id="second")

    @keyed.batch_worker(2, linger=PATIENCE)
    def pack(jobs):
        if len(jobs) == 2:
            results.put("started")
            cancelled.wait(PATIENCE)
            try:
                results.put(jobs.transaction().publish(queue, 1).commit())
            except errors.QuorateError as error:
                results.put(error)

    with pack:
        results.get(timeout=PATIENCE)
        assert keyed.cancel("second")
        cancelled.set()
        assert isinstance(results.get(timeout=PATIENCE), errors.StaleLeaseError)


def test_a_cancelled_thread_holds_its_key_until_it_ends(keyed):
    events, finish = [], threading.Event()

    @keyed.worker(grace=3600)
    def book(job):
        if job.value == "charge":
            events.append("charge starts")
            job.wait_cancelled(PATIENCE)
            events.append("cancelled")
            finish.wait(PATIENCE)
        events.append(job.value)

    with book:
        keyed.publish("charge", key="anna", id="charge")
        until(lambda: events)
        keyed.cancel("charge")
        until(lambda: "cancelled" in events)
        keyed.publish("refund", key="anna")
        keyed.publish("other", key="bert")
        until(lambda: "other" in events)
        finish.set()
        until(lambda: "refund" in events)
    assert events == ["charge starts", "cancelled", "other", "charge", "refund"]


async def test_a_cancelled_task_holds_its_key_during_its_cleanup(settings, keyed):
    events, finish = asyncio.Queue(), asyncio.Event()
    async with aio.Client(**settings) as client:
        account = client.queue(keyed.name)

        @account.worker(grace=3600)
        async def book(job):
            events.put_nowait(job.value)
            if job.value == "charge":
                try:
                    await asyncio.Event().wait()
                finally:
                    events.put_nowait("cleanup")
                    await finish.wait()
                    with pytest.raises(errors.StaleLeaseError):
                        await job.transaction().put("charged", 1).commit()
                    events.put_nowait("cleaned")

        async with book:
            await account.publish("charge", key="anna", id="charge")
            assert await events.get() == "charge"
            await account.cancel("charge")
            assert await events.get() == "cleanup"
            await account.publish("refund", key="anna")
            await account.publish("other", key="bert")
            assert await events.get() == "other"
            finish.set()
            assert [await events.get(), await events.get()] == ["cleaned", "refund"]


def test_a_job_without_a_lease_commits_after_its_handler_has_returned(client, queue):
    source, jobs = client.queue("source"), Queue()
    source.create(auto_ack=True)
    with source.worker(concurrency=1)(jobs.put):
        source.publish_many([1, 2])
        first, _ = jobs.get(timeout=PATIENCE), jobs.get(timeout=PATIENCE)
        first.transaction().publish(queue, 1).commit()
    assert queue.stats().length == 1


def test_a_handler_that_has_acknowledged_its_job_commits_after_the_lease_would_have_ended(client, queue):
    source = client.queue("source")
    source.create(lease=1)
    source.publish(1)

    @source.worker()
    def handle(job):
        job.transaction().ack(job).commit()
        until(lambda: job.cancelled)
        job.transaction().publish(queue, 1).commit()

    with handle:
        until(lambda: queue.stats().length == 1)
