"""What a step gets, how its attempts end, and what its undo gets."""

import asyncio
import re
import threading
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import date, timedelta, timezone
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from types import SimpleNamespace
from uuid import UUID, uuid4

import pydantic
import pytest
from support import PATIENCE, until
from test_workflow_mistakes import assert_parks
from test_workflows import FAST, await_event, outcome, same, serving

from quorate import Fail, StepFailed, current_step, errors

UNSTORABLE = pytest.mark.parametrize("result", [object(), "x" * 2**20], ids=["object", "large"])


@UNSTORABLE
def test_a_result_that_cannot_be_stored_parks_the_run_until_it_is_fixed(client, queue, result):
    results = [result]

    def produce():
        current_step().transaction.publish(queue, 1)
        return results[-1]

    @client.workflow("w")
    async def flow(run):
        return await run.step(produce, attempts=1)

    with serving(flow):
        with pytest.raises(errors.RunParkedError, match=r"encoded|bytes"):
            flow.result(started := flow.start(), timeout=PATIENCE)
        results.append("fixed")
        flow.resume(started)
        assert flow.result(started, timeout=PATIENCE) == "fixed"
    assert queue.stats().length == 1


@UNSTORABLE
def test_cancelling_undoes_a_step_whose_result_cannot_be_stored(client, queue, result):
    undone = []

    def produce(value):
        current_step().transaction.publish(queue, value)
        return result

    @client.workflow("w")
    async def flow(run):
        await run.step(produce, "charged", undo=undone.append)

    with serving(flow):
        with pytest.raises(errors.RunParkedError):
            flow.result(started := flow.start(), timeout=PATIENCE)
        flow.cancel(started)
        until(lambda: flow.show(started).state == "cancelled")
    assert undone == ["charged"]
    with queue.consumer() as consumer:
        assert (consumer.receive(PATIENCE).value, queue.stats().length) == ("charged", 1)


@UNSTORABLE
def test_a_handler_whose_result_cannot_be_stored_parks_its_message(client, queue, result):
    results = [result]

    @client.workflow("w")
    async def flow(run):
        return await run.step(queue, 1)

    with queue.worker()(lambda job: results[-1]), serving(flow):
        started = flow.start()
        until(lambda: queue.stats().parked or flow.show(started).state == "failed")
        (parked,) = queue.subscription().parked()
        assert parked.reason.startswith("EncodeError")
        results.append("fixed")
        queue.subscription().redrive()
        assert flow.result(started, timeout=PATIENCE) == "fixed"


def test_discarding_an_undecodable_message_fails_its_step(client, queue):
    @client.workflow("w")
    async def flow(run):
        await run.step(queue, "not a number")

    worker = client.queue(queue.name, int).worker(on_undecodable="discard")(lambda job: None)
    with worker, pytest.raises(errors.RunFailedError, match="cannot be decoded"):
        outcome(flow)


def test_a_step_that_returns_after_its_timeout_succeeds_and_is_undone(client):
    calls = []

    def charge(value):
        time.sleep(0.3)
        calls.append("charge")

    @client.workflow("w")
    async def flow(run):
        await run.step(charge, "refund", timeout=0.01, attempts=1, undo=calls.append)
        raise Fail("later")

    with pytest.raises(errors.RunFailedError, match="later"):
        outcome(flow)
    assert calls == ["charge", "refund"]


def test_a_fail_after_the_timeout_is_not_retried(client):
    def charge():
        current_step().wait_cancelled()
        raise Fail("declined")

    @client.workflow("w")
    async def flow(run):
        await run.step(charge, timeout=0.01, attempts=2, **FAST)

    with pytest.raises(errors.RunFailedError, match="declined"):
        outcome(flow)


@pytest.mark.parametrize("kind", ["polls", "waits", "raises", "coroutine"])
def test_an_attempt_that_times_out_ends_before_the_next_begins(client, kind):
    calls = []

    def plain():
        calls.append("begin")
        if kind == "polls":
            until(lambda: current_step().cancelled)
        elif kind == "waits":
            current_step().wait_cancelled()
        time.sleep(0.5)
        calls.append("end")
        if kind == "raises":
            raise OSError

    async def coroutine():
        calls.append("begin")
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.5)
            calls.append("end")

    @client.workflow("w")
    async def flow(run):
        await run.step(coroutine if kind == "coroutine" else plain, timeout=0.2, attempts=2, **FAST)

    with pytest.raises(errors.RunFailedError, match=r"longer than 0\.2 s"):
        outcome(flow)
    assert calls == ["begin", "end"] * 2


@dataclass
class Store:
    rows: list[int] = field(default_factory=list)


@dataclass(eq=False)
class StoreWithIdentity:
    rows: list[int] = field(default_factory=list)


