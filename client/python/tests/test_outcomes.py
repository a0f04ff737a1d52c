"""What a handler's result, or an exception in a consumer, does to the message."""

import asyncio
import pickle
import sys
from contextlib import contextmanager, suppress
from unittest.mock import Mock

import pytest
from support import until

from quorate import Park, Retry, Snooze, aio, errors
from quorate._failure import describe


@pytest.fixture
def once(client):
    queue = client.queue("once")
    queue.create(max_attempts=1, lease=3600)
    return queue


def reasons(queue):
    return [message.reason for message in queue.subscription().parked()]


def handle_one(queue, worker):
    queue.publish(1)
    with worker:
        until(lambda: (stats := queue.stats()).acknowledged or stats.parked)
    return "acknowledged" if queue.stats().acknowledged else "parked"


@pytest.mark.parametrize("result", [{"sent": True}, False, Mock()])
def test_any_other_result_acknowledges(once, result):
    assert handle_one(once, once.worker()(lambda job: result)) == "acknowledged"


@pytest.mark.parametrize(
    ("result", "reason"),
    [(OSError("down"), "OSError: down"), (Park, "returned Park"), (print, "returned print")],
)
def test_a_returned_error_or_function_fails_the_message(once, result, reason):
    assert handle_one(once, once.worker()(lambda job: result)) == "parked"
    assert reason in reasons(once)[0]


def test_a_returned_coroutine_is_awaited(once):
    async def park():
        return Park()

    async def handle(job):
        return park()

    assert handle_one(once, once.worker()(handle)) == "parked"


def test_a_generator_is_no_handler(once):
    with pytest.raises(errors.ConfigError, match="yield"):
        once.worker()(lambda job: (yield))


def test_an_outcome_works_as_an_exception():
    with pytest.raises(Park), contextmanager(lambda: (yield))():
        raise Park("why")
    for outcome in (Park(reason="why"), Retry(after=1), Snooze(after=1)):
        assert {pickle.loads(pickle.dumps(outcome))} == {outcome}


@pytest.mark.parametrize(
    ("use", "stored", "expected"),
    [
        (lambda job, steps: None, False, "parked"),
        (lambda job, steps: job.transaction().put("other", 1), False, "parked"),
        (lambda job, steps: steps.abandon(), False, "acknowledged"),
        (lambda job, steps: steps.commit(), True, "acknowledged"),
        (lambda job, steps: steps.commit() and steps, True, "acknowledged"),
        (lambda job, steps: job.transaction() and steps, True, "acknowledged"),
    ],
)
def test_an_unused_transaction_fails_the_message(client, once, use, stored, expected):
    worker = once.worker()(lambda job: use(job, job.transaction().put("k", 1)))
    assert (handle_one(once, worker), bool(client.kv.get("k"))) == (expected, stored)
    assert ["forgotten `return`" in reason for reason in reasons(once)] == [True] * (expected == "parked")


@pytest.mark.parametrize("in_a_task", [False, True])
def test_exit_in_an_async_handler_fails_the_message(once, in_a_task):
    async def leave(job):
        sys.exit(2)

    async def gather(job):
        await asyncio.gather(leave(job))

    assert handle_one(once, once.worker()(gather if in_a_task else leave)) == "parked"
    assert reasons(once) == ["SystemExit: 2"]


async def test_exit_in_a_handler_leaves_the_program_s_loop_running(settings, once):
    async def leave(job):
        sys.exit(2)

    once.publish(1)
    async with aio.Client(**settings) as client, client.queue("once").worker()(leave):
        await asyncio.to_thread(until, lambda: once.stats().parked)


def test_equal_defects_have_one_reason(client, once):
    once.publish_many(["seven"] * 3)
    with client.queue("once", int).worker()(print):
        until(lambda: once.stats().parked == 3)
    assert set(reasons(once)) == {"DecodeError: the message cannot be decoded: Expected `int`, got `str`"}


def test_a_reason_is_one_line_with_its_causes():
    error, cause = TypeError("fetch\nfailed"), OSError("refused")
    error.__cause__, cause.__context__ = cause, KeyError()
    cause.__context__.__cause__ = error
    assert describe(error) == "TypeError: fetch failed; caused by OSError: refused; caused by KeyError"


@pytest.mark.parametrize(
    ("error", "parked"),
    [(OSError("x" * 5000), 1), (Snooze(0), 0), (KeyboardInterrupt(), 0), (asyncio.CancelledError(), 0)],
)
@pytest.mark.parametrize("in_a_batch", [False, True])
def test_an_exception_in_a_consumer_fails_the_message_in_hand(once, error, parked, in_a_batch):
    once.publish_many(range(3))
    with suppress(type(error)), once.consumer() as consumer:
        until(lambda: once.stats().leased == 3)
        for _ in next(consumer.batches()) if in_a_batch else consumer:
            raise error
    assert (once.stats().failed, once.stats().parked, once.stats().length) == (parked, parked, 3)


def test_a_settled_message_is_not_blamed(once):
    once.publish(1)
    with suppress(OSError), once.consumer() as consumer:
        next(consumer).release()
        raise OSError
    assert once.stats().failed == 0
