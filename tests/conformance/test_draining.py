"""Finishing work stores nothing new, so a backlog can be drained at a quota and with a shard down."""

import pytest
from harness.common import HOUR_MS
from harness.driver import Driver, ack
from harness.entries import everywhere
from harness.layout import Layout

pytestmark = pytest.mark.outage


@everywhere
def test_a_worker_drains_a_backlog_and_closes(layout: Layout, client: Driver) -> None:
    queue = layout.spread(order="key", backoff_first_ms=1).keep_statuses()
    queue.add(*({"json": n, "id": f"{key}-{n}", "key": key} for n in range(3) for key in layout.keys))
    client.worker(queue)
    for _ in range(4 * len(layout.keys)):
        job = client.job()
        outcome = ["ack" if job["attempt"] > 1 else "fail", "park", "commit"][job["value"]]
        client.finish(job, outcome, reason="invalid", steps=[], progress="half")
    queue.reaches(acknowledged=2 * len(layout.keys), parked=len(layout.keys))
    client.close()
    queue.has(consumers=0, length=len(layout.keys))


@everywhere
def test_a_step_deletes_keys_and_dead_letters_are_kept(layout: Layout, client: Driver) -> None:
    dead = layout.spread()
    queue = layout.queue(forward={"parked": dead.name}).fill(2, key=layout.keys[2])
    queue.transact(put=[{"key": queue.name, "value": "open", "ttl_ms": HOUR_MS}])
    client.consumer(queue)
    client.commit(ack(client.next()), {"op": "delete", "key": queue.name}, local_to=queue)
    client.settle(client.next(), "park", reason="invalid")
    assert queue.entries() == {}
    with layout.healthy():
        dead.reaches(published=1)
        assert dead.values() == [2]