class LockedStore(Store):
    def __init__(self):
        self.rows, self.lock = [], threading.Lock()


class PrivateStore(pydantic.BaseModel):
    _rows: list[int] = pydantic.PrivateAttr(default_factory=list)

    @property
    def rows(self):
        return self._rows


class ExcludedStore(pydantic.BaseModel):
    rows: list[int] = []
    lock: object = pydantic.Field(default_factory=threading.Lock, exclude=True)


class NestedStore(pydantic.BaseModel):
    inner: list[ExcludedStore] = pydantic.Field(default_factory=lambda: [ExcludedStore()])
    rows: list[int] = []


@pytest.mark.parametrize(
    "kind", [Store, StoreWithIdentity, LockedStore, PrivateStore, ExcludedStore, NestedStore]
)
def test_a_write_to_an_argument_is_kept_or_reported(client, caplog, kind):
    store = kind()

    def put(store, row):
        store.rows.append(row)

    @client.workflow("w")
    async def flow(run):
        for row in range(3):
            await run.step(put, store, row)

    outcome(flow)
    warnings = caplog.text.count("put changed its copy of a Store")
    assert (store.rows, warnings) == (([], 1) if kind in (Store, StoreWithIdentity) else ([0, 1, 2], 0))


@pytest.mark.parametrize("kind", [Store, StoreWithIdentity])
def test_a_store_that_a_partial_binds_is_neither_copied_nor_compared(client, kind):
    store = kind()

    def put(store, row):
        store.rows.append(row)

    @client.workflow("w")
    async def flow(run):
        for row in range(3):
            await run.step(partial(put, store), row)
            await run.step(partial(put, store=store, row=row))

    outcome(flow)
    assert store.rows == [0, 0, 1, 1, 2, 2]


def test_a_field_that_has_taken_its_default_is_compared(client):
    def version(default):
        @dataclass
        class Price:
            cents: int = default

        @client.workflow("w")
        async def flow(run, prices: list[Price]):
            await run.step(len, prices, undo=len)
            await run.event("go")

        return flow

    old = version(100)
    with old.worker():
        await_event(old, client.workflow("w").start([{}]), "go")
    assert old.check() == []
    assert "another argument" in version(999).check()[0].problem


class Page(pydantic.BaseModel):
    number: int
    url: pydantic.HttpUrl = pydantic.HttpUrl("http://localhost/")
    secret: pydantic.SecretStr = pydantic.SecretStr("s3cret")

    @pydantic.computed_field
    def age(self) -> float:
        return time.time()


class Upload(pydantic.BaseModel):
    lines: Iterable[str]


ARGUMENTS = {
    "path": lambda number: Path(f"/files/{number}"),
    "address": ip_address,
    "url": lambda number: pydantic.HttpUrl(f"http://localhost/{number}"),
    "model": lambda number: Page(number=number),
    "beside a stream": lambda number: (Upload(lines=iter("ab")), number),
    "subclass": lambda number: type("Sku", (str,), {})(number),
    "date subclass": lambda number: type("Day", (date,), {})(2027, 1, number),
    "large": lambda number: 10**40 + number,
    "beside a service": lambda number: {"db": object(), "id": number, "cache": [uuid4()]},
    "zone and pattern": lambda number: [[timezone.utc, re.compile("a"), number]],
    "tuple key": lambda number: {(0, number): 1},
}


def test_replays_compare_data_that_json_lacks(client):
    numbers = [1]

    @client.workflow("w")
    async def flow(run, kind: str):
        await run.step(bool, ARGUMENTS[kind](numbers[-1]), undo=bool)
        await run.event("go")

    with flow.worker():
        for kind in ARGUMENTS:
            await_event(flow, flow.start(kind, id=kind), "go")
    assert flow.check() == []
    assert "s3cret" not in repr(flow.show("model"))
    numbers.append(2)
    assert {it.id for it in flow.check()} == set(ARGUMENTS)


SERVICE = object()


def cyclic(name):
    item = SimpleNamespace(name=name)
    item.siblings = [item]
    return item


@pytest.mark.parametrize(
    "make", [lambda name: SimpleNamespace(name=name), lambda name: (SERVICE, [name]), cyclic]
)
def test_repeats_must_not_differ_only_in_what_replays_cannot_compare(client, make):
    @client.workflow("w")
    async def flow(run):
        for name in "ab":
            with suppress(BaseException):
                await run.step(bool, make(name))

    assert_parks(flow, "replays cannot compare")


def test_repeats_may_share_a_service_or_differ_in_data_too(client):
    @client.workflow("w")
    async def flow(run):
        for name in "ab":
            await run.step(bool, {"db": SERVICE})
            await run.step(lambda *_: 1, SimpleNamespace(name=name), name, name="deploy")
        return "done"

    assert outcome(flow) == "done"


