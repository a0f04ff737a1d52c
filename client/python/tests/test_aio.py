import asyncio
import itertools
import time
from threading import get_ident

import pytest
from support import until

from quorate import aio, errors

pytestmark = pytest.mark.usefixtures("queue")


async def test_concurrent_publishes_keep_their_order_and_closing_waits_for_them(settings):
    async with aio.Client(**settings) as client:
        receipts = asyncio.gather(*map(client.queue("q").publish, range(1500)))
        await asyncio.sleep(0)
    assert [receipt.position for receipt in await receipts] == list(range(1, 1501))


async def test_no_call_overtakes_a_publish_many_that_exceeds_the_window(settings):
    async with aio.Client(**settings) as client, client.queue("q").producer(window=10) as producer:
        many, last, _ = await asyncio.gather(
            producer.publish_many(range(2000)), producer.publish(-1), producer.close()
        )
    assert [receipt.position for receipt in [*many, last]] == list(range(1, 2002))


async def test_a_waiting_flush_does_not_block_a_send(settings, quorate_cluster):
    async with aio.Client(**settings) as client, client.queue("q").producer() as producer:
        with quorate_cluster.paused():
            await producer.send(1)
            flushed = asyncio.ensure_future(producer.flush())
            await asyncio.sleep(0)
            await producer.send(2)
        await flushed


@pytest.mark.parametrize("batched", [False, True])
async def test_a_cancelled_receive_loses_nothing(settings, batched):
    seen, cancelled = [], 0
    async with aio.Client(**settings) as client, client.queue("q").consumer(prefetch=4) as consumer:
        await client.queue("q").publish_many(range(100))
        source, pauses = consumer.batches() if batched else consumer, itertools.cycle([0, 0.001, 0.005])
        while len(seen) < 100:
            task = asyncio.ensure_future(anext(source))
            await asyncio.sleep(0)
            time.sleep(next(pauses))  # messages arrive while the task cannot run
            cancelled += task.cancel()
            await asyncio.wait([task])
            if not task.cancelled():
                seen += task.result() if batched else [task.result()]
                task.result().ack_nowait()
    assert [(it.value, it.attempt) for it in seen] == [(n, 1) for n in range(100)]
    assert cancelled


async def test_a_cancelled_send_is_not_sent_and_a_cancelled_wait_is_harmless(settings, quorate_cluster):
    async with aio.Client(**settings) as client, client.queue("q").producer(window=1) as producer:
        with quorate_cluster.paused():
            first = await producer.send(1)
            for call in (first, producer.send(2), producer.flush()):
                with pytest.raises(asyncio.TimeoutError):
                    await asyncio.wait_for(call, 0.02)
        assert [(await first).position, (await producer.publish(3)).position] == [1, 2]


async def test_a_cancelled_open_leaves_no_consumer(settings, queue):
    async with aio.Client(**settings) as client:
        opening = asyncio.ensure_future(client.queue("q").consumer())
        await asyncio.sleep(0)
        until(lambda: queue.stats().consumers == 1)
        if not opening.cancel():
            await opening.result().close()
        await asyncio.wait([opening])
        until(lambda: queue.stats().consumers == 0)


@pytest.mark.parametrize("end", ["cancel", "grace"])
async def test_an_unfinished_handler_is_cancelled_and_its_message_released(settings, queue, end):
    started, seen = asyncio.Event(), []
    queue.publish(1)
    async with aio.Client(**settings) as client:

        @client.queue("q").worker(grace=0.01 if end == "grace" else 3600)
        async def handle(job):
            started.set()
            try:
                await asyncio.Future()
            finally:
                seen.append(job.cancelled)

        running = asyncio.create_task(handle.run())
        await started.wait()
        await handle.stop() if end == "grace" else running.cancel()
        await asyncio.wait([running])
        assert (seen, running.cancelled()) == ([True], end == "cancel")
        assert next(queue.consumer()).attempt == 1


async def test_closing_lets_a_handler_finish_and_publish(settings, queue):
    started = asyncio.Event()
    queue.publish(1)
    async with aio.Client(**settings) as client:

        @client.queue("q").worker()
        async def handle(job):
            started.set()
            await asyncio.sleep(0.1)
            await client.queue("q").publish(2, delay=3600)

        handle.start()
        await started.wait()
    assert (queue.stats().acknowledged, queue.stats().delayed) == (1, 1)


async def test_a_plain_handler_runs_outside_the_loop(settings):
    async with (
        aio.Client(**settings) as client,
        client.queue("q").worker()(lambda job: job.reply(get_ident())),
    ):
        assert await client.queue("q").request(None, int) != get_ident()


async def test_each_way_to_settle(settings, queue):
    queue.publish_many(range(6))
    async with aio.Client(**settings) as client, client.queue("q").consumer() as consumer:
        a, b, c, d, e, f = [await consumer.receive() for _ in range(6)]
        assert await consumer.receive(0.01) is None
        await asyncio.gather(a.ack(), b.retry(3600), c.snooze(3600), d.park(), e.extend(), f.release())
        await (await anext(consumer.batches())).ack()
        stats = await client.queue("q").stats()
    assert (stats.acknowledged, stats.parked, stats.leased, stats.retrying + stats.delayed) == (2, 1, 1, 2)


async def test_closing_ends_calls_that_wait(settings):
    async with aio.Client(**settings) as client:
        waiting = asyncio.create_task(client.kv.wait("never"))
        receiving = asyncio.ensure_future(anext(await client.queue("q").consumer(), "end"))
        await asyncio.sleep(0)
    assert await receiving == "end"
    with pytest.raises(errors.QuorateError, match="closed"):
        await waiting


def test_a_client_belongs_to_one_loop(settings):
    client = aio.Client(**settings)
    assert asyncio.run(client.list_queues()) == ["q"]
    with pytest.raises(errors.ConfigError, match="another event loop"):
        asyncio.run(client.list_queues())
    asyncio.run(client.close())
