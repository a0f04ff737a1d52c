"""Backpressure, lasting conflicts, and the limits of a subscription."""

import asyncio
import sys
import time

import pytest
from support import PATIENCE, take, until

from quorate import errors

WRITES = {
    "returned": lambda job, out: job.transaction().publish(out, 1),
    "committed": lambda job, out: job.transaction().publish(out, 1).commit(),
    "published": lambda job, out: out.publish(1),
    "many": lambda job, out: out.publish_many([1]),
    "required": lambda job, out: job.transaction().require_length_below(out, 1).publish(out, 1).commit(),
}


def test_backpressure_counts_no_attempt(client, tracked):
    (out := client.queue("out")).create(max_length=1)
    out.publish(0)
    runs = []
    with tracked.worker()(lambda job: runs.append(job.id) or WRITES[job.value](job, out)):
        for name in [*WRITES] * 3:
            tracked.publish(name, id=str(tracked.stats().last_position))
        until(lambda: len(runs) > 3 * len(WRITES) or tracked.stats().failed)  # one has come back
        out.update(max_length=None)
        with out.worker()(lambda job: None):
            until(lambda: (stats := tracked.stats()).failed or not stats.length)
    assert (tracked.stats().failed, out.stats().last_position) == (0, 1 + 3 * len(WRITES))


@pytest.mark.skipif(sys.version_info < (3, 11), reason="needs TaskGroup")
def test_backpressure_in_a_task_group_counts_no_attempt(client, tracked):
    (out := client.queue("out")).create(max_length=1)
    out.publish(0)

    async def handle(job):
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.to_thread(out.publish, 1))

    tracked.publish(1, id="a")
    with tracked.worker()(handle):
        until(lambda: tracked.status("a").state not in ("ready", "leased"))
    assert tracked.stats().failed == 0


@pytest.mark.parametrize("commits_itself", [False, True])
@pytest.mark.parametrize(("on_conflict", "expected"), [(None, 2), ("run_again", 2), ("retry", 1)])
def test_a_lasting_conflict_fails_the_message(client, tracked, commits_itself, on_conflict, expected):
    runs = []

    @tracked.worker(on_conflict=on_conflict)
    def handle(job):
        runs.append(job.attempt)
        transaction = job.transaction().require_absent("paid").put("paid", 2)
        return transaction.commit() if commits_itself else transaction

    client.kv.put("paid", 1)
    tracked.publish(1, id="a")
    with handle:
        (failure,) = tracked.wait("a", PATIENCE).failures
    assert (runs, failure.reason.startswith("Conflict: "), '"paid"' in failure.reason) == (
        [1] * expected,
        True,
        True,
    )


def test_on_conflict_is_checked(queue):
    with pytest.raises(errors.ConfigError, match="on_conflict"):
        queue.worker(on_conflict="ignore")(print)


def test_a_concurrency_limit_holds_back_only_its_tenant(client):
    (queue := client.queue("q")).create(max_concurrency=1, limit_per="tenant")
    for tenant in "aab":
        queue.publish(tenant, headers={"tenant": tenant})
    with queue.consumer() as consumer:
        assert [it.position for it in take(consumer, 2)] == [1, 3]
        assert consumer.receive(0.05) is None
        queue.update(max_concurrency=None)
        assert consumer.receive(PATIENCE).position == 2


def test_a_rate_limit_spaces_deliveries(queue):
    queue.subscription("slow").create(rate=1, rate_period=0.1, burst=2)
    queue.publish_many(range(5))
    begun = time.monotonic()
    with queue.consumer(subscription="slow") as consumer:
        assert [it.value for it in take(consumer, 5)] == list(range(5))
    assert time.monotonic() - begun > 0.25
