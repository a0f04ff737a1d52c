"""Mistakes in a workflow's code park its run, and correct code that resembles them does not."""

import asyncio
import logging
import sys
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from functools import partial
from unittest.mock import MagicMock

import pytest
from support import PATIENCE, until
from test_workflows import outcome, same

from quorate import EventTimeout, Fail, StepFailed, aio, errors
from quorate._workflow.guards import warn_once


def greet(name="nobody"):
    return name


@pytest.fixture(autouse=True)
def _forget_warnings():
    warn_once.cache_clear()


def assert_parks(flow, problem):
    flow.create(max_attempts=1)
    with flow.worker(), pytest.raises(errors.RunParkedError, match=problem):
        flow.result(flow.start(key="k"), timeout=PATIENCE)


async def foreign_await(run):
    await asyncio.sleep(0)


async def forgotten_step(run):
    run.step(same, 1)
    await run.sleep(0)


async def forgotten_group(run):
    run.all(run.step(same, number) for number in range(2))


async def forgotten_sleep(run):
    run.sleep(
        60,
    )


async def forgotten_in_helper(run):
    async def helper():
        return run.step(same, 1)

    await helper()


async def group_after_losing(run):
    async def approval():
        await run.event("never")

    group = run.all(approval())
    await run.any(group, run.sleep(0))
    await group


async def called_step(run):
    await run.step(same(1))


async def unnamed_lambda(run):
    await run.step(lambda: 1)


async def run_in_step(run):
    await run.step(lambda: run.now(), name="inner")


async def own_key(run):
    await run.child("w", key=run.key)


async def unstorable_result(run):
    return object()


async def missing_queue(run):
    await run.step("typo", 1)


async def kept_step(run):
    _charge, mail = run.step(same, 1, name="charge"), run.step(same, 2)
    await mail


async def kept_group(run):
    _both = run.all(run.step(same, 1), run.sleep(0))
    await run.sleep(0)


async def kept_step_at_restart(run, again):
    if not again:
        _step = run.step(same, 1)
        run.restart(True)


async def iterator_argument(run):
    await run.step(list, map(str, range(4)), returns=list)


async def bound_generator(run):
    await run.step(partial(same, value=(number for number in range(4))))


async def wrong_undo(run):
    await run.step(same, 1, undo=lambda: None)


async def ambiguous_option(run):
    await run.step(lambda name: name, name="anna")


async def unawaited_condition(run):
    return "paid" if run.event("approved") else "refused"


async def same_name_in_two_modules(run):
    for module in ("hotel", "car"):
        exec("def book(): pass", functions := {"__name__": module})
        await run.step(functions["book"])


async def bytes_result(run) -> bytes:
    return b"1"


@pytest.mark.parametrize(
    ("code", "problem"),
    [
        (foreign_await, "not one of its operations at test_workflow_mistakes.py"),
        (forgotten_step, "the step 'same' is never awaited"),
        (forgotten_group, "run.all is never awaited"),
        (forgotten_sleep, "a sleep is never awaited"),
        (forgotten_in_helper, "the step 'same' is never awaited"),
        (unawaited_condition, "is used as a condition without being awaited"),
        (same_name_in_two_modules, "steps of different modules are both named 'book'"),
        (group_after_losing, "run.all cannot be awaited again"),
        (called_step, "pass it uncalled"),
        (unnamed_lambda, "a lambda needs a `name`"),
        (run_in_step, "only the workflow's own code"),
        (own_key, "each would wait for the other"),
        (unstorable_result, "the result cannot be encoded"),
        (missing_queue, "typo"),
        (iterator_argument, r"cannot take an iterator \(map\)"),
        (bound_generator, r"cannot take an iterator \(generator\)"),
        (wrong_undo, "the undo must accept the step's arguments"),
        (ambiguous_option, "name is an option of the step.*missing a required argument"),
        (bytes_result, "convert them to text"),
    ],
)
def test_a_mistake_parks_the_run_with_its_cause(client, code, problem):
    assert_parks(client.workflow("w")(code), problem)


async def typo(run):
    await run.step(same, 1)
    raise KeyError("typo")


async def bug_beside_a_wait(run):
    await run.all(run.event("never"), typo(run))


