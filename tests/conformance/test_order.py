"""P3 order under failure. The later messages are always prefetched when an earlier one fails."""

import pytest
from harness.common import HOUR_MS, pick, until
from harness.driver import fails
from harness.entries import everywhere, total_order

ORDERS = {"total": {"order": "total"}, "key": {"order": "key", "per_key_inflight": 8}}
ordered = pytest.mark.parametrize("order", [pytest.param("total", marks=total_order), "key"])


@ordered
@everywhere
def test_nothing_overtakes_a_requeued_message(layout, client, order):
    queue = layout.queue(**ORDERS[order]).fill(4, key="a")
    client.consumer(queue)
    cases = [("retry", {"after_ms": 30}, 2), ("release", {}, 1), ("snooze", {"after_ms": 30}, 1)]
    for position, (outcome, options, attempt) in enumerate(cases, 1):
        queue.reaches(leased=5 - position)
        client.settle(client.next(), outcome, **options)
        again = client.next()
        assert again["position"] == position, f"overtaken after {outcome}"
        assert client.settle(again)["attempt"] == attempt
    assert pick(client.settle(client.next()), "value", "attempt") == (4, 1)
    queue.has(acknowledged=4, failed=1)


@ordered
@everywhere
def test_nothing_overtakes_an_expired_lease(layout, client, order):
    queue = layout.queue(**ORDERS[order]).fill(3, key="a")
    client.consumer(queue)
    first, second = client.next(), client.next()
    client.extend(first, 100)
    until("the expiry", lambda: queue.progress(1)[1] == 2)
    with fails("STALE_LEASE"):
        client.settle(second)
    assert [pick(client.settle(client.next()), "value", "attempt") for _ in range(3)] == [
        (1, 2),
        (2, 1),
        (3, 1),
    ]
    queue.has(acknowledged=3)


@everywhere
def test_a_retry_holds_back_only_its_key(layout, client):
    queue = layout.queue(**ORDERS["key"]).fill(2, key="a").fill(2, key="b")
    client.consumer(queue)
    client.settle(client.next(), "retry", after_ms=HOUR_MS)
    assert [client.settle(client.next())["position"] for _ in range(2)] == [3, 4]
    assert client.is_idle()
    queue.has(acknowledged=2, retrying=1, ready=1)


@ordered
@everywhere
def test_a_concurrent_worker_keeps_the_order(layout, client, order):
    queue = layout.queue(**ORDERS[order], backoff_first_ms=20).fill(3, key="a")
    client.worker(queue)
    outcomes = ["fail", "ack", "retry", "ack", "ack"]
    assert [client.finish(client.job(), it, reason="busy")["value"] for it in outcomes] == [1, 1, 2, 2, 3]
    queue.reaches(acknowledged=3, failed=2)


@pytest.mark.full
@ordered
@everywhere
def test_a_successor_continues_in_order_after_a_crash(layout, client, start, order):
    queue, successor = layout.queue(**ORDERS[order]).fill(3, key="a"), start(client.name)
    client.worker(queue, session_timeout_ms=1000)
    lost = client.job()
    successor.worker(queue)
    client.kill()
    jobs = [successor.finish(successor.job()) for _ in range(3)]
    assert [pick(job, "value", "attempt") for job in jobs] == [(1, 1), (2, 1), (3, 1)]
    assert jobs[0]["token"] > lost["token"]
    queue.reaches(acknowledged=3)
