"""Status, waiting and cancelling by id."""

import time
from collections.abc import Callable
from typing import Any

import pytest
from harness.common import HOUR_MS, PATIENCE, b64, pick
from harness.driver import Driver, fails, publish
from harness.entries import Apart, Needs, everywhere
from harness.layout import Layout
from harness.queue import Queue

Start = Callable[..., Driver]
BY_ID = Apart("an id may be in any partition")


def status(client: Driver, queue: Queue, id: str) -> dict[str, Any] | None:
    return client.call("status", queue=queue.name, id=id)


def cancel(client: Driver, queue: Queue, id: str) -> bool:
    return client.call("cancel", queue=queue.name, id=id)


@everywhere(down=BY_ID, quota=Needs("publish", "finish"))
def test_a_status_follows_its_message(layout: Layout, client: Driver, start: Start) -> None:
    queue, worker = layout.spread().keep_statuses(), start(client.name)
    assert status(client, queue, "unknown") is None
    # One id selects its own partition, and the others are in those of their keys.
    messages = [
        {"value": 0, "id": "keyless"},
        *({"value": 0, "id": it, "key": b64(it)} for it in layout.keys),
    ]
    client.publish_many(queue, messages)
    assert {status(client, queue, it["id"])["state"] for it in messages} == {"ready"}

    worker.worker(queue, concurrency=len(messages))
    first, *others = [worker.job() for _ in messages]
    worker.finish(first, "snooze", after_ms=HOUR_MS, progress=0.5)
    queue.reaches(retrying=1)
    assert pick(status(client, queue, first["id"]), "state", "attempt", "progress") == ("retrying", 1, 0.5)
    for job in others:
        assert status(client, queue, job["id"])["state"] == "leased"
        client.begin("wait", queue=queue.name, id=job["id"], wait_ms=2 * PATIENCE * 1000)
        worker.finish(job, "result", value=[job["id"]])
        assert pick(client.answer(), "state", "outcome", "result") == ("done", "acknowledged", [job["id"]])


@everywhere(down=BY_ID)
def test_a_reused_id_names_the_latest_message(layout: Layout, client: Driver) -> None:
    queue = layout.spread().keep_statuses()
    client.consumer(queue)
    for key in reversed(layout.keys):
        queue.add({"json": 0, "id": "report", "key": key})
        delivery = client.next()
        assert status(client, queue, "report")["state"] == "leased"
        client.settle(delivery)
        assert status(client, queue, "report")["outcome"] == "acknowledged"


@everywhere(down=BY_ID)
def test_cancelling_ends_a_message_in_any_state(layout: Layout, client: Driver, start: Start) -> None:
    queue, keys = layout.spread().keep_statuses(), layout.keys
    queue.add({"json": 0, "id": "running", "key": keys[1]}, {"json": 0, "id": "parked", "key": keys[2]})
    queue.add({"json": 0, "id": "delayed", "key": keys[0], "delay_ms": HOUR_MS})
    worker = start(client.name)
    worker.worker(queue)
    jobs = {job["id"]: job for job in (worker.job(), worker.job())}
    worker.finish(jobs["parked"], "park", reason="invalid")
    queue.reaches(parked=1)
    for id in ("running", "parked", "delayed"):
        assert [cancel(client, queue, id) for _ in range(2)] == [True, False]
        assert pick(status(client, queue, id), "state", "outcome") == ("done", "cancelled")
    assert worker.take(worker.cancelled) == jobs["running"]["token"]
    queue.has(length=0, acknowledged=0)


@pytest.mark.parametrize("local", [False, True])
@everywhere(down=BY_ID)
def test_a_cancelled_job_ships_nothing(layout: Layout, client: Driver, local: bool) -> None:
    orders, shipments = layout.queue().add({"json": 7, "id": "order"}), layout.queue()
    client.worker(orders, stubborn=True)
    job = client.job()
    assert cancel(client, orders, "order")
    assert client.take(client.cancelled) == job["token"]
    client.finish(job, "try_commit", steps=[publish(shipments, 7)], local=local)
    with fails("PRECONDITION_FAILED", "STALE_LEASE"):
        client.take(client.tried)
    shipments.has(published=0)


@pytest.mark.without("rust", reason="a cancelled handler is dropped at once")
@everywhere(down=BY_ID)
def test_a_key_waits_for_its_cancelled_handler(layout: Layout, client: Driver) -> None:
    queue, (key, other) = layout.spread(order="key"), layout.keys[1:3]
    queue.add({"json": "charge", "id": "charge", "key": key}, {"json": "refund", "key": key})
    client.worker(queue, stubborn=True)
    charge = client.job()
    assert cancel(client, queue, "charge")
    client.take(client.cancelled)
    time.sleep(0.3)  # the handler cleans up
    queue.add({"json": "unrelated", "key": other})
    assert client.finish(client.job())["value"] == "unrelated", "two handlers of one key run at once"
    client.finish(charge)
    assert client.finish(client.job())["value"] == "refund"
    queue.reaches(acknowledged=2, length=0)
