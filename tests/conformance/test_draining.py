"""Finishing work stores nothing new, so a backlog can be drained at a quota and with a shard down."""

from typing import Any

import pytest
from harness.common import HOUR_MS, b64, until
from harness.driver import Driver, ack, publish
from harness.entries import Needs, everywhere
from harness.layout import KEYS, Layout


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


@pytest.mark.outage
@everywhere(quota=Needs("finish"))
def test_a_worker_outlasts_an_outage(layout: Layout, client: Driver) -> None:
    source, target = layout.spread(order="key"), layout.queue()
    with layout.healthy():
        source.add(*({"json": [key, number], "key": key} for number in range(3) for key in KEYS))
        client.worker(source)
        jobs = [client.job() for _ in KEYS]

    def step(job: dict[str, Any]) -> None:
        client.finish(job, "commit", steps=[publish(target, job["value"])])

    for job in jobs:
        step(job)
    for _ in range(2 * len(layout.keys)):
        step(client.job())
    target.reaches(published=3 * len(layout.keys))

    with layout.healthy():
        while until("a step", lambda: not client.jobs.empty() or source.stats()["length"] == 0):
            if client.jobs.empty():
                break
            step(client.job())
        source.has(acknowledged=3 * len(KEYS), failed=0)
    target.reaches(published=3 * len(KEYS))
    assert sorted(target.values(), key=lambda it: it[0]) == [
        [key, n] for key in sorted(KEYS) for n in range(3)
    ]


@everywhere(quota=Needs("publish"))
def test_a_publisher_that_has_used_every_partition_closes(layout: Layout, client: Driver) -> None:
    queue = layout.spread()
    with layout.healthy():
        client.call("producer", queue=queue.name)
        client.publish_many(queue, [{"value": key, "key": b64(key)} for key in KEYS])
        queue.has(length=len(KEYS))
    client.close()


@everywhere
def test_a_worker_that_has_used_every_partition_closes(layout: Layout, client: Driver) -> None:
    queue = layout.spread()
    with layout.healthy():
        client.worker(queue.add(*({"json": key, "key": key} for key in KEYS)))
        for _ in KEYS:
            client.finish(client.job())
        queue.reaches(acknowledged=len(KEYS))
    client.close()
    queue.has(consumers=0)