async def bug_before_a_deadline(run):
    await run.any(bug_beside_a_wait(run), run.sleep(1))


async def bug_behind_a_failure(run):
    async def fail():
        raise Fail("no")

    with suppress(Fail):
        await run.all(fail(), typo(run))


async def bug_beside_a_long_cleanup(run):
    async def stubborn():
        try:
            await run.event("never")
        finally:
            await run.event("never")

    await run.all(stubborn(), typo(run))


async def bug_in_a_cleanup(run):
    async def careless():
        try:
            await run.event("never")
        finally:
            raise KeyError("typo")

    await run.any(run.all(careless()), run.sleep(0))


@pytest.mark.parametrize(
    "code",
    [
        bug_beside_a_wait,
        bug_before_a_deadline,
        bug_behind_a_failure,
        bug_beside_a_long_cleanup,
        bug_in_a_cleanup,
    ],
)
def test_all_does_not_hold_back_a_bug(client, code):
    assert_parks(client.workflow("w")(code), "KeyError: 'typo'")


def test_a_bug_in_all_stops_the_other_branches(client):
    @client.workflow("w")
    async def flow(run):
        async def listener():
            await run.event("e")

        with pytest.raises(KeyError):
            await run.all(run.event("e"), listener(), typo(run))
        await run.step(lambda: flow.signal(run.id, "e", 1), name="signal")
        return await run.event("e")

    assert outcome(flow) == 1


@pytest.mark.skipif(sys.version_info < (3, 11), reason="asyncio.timeout is new in Python 3.11")
@pytest.mark.parametrize("operation", [lambda run: run.event("never"), lambda run: run.step(same, 1)])
def test_asyncio_timeout_parks_the_run(client, operation):
    async def limited():
        async with asyncio.timeout(PATIENCE):
            await asyncio.sleep(0)

    @client.workflow("w")
    async def flow(run):
        await run.step(limited)
        with suppress(Exception):
            async with asyncio.timeout(0.5):
                await operation(run)

    assert_parks(flow, "uses asyncio.timeout.*run.any with run.sleep")
    assert "limited#1" in [entry.name for entry in flow.show(next(iter(flow.runs())).id).timeline]


async def step_with_one_attempt(run):
    await run.step(lambda: run.now(), name="inner", attempts=1)


async def asyncio_task(run):
    asyncio.create_task(called_step(run))  # noqa: RUF006


async def behind_a_failure(run):
    async def fail():
        raise Fail("no")

    await run.all(fail(), unnamed_lambda(run))


@pytest.mark.parametrize(
    ("code", "problem"),
    [
        (unnamed_lambda, "a lambda needs a `name`"),
        (own_key, "each would wait for the other"),
        (lambda run: run.sleep("soon"), "must be seconds"),
        (lambda run: run.step("q", object()), "cannot be encoded"),
        (step_with_one_attempt, "only the workflow's own code"),
        (asyncio_task, "starts an asyncio task"),
        (behind_a_failure, "a lambda needs a `name`"),
    ],
)
def test_the_code_cannot_swallow_a_misuse(client, code, problem):
    @client.workflow("w")
    async def flow(run):
        with suppress(Exception):
            await code(run)

    assert_parks(flow, problem)


@pytest.mark.parametrize("call", ["start", "publish"])
def test_only_a_step_can_call_the_client(client, queue, call):
    other = client.workflow("other")
    function = other.start if call == "start" else queue.publish

    @client.workflow("w")
    async def flow(run):
        await run.step(lambda: function(1) and None, name="call")
        with suppress(Exception):
            function(2)

    assert_parks(flow, "calls the client")
    assert "calls the client" in flow.check()[0].problem
    function(3)
    assert (other.counts()["queued"] if call == "start" else queue.stats().length) == 2


async def test_the_guards_leave_the_event_loop_as_it_was(settings):
    def factory(loop, coroutine, **options):
        return asyncio.Task(coroutine, loop=loop, **options)

    asyncio.get_running_loop().set_task_factory(factory)
    async with aio.Client(**settings) as client:

        @client.workflow("w")
        async def flow(run):
            await client.workflow("other").start()

        await flow.create(max_attempts=1)
        async with flow.worker():
            with pytest.raises(errors.RunParkedError, match="calls the client"):
                await flow.result(await flow.start())
    assert asyncio.get_running_loop().get_task_factory() is factory
    assert "call_at" not in vars(asyncio.get_running_loop())


