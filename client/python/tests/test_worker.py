import asyncio
import ctypes
import threading
from dataclasses import dataclass

import pytest
from support import PATIENCE, until

from quorate import Job, Park, Retry, Snooze, _dispatcher, errors


@dataclass
class Order:
    id: int


@pytest.mark.parametrize("style", ["plain", "async", "wrapped"])
@pytest.mark.parametrize("raises", [False, True])
def test_what_a_handler_returns_settles_its_message(queue, caplog, style, raises):
    outcomes = [
        Snooze(0.001),
        Retry(),
        OSError("\ud800"),
        asyncio.CancelledError(),
        SystemExit(2),
        Retry(-1),
        Park("no"),
        None,
    ]
    attempts = []

    def plain(job):
        attempts.append(job.attempt)
        outcome = outcomes.pop(0)
        if outcome and (raises or not isinstance(outcome, Retry | Park | Snooze)):
            raise outcome
        return outcome

    async def coroutine(job):
        return plain(job)

    with queue.worker()({"plain": plain, "async": coroutine, "wrapped": lambda job: coroutine(job)}[style]):
        queue.publish(1)
        until(lambda: queue.stats().parked == 1)
        queue.publish(2)
        until(lambda: queue.stats().acknowledged == 1)
    assert attempts == [1, 1, 2, 3, 4, 5, 6, 1]
    assert all(text in caplog.text for text in ("OSError", "SystemExit", "after must be"))


@pytest.mark.parametrize("hint", [Job[Order], "Job[Order]"])
def test_the_annotation_gives_the_type_and_a_misfit_is_parked(queue, hint):
    seen = []

    @queue.worker(concurrency=1)
    def handle(job: hint):
        seen.append(job.value)
        handle.stop()
        seen.append(job.cancelled)

    queue.publish_many([{"id": "x"}, {"id": 7}])
    handle.run()
    assert (seen, queue.stats().parked, handle.running) == ([Order(7), False], 1, False)


def test_concurrency_is_reached_and_not_exceeded(queue):
    started, go = [], threading.Event()

    @queue.worker(concurrency=3, prefetch=3)
    def handle(job):
        started.append(job.value)
        go.wait(PATIENCE)

    queue.publish_many(range(9))
    with handle:
        until(lambda: len(started) >= 3 and queue.stats().leased == 6)
        assert sorted(started) == [0, 1, 2]
        go.set()
        until(lambda: queue.stats().acknowledged == 9)
    until(lambda: not any(thread.name.startswith("quorate") for thread in threading.enumerate()))


@pytest.mark.parametrize("commits_itself", [False, True])
def test_a_conflict_runs_the_handler_again_without_an_attempt(client, queue, commits_itself):
    attempts = []

    @queue.worker()
    def handle(job):
        attempts.append(job.attempt)
        transaction = job.transaction().require_unchanged("k", client.kv.get("k")).put("done", len(attempts))
        if len(attempts) == 1:
            client.kv.put("k", "changed")
        if not commits_itself:
            return transaction
        transaction.commit()

    queue.publish(1)
    with handle:
        assert client.kv.wait("done", timeout=PATIENCE).json() == 2
    assert (attempts, queue.stats().acknowledged) == ([1, 1], 1)


def test_the_lease_is_kept_while_a_handler_holds_the_interpreter_lock(client):
    queue = client.queue("q")
    queue.create(lease=3)
    queue.publish(1)

    @queue.worker()
    def handle(job):
        ctypes.PyDLL(None).sleep(5)  # PyDLL does not release the lock
        handle.stop()

    handle.run()
    assert (queue.stats().acknowledged, queue.stats().failed) == (1, 0)


def test_a_lost_lease_cancels_the_job(client, queue):
    seen = []

    @queue.worker()
    def handle(job):
        queue.subscription().seek("latest")
        seen.append(job.wait_cancelled(PATIENCE))
        return job.transaction().put("k", 1)

    queue.publish(1)
    with handle:
        assert until(lambda: seen) == [True]
    assert client.kv.get("k") is None


def test_stuck_handlers_are_replaced_up_to_a_bound(queue, monkeypatch):
    monkeypatch.setattr(_dispatcher, "STUCK_MAX", 1)
    go = threading.Event()
    queue.publish(1)
    with pytest.raises(errors.LimitReachedError, match="cancelled handlers"):
        queue.worker(concurrency=1, timeout=0.05)(lambda job: go.wait()).run()
    go.set()
    assert queue.stats().failed >= 3


def test_a_failed_worker_stops_the_others_and_can_be_restarted(client, queue):
    good, bad = queue.worker()(print), client.queue("missing").worker()(lambda job: job.reply(2))
    with pytest.raises(errors.UnknownQueueError):
        client.run(good, bad)
    assert not good.running
    client.queue("missing").create()
    with bad:
        assert client.queue("missing").request(1) == 2


def test_a_bad_worker_fails_at_once(queue):
    with pytest.raises(errors.ConfigError, match="one argument"):
        queue.worker()(lambda: None)
    with pytest.raises(errors.ConfigError, match="concurrency"):
        queue.worker(concurrency=0)(print).start()