def test_a_copy_does_not_convert_an_argument_again(client):
    class Cents(int):
        def __new__(cls, euros):
            return super().__new__(cls, 100 * euros)

    @client.workflow("w")
    async def flow(run):
        return await run.step(lambda prices: int(prices[0]), [Cents(5)], name="charge")

    assert outcome(flow) == 500


def test_a_value_with_a_random_default_is_refused(client):
    @dataclass
    class Payment:
        reference: UUID = field(default_factory=uuid4)

    @client.workflow("w")
    async def flow(run, payment: Payment):
        with suppress(Exception):
            await run.event("go", Payment)

    whole = flow.start(Payment())
    client.workflow("w").start({}, id="partial")
    with flow.worker():
        await_event(flow, whole, "go")
        until(lambda: "would differ in each replay" in (flow.show("partial").error or ""))
        flow.signal(whole, "go", {})
        until(lambda: "would differ in each replay" in (flow.show(whole).error or ""))


class Unresolved(pydantic.BaseModel):
    amount: "Missing | None" = None  # noqa: F821


@dataclass
class Buggy:
    def __post_init__(self):
        self.missing.strip()


@pytest.mark.parametrize("kind", [Unresolved, Buggy])
def test_a_bug_in_a_type_does_not_skip_a_signal(client, kind):
    @client.workflow("w")
    async def flow(run):
        await run.step(lambda: flow.signal(run.id, "go", {}), name="signal")
        with suppress(errors.DecodeError):
            await run.event("go", kind)

    assert_parks(flow, "its type has raised")


def collector(client, kind):
    @client.workflow("w")
    async def flow(run):
        values = []
        while len(values) < 2:
            with suppress(errors.DecodeError):
                values.append(await run.event("e", kind))
        return values

    return flow


def receive_first(flow, value):
    flow.create(max_attempts=1)
    flow.signal(flow.start(id="r"), "e", value)
    with flow.worker():
        until(lambda: flow.show("r").waiting_for == "event e")


def test_a_type_that_refuses_an_accepted_signal_parks_the_run(client):
    receive_first(old := collector(client, int), 1)
    new = collector(client, str)
    assert "no longer accepts" in str(new.check())
    new.signal("r", "e", 2)
    with new.worker():
        until(lambda: new.show("r").state == "parked")
    old.resume("r")
    with old.worker():
        assert old.result("r", timeout=PATIENCE) == [1, 2]


def test_a_signal_is_recorded_as_read_before_a_step_acts_on_it(client):
    @client.workflow("w")
    async def flow(run):
        await run.event("e")
        return await run.step(lambda: [it.unread for it in flow.show("r").timeline], name="look")

    flow.signal(flow.start(id="r"), "e", 1)
    with flow.worker():
        assert not any(flow.result("r", timeout=PATIENCE))


def test_a_skipped_signal_is_logged_and_stays_skipped(client, caplog):
    receive_first(collector(client, str), 1)
    until(lambda: "cannot be decoded" in caplog.text)
    new = collector(client, int)
    for value in (2, 3):
        new.signal("r", "e", value)
    with new.worker():
        assert new.result("r", timeout=PATIENCE) == [2, 3]


def test_a_skipped_signal_raises_the_same_error_in_a_replay(client):
    @client.workflow("w")
    async def flow(run):
        for _ in range(2):
            await run.step(lambda: flow.signal(run.id, "e", "text"), name="signal")
            try:
                await run.event("e", int)
            except errors.DecodeError as error:
                await run.step(len, f"{error} {error.__cause__!r}")

    flow.create(max_attempts=1)
    with flow.worker(replay_always=True):
        flow.result(flow.start(), timeout=PATIENCE)


def test_a_signal_that_has_parked_a_cancelled_run_stays_unread(client):
    @client.workflow("w")
    async def flow(run):
        await run.event("e", int)

    (unread := client.queue("unread")).create()
    flow.create(max_attempts=1, unread="unread")
    flow.signal(flow.start(id="r"), "e", "text")
    with flow.worker():
        until(lambda: flow.show("r").state == "parked")
        flow.cancel("r")
        until(lambda: unread.stats().length == 1)


@pytest.mark.parametrize("is_overtaken", [False, True])
def test_a_signal_before_a_cancel_reaches_its_step_or_stays_unread(client, is_overtaken):
    booked, canceller = [], ThreadPoolExecutor()

    @client.workflow("w")
    async def flow(run):
        value = await run.event("e")
        if is_overtaken:  # between the code's turn and its record
            canceller.submit(flow.cancel, "r").result()
        await run.all(run.step(booked.append, value), run.step(bank, value))

    (bank := client.queue("bank")).create()
    (unread := client.queue("unread")).create()
    flow.create(unread="unread")
    flow.start(id="r")
    with flow.worker():
        until(lambda: flow.show("r").waiting_for == "event e")
    flow.signal("r", "e", 1)
    if not is_overtaken:
        flow.cancel("r")
    with canceller, flow.worker(), bank.worker()(lambda job: booked.append(job.value)):
        until(lambda: flow.show("r").state == "cancelled")
    assert (booked, unread.stats().length) == (([1, 1], 0) if is_overtaken else ([], 1))


