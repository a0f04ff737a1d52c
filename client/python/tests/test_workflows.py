"""The operations of workflow code. Workers replay after every record, unless a test says otherwise."""

import asyncio
import threading
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

import pytest
from support import PATIENCE, until

import quorate
from quorate import Cancelled, EventTimeout, Fail, StepFailed, aio, current_step, errors

FAST = {"backoff": (0.001, 0.001)}


@dataclass
class Order:
    id: str
    skus: list[str]


def serving(workflow, **options):
    return workflow.worker(replay_always=True, **options)


def outcome(workflow, value=None):
    with serving(workflow):
        return workflow.result(workflow.start(value), timeout=PATIENCE)


def await_event(workflow, run, event):
    until(lambda: f"event {event}" in (workflow.show(run).waiting_for or ""))


def same(value):
    return value


def test_steps_run_once_and_values_keep_their_types(client):
    calls = []

    def pack(order: Order) -> Order:
        calls.append(current_step().name)
        return Order(order.id, sorted(order.skus))

    async def count(order):
        await asyncio.sleep(0)
        return len(order.skus)

    @client.workflow("w")
    async def flow(run, order: Order) -> tuple[Order, int]:
        packed = await run.step(pack, order)
        return await run.step(pack, packed), await run.step(count, packed)

    assert outcome(flow, Order("o", ["b", "a"])) == (Order("o", ["a", "b"]), 2)
    assert calls == ["pack#1", "pack#2"]


async def test_the_asyncio_client_serves_and_checks_a_workflow(settings):
    async with aio.Client(**settings) as client:

        @client.workflow("w")
        async def flow(run, number: int):
            return await run.step(same, number) + await run.event("more", int)

        async with serving(flow):
            started = await flow.start(1, key="k")
            assert await flow.check() == []
            await flow.signal(started, "more", 2)
            assert await flow.result(started) == 3
        assert [run.id async for run in flow.runs("completed")] == [started.id]


def test_an_id_starts_once_even_after_its_run_has_ended(client):
    @client.workflow("w")
    async def flow(run, value):
        return value

    assert not flow.start("first", id="a").duplicate
    assert flow.start("second", id="a").duplicate
    with flow.worker():
        assert flow.result("a") == "first"
        assert flow.start("third", id="a").duplicate
    assert flow.counts()["completed"] == 1


def test_runs_of_a_key_keep_their_order_while_one_waits(client):
    began = []

    @client.workflow("w")
    async def flow(run):
        await run.step(began.append, run.id)
        await run.event("go")

    for id, key in [("a1", "a"), ("a2", "a"), ("b1", "b")]:
        flow.start(id=id, key=key)
    flow.signal("a2", "go")
    with flow.worker():
        await_event(flow, "a1", "go")
        await_event(flow, "b1", "go")
        assert (sorted(began), flow.show("a2").behind) == (["a1", "b1"], "a1")
        flow.signal("a1", "go")
        flow.result("a2", timeout=PATIENCE)


def test_a_failure_undoes_the_successful_steps_in_reverse_order(client):
    undone, bank = [], client.queue("bank", str)
    bank.create()

    @bank.worker()
    def pay(job):
        if job.value == "declined":
            raise Fail("the card was declined")

    @client.workflow("w")
    async def flow(run):
        items = ["first"]
        await run.step(same, items, undo=undone.append)
        items.append("too late")
        await run.step(bank, "paid", undo=undone.append)
        await run.step(bank, "declined", undo=undone.append)

    with pay, pytest.raises(errors.RunFailedError, match="bank#2 failed: the card was declined"):
        outcome(flow)
    assert undone == ["paid", ["first"]]


def test_a_step_that_changes_its_argument_does_not_change_the_run(client):
    @client.workflow("w")
    async def flow(run, items):
        await run.step(list.clear, items)
        return items

    with flow.worker():
        assert flow.result(flow.start([1])) == [1]


def test_attempts_share_an_id_and_only_the_successful_one_commits(client, queue):
    ids = []

    def book():
        step = current_step()
        ids.append(step.id)
        step.transaction.put("attempt", step.attempt).publish(queue, step.attempt)
        if step.attempt < 3:
            raise OSError("not yet")

    @client.workflow("w")
    async def flow(run):
        await run.step(book, **FAST)

    outcome(flow)
    assert (len(ids), len(set(ids))) == (3, 1)
    assert (client.kv.get("attempt").json(), queue.stats().length) == (3, 1)


def test_a_step_runs_again_after_a_conflict(client):
    def increment():
        step = current_step()
        seen = step.client.kv.get("n")
        step.transaction.require_unchanged("n", seen).put("n", (seen.json() if seen else 0) + 1)

    @client.workflow("w")
    async def flow(run):
        await run.all(run.step(increment, attempts=1) for _ in range(5))

    outcome(flow)
    assert client.kv.get("n").json() == 5