def test_waits_and_the_steps_of_losers_may_stay_unused(client):
    @client.workflow("w")
    async def flow(run):
        async def loser():
            later = run.step(same, 1)
            await run.event("never")
            await later

        _deadline, _either = run.sleep(60), run.any(run.event("a"), run.event("b"))
        await run.any(loser(), over := run.sleep(0))
        await run.any(over, _never_begun := run.step(same, 2))
        return "done"

    assert outcome(flow) == "done"


async def unused_fallback(run):
    for step in [run.step(same, 1), run.step(same, 2)]:
        return await step


async def early_return(run):
    for _step in [run.step(same, 1)]:
        return


async def removed_step(run):
    steps = [run.step(same, 1)]
    steps.pop()


async def step_for_a_loser(run):
    async def later():
        await run.event("never")
        await mail

    mail = run.step(same, 1)
    await run.any(later(), run.sleep(0))


async def unused_deadline(run, names):
    deadline = run.sleep(60)
    for name in names or ():
        await run.any(run.event(name), deadline)


WITH_UNUSED_STEP = [kept_step, kept_group, kept_step_at_restart, unused_fallback, early_return, removed_step]


@pytest.mark.parametrize("code", [*WITH_UNUSED_STEP, step_for_a_loser, unused_deadline])
def test_an_operation_may_stay_unused_and_a_step_warns_once(client, caplog, code):
    flow = client.workflow("w")(code)
    outcome(flow)
    outcome(flow)
    assert caplog.text.count("without awaiting") == (code is not unused_deadline)


def test_an_option_that_is_also_a_parameter_with_a_default_warns(client, caplog):
    @client.workflow("w")
    async def flow(run):
        return await run.step(greet, name="anna")

    assert outcome(flow) == "nobody"
    assert caplog.text.count("name is an option of the step 'anna'") == 1


def test_a_time_out_of_range_is_now_or_never(client):
    @client.workflow("w")
    async def flow(run):
        await run.sleep_until(datetime.min.replace(tzinfo=timezone.utc))
        never = run.sleep_until(datetime.max.replace(tzinfo=timezone.utc))
        await run.any(never, run.sleep(0.05))
        return never.done

    assert outcome(flow) is False


def test_a_logging_handler_may_publish_and_start_tasks(client, queue):
    tasks, logger = [], logging.Logger("shop")

    class Handler(logging.Handler):
        def emit(self, record):
            queue.publish("at once")
            tasks.append(asyncio.create_task(asyncio.to_thread(queue.publish, "later")))

    @client.workflow("w")
    async def flow(run):
        logger.warning("a large order")

    logger.addHandler(Handler())
    with flow.worker():
        flow.result(flow.start(), timeout=PATIENCE)
        until(lambda: queue.stats().length == 2)


def test_a_step_that_only_resembles_a_mistake_is_accepted(client):
    @client.workflow("w")
    async def flow(run):
        await run.step(callable, MagicMock(), undo=max)
        return await run.step(greet, "a", name="x"), await run.step(partial(greet, name="b"), name="y")

    assert outcome(flow) == ["a", "b"]


def test_a_deadline_that_has_passed_is_now(client, queue):
    @client.workflow("w")
    async def flow(run):
        await run.sleep(-5)
        with pytest.raises(EventTimeout):
            await run.event("never", timeout=timedelta(seconds=-1))
        with pytest.raises(StepFailed, match="longer than 0 s"):
            await run.step(asyncio.sleep, PATIENCE, timeout=-1, attempts=1)
        with pytest.raises(StepFailed, match="expired"):
            await run.step(queue, 1, timeout=-1)

    outcome(flow)


def test_the_code_can_skip_a_signal_that_does_not_decode(client):
    @client.workflow("w")
    async def flow(run):
        with pytest.raises(errors.DecodeError, match="can catch DecodeError to skip"):
            await run.event("e", int)
        return await run.event("e", int)

    started = flow.start()
    for value in ("yes", 1):
        flow.signal(started, "e", value)
    with flow.worker():
        assert flow.result(started, timeout=PATIENCE) == 1