def test_a_signal_whose_step_is_undone_after_an_interruption_is_not_unread(client):
    attempts, refunded = [], []

    async def hang_once():
        attempts.append(1)
        await asyncio.sleep(PATIENCE if len(attempts) == 1 else 0)

    @client.workflow("w")
    async def flow(run):
        async def pay():
            await run.step(abs, await run.event("e"), undo=refunded.append)

        await run.all(pay(), run.step(hang_once))

    (unread := client.queue("unread")).create()
    flow.create(unread="unread")
    flow.start(id="r")
    with flow.worker(grace=0):
        until(lambda: attempts and "waiting" in [it.kind for it in flow.show("r").timeline])
    flow.signal("r", "e", 1)
    flow.cancel("r")
    with flow.worker():
        until(lambda: flow.show("r").state == "cancelled")
    assert (refunded, unread.stats().length) == ([1], 0)


@pytest.mark.parametrize(
    ("mistake", "problem"),
    [
        (lambda run: run.child("child", returns=int), "cannot be decoded"),
        (lambda run: run.step(str, 1, atempts=1), "unknown option"),
        (lambda run: run.step("no queue", object()), "cannot be encoded"),
        (lambda run: run.event(""), "name"),
    ],
)
def test_a_bare_except_does_not_hide_a_mistake(client, mistake, problem):
    @client.workflow("w")
    async def flow(run):
        with suppress(BaseException):
            await mistake(run)

    @client.workflow("child")
    async def child(run):
        return "text"

    child.create()
    with child.worker():
        assert_parks(flow, problem)


def test_an_undo_on_a_queue_inherits_the_options_of_its_step(client):
    seen, bank = [], client.queue("bank")
    bank.create(priorities=True)
    options = {"key": "anna", "headers": {"tenant": "a"}, "subject": "x.y", "priority": 3}

    @bank.worker()
    def pay(job):
        seen.append((job.key, job.headers.get("tenant"), job.subject, job.priority))

    @client.workflow("refund")
    async def refund(run):
        await run.step(seen.append, run.key)

    @client.workflow("w")
    async def flow(run):
        await run.step(bank, 1, id="own", undo=refund, **options)
        await run.step(bank, 2, id="other", undo=bank, **options)
        raise Fail("later")

    refund.create()
    with pay, refund.worker(), pytest.raises(errors.RunFailedError, match="later"):
        outcome(flow)
    assert seen == [(b"anna", b"a", "x.y", priority) for priority in (3, 3, 0)] + [b"anna"]


def test_an_undo_gets_the_bound_keywords_that_it_has_no_default_for(client):
    undone = []

    def charge(order, cents, note):
        pass

    def refund(order, cents, note="own"):
        undone.append((order, cents, note))

    @client.workflow("w")
    async def flow(run):
        bound = partial(charge, cents=500, note="")
        await run.step(bound, "inherits", undo=refund)
        await run.step(bound, "overrides", undo=partial(refund, cents=1))
        raise Fail("later")

    with pytest.raises(errors.RunFailedError, match="later"):
        outcome(flow)
    assert undone == [("overrides", 1, "own"), ("inherits", 500, "own")]


def test_all_raises_a_cancellation_before_an_earlier_failure(client):
    handled = []

    def decline():
        raise Fail("no")

    @client.workflow("w")
    async def flow(run):
        try:
            await run.all(run.step(decline), run.event("never"))
        except StepFailed:
            handled.append(True)

    with flow.worker():
        started = flow.start()
        until(lambda: any(entry.error for entry in flow.show(started).timeline))
        flow.cancel(started)
        with pytest.raises(errors.RunCancelledError):
            flow.result(started, timeout=PATIENCE)
    assert not handled


def test_a_sleep_until_a_time_and_a_cancel_that_passes_except_exception(client):
    undone = []

    @client.workflow("w")
    async def flow(run):
        await run.sleep_until(run.now() - timedelta(days=1))
        await run.step(same, 1, undo=undone.append)
        with suppress(Exception):
            await run.sleep_until(run.now() + timedelta(days=1))

    with flow.worker():
        flow.start(id="a")
        until(lambda: flow.show("a").waiting_for == "sleep")
        flow.cancel("a")
        until(lambda: flow.show("a").state == "cancelled")
    assert undone == [1]