def test_exhausted_attempts_raise_and_the_default_limit_parks(client):
    works = threading.Event()

    def flaky():
        if not works.is_set():
            raise OSError("down")

    @client.workflow("w")
    async def flow(run):
        with pytest.raises(StepFailed, match="flaky#1 failed: OSError: down"):
            await run.step(flaky, attempts=2)
        await run.step(flaky)

    flow.create(max_attempts=3, **FAST)
    with serving(flow):
        with pytest.raises(errors.RunParkedError, match="flaky#2 failed 3 times"):
            flow.result(started := flow.start())
        works.set()
        flow.resume(started)
        flow.result(started, timeout=PATIENCE)


@pytest.mark.parametrize("is_async", [False, True])
def test_a_step_that_takes_too_long_is_cancelled(client, is_async):
    ended = threading.Event()

    def plain():
        if current_step().wait_cancelled():
            ended.set()

    async def coroutine():
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    @client.workflow("w")
    async def flow(run):
        await run.step(coroutine if is_async else plain, timeout=0.2, attempts=1)

    with pytest.raises(errors.RunFailedError, match=r"longer than 0\.2 s"):
        outcome(flow)
    assert ended.wait(PATIENCE)


def test_parallel_steps_replay_in_the_order_in_which_they_ended(client):
    second_is_recorded = threading.Event()

    def slow():
        assert second_is_recorded.wait(PATIENCE)

    @client.workflow("w")
    async def flow(run):
        order = []

        async def branch(name, function):
            await run.step(function, name=name)
            order.append(name)
            second_is_recorded.set()
            await run.step(same, name)

        await run.all(branch("first", slow), branch("second", lambda: None))
        await run.sleep(0.2)
        return order

    assert outcome(flow) == ["second", "first"]


def test_all_raises_only_after_every_branch_has_ended(client):
    undone = []

    def fail():
        raise Fail("no")

    @client.workflow("w")
    async def flow(run):
        async def late():
            await run.sleep(0.2)
            await run.step(same, "late", undo=undone.append)

        await run.all(run.step(fail), late())

    with pytest.raises(errors.RunFailedError, match="fail#1 failed: no"):
        outcome(flow)
    assert undone == ["late"]


def test_a_wait_that_loses_takes_no_signal_and_can_be_awaited_again(client):
    cleaned = []

    @client.workflow("w")
    async def flow(run):
        async def loser():
            try:
                await run.event("answer")
            finally:
                await run.step(cleaned.append, True)

        paused = run.event("answer")
        await run.any(loser(), paused, run.sleep(0))
        assert not paused.done
        await run.event("go")
        return [await run.event("answer"), await paused]

    with serving(flow):
        await_event(flow, started := flow.start(), "go")
        for event, value in [("answer", 1), ("answer", 2), ("go", None)]:
            flow.signal(started, event, value)
        assert flow.result(started, timeout=PATIENCE) == [1, 2]
    assert cleaned == [True]


def test_early_signals_are_kept_and_unread_ones_are_reported(client, queue):
    @client.workflow("w")
    async def flow(run):
        return await run.event("e", Order)

    flow.create(unread=queue.name)
    started = flow.start()
    assert flow.signal(started, "e", Order("a", []), signal_id="1")
    assert not flow.signal(started, "e", Order("repeat", []), signal_id="1")
    client.transaction().signal_run(flow, started.id, "e", "surplus").commit()
    with serving(flow):
        assert flow.result(started)["id"] == "a"
    assert flow.show(started).unread == 1
    with queue.consumer() as consumer:
        assert consumer.receive(PATIENCE).value == "surplus"
    with pytest.raises(errors.RunFinishedError):
        flow.signal(started, "e")
    with pytest.raises(errors.UnknownRunError):
        flow.signal("typo", "e")


def test_time_is_skipped_and_replayable(quorate_own_cluster):
    with quorate_own_cluster.client() as client:

        @client.workflow("w")
        async def flow(run) -> timedelta:
            began, drawn = run.now(), (run.random(), str(run.uuid()))
            await run.step(same, drawn)
            await run.sleep(timedelta(days=30))
            with pytest.raises(EventTimeout):
                await run.event("never", timeout=timedelta(days=1))
            await run.step(same, drawn)
            return run.now() - began

        with quorate_own_cluster.skipping_time():
            assert timedelta(days=31) <= outcome(flow) < timedelta(days=31, minutes=5)


def test_cancelling_reaches_children_and_undoes_both(client):
    undone = []

    @client.workflow("child")
    async def child(run):
        await run.step(same, "child", undo=undone.append)
        await run.event("never")

    @client.workflow("parent")
    async def parent(run):
        await run.step(same, "parent", undo=undone.append)
        with pytest.raises(Cancelled):
            await run.child(child, id="c")
        await run.step(undone.append, "a step after the cancellation")

    child.create()
    with serving(parent), serving(child):
        started = parent.start()
        until(lambda: child.counts()["waiting"] and "never" in (child.show("c").waiting_for or ""))
        assert parent.cancel(started)
        with pytest.raises(errors.RunCancelledError):
            parent.result(started, timeout=PATIENCE)
    assert undone == ["child", "parent"]


