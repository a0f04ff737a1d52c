"""P4 exclusive delivery, P9 no silent loss and P12 bounded prefetch."""

from harness.common import HOUR_MS
from harness.driver import ack, fails
from harness.entries import everywhere


@everywhere
def test_a_settle_has_taken_effect_when_it_returns(layout, client):
    queue = layout.queue().fill(4)
    client.consumer(queue)
    client.settle(client.next())
    queue.has(acknowledged=1)
    client.settle(client.next(), "retry", after_ms=HOUR_MS, reason="busy")
    assert queue.progress(2) == ("retrying", 2, ["busy"])
    client.settle(client.next(), "snooze", after_ms=HOUR_MS)
    assert queue.progress(3) == ("retrying", 1, [])
    client.settle(client.next(), "park", reason="ungültig")
    assert queue.progress(4) == ("parked", 1, ["ungültig"])


@everywhere
def test_a_second_settle_fails(layout, client):
    queue = layout.queue().fill(3)
    client.consumer(queue)
    acknowledged, parked, committed = (client.next() for _ in range(3))
    client.settle(acknowledged)
    client.settle(parked, "park", reason="invalid")
    client.commit(ack(committed))
    for delivery in (acknowledged, parked, committed):
        with fails("STALE_LEASE"):
            client.settle(delivery)
    queue.has(acknowledged=2, parked=1)


@everywhere
def test_a_late_settle_fails(layout, client):
    queue = layout.queue().fill(1)
    client.consumer(queue)
    late = client.next()
    client.extend(late, 100)
    current = client.next()
    assert current["token"] > late["token"]
    with fails("STALE_LEASE"):
        client.extend(late, HOUR_MS)
    with fails("STALE_LEASE"):
        client.settle(late)
    queue.has(leased=1, acknowledged=0)
    client.settle(current)
    queue.has(leased=0, acknowledged=1)


@everywhere
def test_prefetch_bounds_what_a_consumer_holds(layout, client):
    queue = layout.queue().fill(10)
    client.consumer(queue, prefetch=queue.credit_for(3))
    held = [client.next() for _ in range(3)]
    assert client.is_idle()
    queue.has(leased=3, ready=7)
    others = queue.local("POST", "/receive", {"count": 2})["messages"]
    assert [it["position"] for it in held + others] == [1, 2, 3, 4, 5]
    client.settle(held[0])
    assert client.next()["position"] == 6  # the wait that timed out has not taken it
    queue.has(leased=5, ready=4)


@everywhere
def test_subscriptions_are_independent(layout, client):
    queue = layout.queue().fill(1)
    queue.http("PUT", "/subscriptions/audit", {"start": "earliest"})
    client.consumer(queue, subscription="audit")
    client.settle(client.next())
    assert queue.stats("audit")["acknowledged"] == 1
    queue.has(ready=1)
