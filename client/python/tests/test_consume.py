from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from support import PATIENCE, take, until

from quorate import Client, errors


def test_each_way_to_settle(queue):
    queue.publish("a")
    consumer = queue.consumer()
    (first := next(consumer)).release()
    (second := next(consumer)).snooze(0.001)
    (third := next(consumer)).retry(reason="busy")
    (fourth := next(consumer)).park("never")
    assert [it.attempt for it in (first, second, third, fourth)] == [1, 1, 1, 2]
    assert first.token < second.token
    assert consumer.receive(0.05) is None
    assert queue.subscription().redrive().messages == 1
    (last := next(consumer)).extend(7200)
    last.ack()
    assert queue.stats().length == 0
    for again in (last.ack, last.ack_nowait, last.extend):
        with pytest.raises(errors.StaleLeaseError):
            again()


def test_nothing_is_handed_out_behind_a_retry(client):
    queue = client.queue("q")
    queue.create(order="total")
    queue.publish_many(range(3))
    consumer = queue.consumer()
    until(lambda: queue.stats().leased == 3)
    next(consumer).retry(0.01)
    assert [it.value for it in take(consumer, 3)] == [0, 1, 2]


@pytest.mark.parametrize("ack", ["ack", "ack_nowait"])
def test_a_batch_acknowledges_what_is_not_settled(queue, ack):
    queue.publish_many(range(100))
    sizes = []
    with queue.consumer() as consumer:
        for batch in consumer.batches(40):
            sizes.append(len(batch))
            batch[0].park()
            getattr(batch, ack)()
            if sum(sizes) == 100:
                break
    assert 1 < max(sizes) <= 40
    assert (queue.stats().parked, queue.stats().acknowledged) == (len(sizes), 100 - len(sizes))


@pytest.mark.parametrize("end", ["flush", "close"])
def test_a_failed_background_ack_is_raised(queue, end):
    queue.publish(1)
    consumer = queue.consumer()
    delivery = next(consumer)
    queue.subscription().seek("latest")
    delivery.ack_nowait()
    with pytest.raises(errors.SettleError) as raised:
        getattr(consumer, end)()
    assert isinstance(raised.value.failures[delivery.position], errors.StaleLeaseError)


def test_closing_ends_iteration_in_another_thread(client, queue):
    queue.publish(1)
    with ThreadPoolExecutor() as pool:
        with client:
            acked = pool.submit(list, (delivery.ack_nowait() for delivery in queue.consumer()))
            until(lambda: queue.stats().length == 0)
        assert len(acked.result(PATIENCE)) == 1


def test_iteration_waits_out_a_missing_leader(settings, queue, quorate_cluster, caplog):
    def attach():
        with suppress(errors.QuorateError):  # the timeout is short for a busy machine
            return other.queue("q").consumer(session_timeout=1)

    other = Client(**settings, timeout=0.5)
    with ThreadPoolExecutor() as pool:
        try:
            received = pool.submit(next, until(attach))
            with quorate_cluster.paused():
                until(lambda: "disconnected" in caplog.text or received.done())
            queue.publish(1)
            assert received.result(PATIENCE).value == 1
        finally:
            with suppress(errors.QuorateError):
                other.close()