def test_a_thousand_children_complete(client):
    @client.workflow("child")
    async def child(run, number: int) -> int:
        return number

    @client.workflow("parent")
    async def parent(run):
        return await run.all(run.child(child, number) for number in range(1000))

    child.create()
    with parent.worker(), child.worker():
        assert parent.result(parent.start()) == list(range(1000))


def test_a_restart_keeps_the_unread_signals(client):
    @client.workflow("w")
    async def flow(run, total: int):
        if (more := await run.event("add")) is not None:
            run.restart(total + more)
        return total

    started = flow.start(0)
    for value in [*range(20), None]:
        flow.signal(started, "add", value)
    with serving(flow):
        assert flow.result(started, timeout=PATIENCE) == sum(range(20))


def test_finally_blocks_record_nothing_when_a_run_suspends(client):
    calls = []

    @client.workflow("w")
    async def flow(run):
        try:
            await run.event("go")
        finally:
            await run.step(calls.append, run.id)

    with serving(flow):
        for id in "ab":
            await_event(flow, flow.start(id=id), "go")
        flow.signal("b", "go")
        flow.result("b")
    assert calls == ["b"]


def test_changed_code_parks_a_run_until_it_is_patched(client):
    calls = []

    def version(checks_fraud):
        @client.workflow("checkout")
        async def flow(run):
            if checks_fraud(run):
                await run.step(calls.append, run.id, name="fraud")
            await run.step(same, 1, name="bank")
            await run.event("go")

        return flow

    old, broken, patched = map(version, [lambda _: False, lambda _: True, lambda run: run.patched("fraud")])
    problem = 'the journal has "bank#1", but the code waits for "fraud#1"'
    old.create(max_attempts=2, **FAST)
    with old.worker():
        await_event(old, old.start(id="old"), "go")
    (mismatch,) = broken.check()
    assert (mismatch.id, problem in mismatch.problem, patched.check()) == ("old", True, [])
    old.signal("old", "go")
    with broken.worker(), pytest.raises(errors.RunParkedError, match=problem):
        broken.result("old")
    with serving(patched):
        patched.resume("old")
        patched.signal(patched.start(id="new"), "go")
        patched.result("old", timeout=PATIENCE)
        patched.result("new", timeout=PATIENCE)
    assert calls == ["new"]


def test_a_patch_is_deprecated_before_it_is_removed(client):
    def version(ask):
        @client.workflow("w")
        async def flow(run):
            if ask(run):
                await run.step(same, 1, name="fraud")
            await run.event("go")

        return flow

    patched = version(lambda run: run.patched("fraud"))
    with patched.worker():
        await_event(patched, patched.start(id="patched"), "go")
    deprecated = version(lambda run: run.deprecate_patch("fraud"))
    with deprecated.worker():
        await_event(deprecated, deprecated.start(id="later"), "go")
    assert deprecated.check() == []
    assert [mismatch.id for mismatch in version(lambda _: True).check()] == ["patched"]


def test_a_repeated_step_with_another_argument_is_a_mismatch(client):
    def version(items):
        @client.workflow("w")
        async def flow(run):
            for item in items:
                await run.step(partial(same, item))
            await run.event("go")

        return flow

    old = version([{"a", "b", "c"}, 2])
    with old.worker():
        await_event(old, old.start(), "go")
    assert version([{"c", "b", "a"}, 2]).check() == []
    assert "another argument" in version([2, {"a", "b", "c"}]).check()[0].problem


def test_a_full_journal_parks_until_its_limit_is_raised(client):
    @client.workflow("w")
    async def flow(run):
        return [await run.step(same, number) for number in range(150)]

    flow.create(journal_entries=100)
    with flow.worker():
        with pytest.raises(errors.RunParkedError, match="limit of 100 entries"):
            flow.result(started := flow.start())
        with pytest.raises(errors.JournalFullError):
            flow.signal(started, "e")
        client.queue("w").update(journal_entries=1000)
        flow.resume(started)
        assert flow.result(started, timeout=PATIENCE) == list(range(150))


def test_fail_parks_a_message_that_is_not_a_step(queue):
    @queue.worker()
    def handle(job):
        raise Fail("never")

    queue.publish(1)
    with handle:
        until(lambda: queue.stats().parked)
    assert [message.reason for message in queue.subscription().parked()] == ["never"]


def test_misuse_of_a_handle_is_refused(client, queue):
    handle = client.workflow("w")
    for mistake in [handle.worker, handle.check, partial(handle, same), quorate.current_step]:
        with pytest.raises(errors.ConfigError):
            mistake()
    with pytest.raises(errors.InvalidError, match="workflow"):
        client.workflow(queue.name).start()
    with pytest.raises(errors.TimeoutError):
        handle.result(handle.start(), timeout=0.01)
