from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime, timedelta, timezone

import pytest
from support import take, until

from quorate import Client, Message, Producer, Receipt, errors
from quorate.aio import _shared


def test_options_arrive(client):
    queue, now = client.queue("q"), datetime.now(timezone.utc)
    queue.create(priorities=True)
    queue.publish(0, delay=timedelta(hours=1))
    queue.publish(0, deliver_at=now + timedelta(hours=1))
    queue.publish(
        1, id="i", key=b"\xff", subject="a.b", headers={"t": "ü", "b": b"\xfe"}, priority=3, ttl=999
    )
    it = next(queue.consumer())
    assert (it.value, it.id, it.key, it.subject, it.priority) == (1, "i", b"\xff", "a.b", 3)
    assert it.headers == {"t": "ü".encode(), "b": b"\xfe"}
    assert abs(it.published_at - now) < timedelta(minutes=10)
    assert queue.stats().delayed == 2


def test_publish_many_keeps_the_order_beyond_the_window(queue):
    receipts = queue.publish_many(iter(range(1500)))
    assert receipts == [Receipt("q", position, False) for position in range(1, 1501)]
    assert [it.value for it in take(queue.consumer(prefetch=1500), 1500)] == list(range(1500))
    assert queue.publish_many([]) == []
    with pytest.raises(errors.ConfigError, match="not one str"):
        queue.publish_many("abc")


def test_flush_does_not_wait_for_the_linger(queue):
    with queue.producer(linger=10) as producer, ThreadPoolExecutor(1) as threads:
        pending = producer.send(1)
        flushed = threads.submit(producer.flush)
        assert pending.result(timeout=9).position == 1
        flushed.result()


def test_a_linger_above_the_timeout_does_not_fail_the_producer(settings, queue):
    with Client(**settings, timeout=8) as client:
        assert client.queue("q").producer(linger=10).publish(1).position == 1


def test_threads_that_wait_for_the_window_are_served_in_order(queue, quorate_cluster):
    with queue.producer(window=1) as producer, ThreadPoolExecutor(4) as threads:
        waiting = producer._core._turn._waiting
        with quorate_cluster.paused():
            sends = [threads.submit(lambda: [producer.send(value) for value in (0, 1, 5, 6)])]
            until(lambda: producer._core._in_flight)
            for value in 2, 3, 4:
                sends.append(threads.submit(producer.send, value))
                until(lambda: len(waiting) == len(sends) - 1)
        for send in sends:
            send.result()
    values = [it.value for it in take(queue.consumer(), 7)]
    assert [value for value in values if value > 1] == [2, 3, 4, 5, 6]


def test_bad_messages_do_not_fail_their_neighbours(queue):
    options = [
        {"kye": "a"},
        {"id": "\ud800"},
        {"delay": float("nan")},
        {"priority": 300},
        {"headers": {"a": 1}},
    ]
    options += [{"deliver_at": datetime(2030, 1, 1)}, {"key": "k" * 2000}]
    bad = [*(Message(0, **one) for one in options), float("inf")]
    with pytest.raises(errors.PublishError, match=r"8 of 16 .* did you mean key") as raised:
        queue.publish_many(value for one in bad for value in ("good", one))
    results = raised.value.results
    assert [receipt.position for receipt in results[::2]] == list(range(1, 9))
    assert [error.reason for error in results[1::2]] == ["CONFIG"] * 6 + ["INVALID", "ENCODE"]
    assert queue.stats().length == 8


def test_threads_share_a_client(queue):
    with ThreadPoolExecutor(8) as pool:
        stored = {receipt.position: n for n, receipt in enumerate(pool.map(queue.publish, range(100)))}
    assert stored == {it.position: it.value for it in take(queue.consumer(), 100)}


def test_send_waits_only_for_the_window(queue, quorate_cluster):
    with queue.producer(window=3) as producer, ThreadPoolExecutor() as pool, quorate_cluster.paused():
        sent = [producer.send(n) for n in range(3)]
        fourth = pool.submit(producer.send, 3)
        with pytest.raises(TimeoutError):
            sent[0].result(0.1)
        assert (sent[0].done(), fourth.done()) == (False, False)
    assert [pending.result(0).position for pending in (*sent, fourth.result())] == [1, 2, 3, 4]


def test_a_failed_send_is_raised_once(queue):
    producer = queue.producer(window=1)
    with pytest.raises(errors.InvalidError):
        producer.send(0, key="k" * 2000).result()
    producer.flush()
    producer.send(0, key="k" * 2000)
    producer.send(1)
    with pytest.raises(errors.InvalidError):
        producer.close()
    producer.close()
    with pytest.raises(errors.ClosedError):
        producer.send(2)


def test_a_named_session_is_resumed_and_fences_its_last_holder(queue):
    with queue.producer(session="import") as producer:
        producer.publish_many([1, 2])
    queue.producer(session="import").close(keep_session=True)
    old, new = queue.producer(session="import"), queue.producer(session="import")
    with pytest.raises(errors.QuorateError) as raised, old:
        old.publish(3)
    assert isinstance(raised.value.__cause__ or raised.value, errors.ProducerFencedError)
    assert (new.session, new.last_seq) == ("import", 2)
    new.close()
    assert queue.producer(session="import").last_seq == 0


@pytest.mark.parametrize("noticed", [True, False])
def test_the_shared_producer_is_replaced_after_it_failed(client, queue, noticed):
    queue.publish(1)
    (shared,) = client._core._shared._open.values()
    queue.producer(session=shared.session)
    with suppress(errors.QuorateError):
        (queue if noticed else Producer(shared)).publish(2)
    assert queue.publish(3).position == queue.stats().length
    assert shared not in client._core._link.resources


def test_shared_producers_are_bounded(client, monkeypatch):
    monkeypatch.setattr(_shared, "OPEN_MAX", 2)
    for name in "abca":
        client.queue(name).create()
        client.queue(name).publish(1)
    assert (len(client._core._link.resources), client.queue("a").stats().length) == (2, 2)


def test_closing_the_client_flushes_and_detaches(settings, queue):
    queue.publish_many([1, 2])
    with Client(**settings) as other:
        take(other.queue("q").consumer(), 2)[0].ack_nowait()
        other.queue("q").producer(linger=10).send(3)
    stats = queue.stats()
    assert (stats.acknowledged, stats.length, stats.leased, stats.consumers) == (1, 2, 0, 0)
    with pytest.raises(errors.ClosedError):
        other.queue("q").publish(4)
    other.close()
