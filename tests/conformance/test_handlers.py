"""Each row of the table "Handler results" in docs/semantics.md."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from harness.common import HOUR_MS, pick
from harness.driver import Driver, publish, put, require
from harness.entries import Needs, everywhere
from harness.layout import Layout
from harness.queue import Queue

SEMANTICS = Path(__file__).parents[2] / "docs/semantics.md"
# A transaction is returned, or committed by the handler, which lets its error escape.
COMMITS = ["commit", "commit_inside"]

row = pytest.mark.row
not_in_rust = pytest.mark.without("rust", reason="Rust's types rule it out")


def working(
    layout: Layout, client: Driver, count: int = 1, beside: Queue | None = None, **options: Any
) -> Queue:
    """A queue whose messages have their positions as ids. One counted attempt parks a message."""
    queue = layout.queue(beside, max_attempts=1).keep_statuses()
    queue.add(*({"json": number, "id": str(number)} for number in range(1, count + 1)))
    client.worker(queue, concurrency=1, **options)
    return queue


def failure(queue: Queue, id: int = 1) -> dict[str, Any]:
    status = queue.status(id)
    assert pick(status, "state", "attempt") == ("parked", 1)
    [only] = status["failures"]
    return only


def full_queue(layout: Layout) -> Queue:
    """Only a step in its partition meets its limit. One from another partition waits in transit."""
    return layout.queue(max_length=1).fill(1)


def test_every_row_has_a_scenario() -> None:
    section = SEMANTICS.read_text().partition("\n## Handler results\n")[2].partition("\n## ")[0]
    _, *rows = (line.split("|")[1].strip() for line in section.splitlines() if line.startswith("| "))
    covered: dict[str, set[str]] = {text: set() for text in rows}
    for test in [it for name, it in globals().items() if name.startswith("test_")]:
        marks = getattr(test, "pytestmark", [])
        left_out = {name for mark in marks if mark.name == "without" for name in mark.args}
        for start in [mark.args[0] for mark in marks if mark.name == "row"]:
            matches = [text for text in rows if text.startswith(start)]
            assert len(matches) == 1, f"{test.__name__} must name one row"
            covered[matches[0]] |= {"rust", "python", "typescript"} - left_out
    both = {"python", "typescript"}
    assert covered == {text: both if "(Python, TypeScript)" in text else both | {"rust"} for text in rows}


@row("returns nothing")
@everywhere
def test_returning_nothing_acknowledges(layout: Layout, client: Driver) -> None:
    queue = working(layout, client)
    client.finish(client.job())
    queue.reaches(acknowledged=1, failed=0)
    assert queue.status(1)["outcome"] == "acknowledged"
    assert "result" not in queue.status(1)


@row("returns a transaction")
@everywhere(quota=Needs("finish"))
def test_a_transaction_commits_with_the_acknowledgement_or_fails(layout: Layout, client: Driver) -> None:
    target, missing = layout.queue(), publish(layout.queue(), 2) | {"queue": "missing"}
    source = working(layout, client, 2)
    client.finish(client.job(), "commit", steps=[publish(target, 1), put(source.name, "done")])
    client.finish(client.job(), "commit", steps=[publish(target, 2), missing])
    source.reaches(acknowledged=1, parked=1)
    assert target.values() == [1]
    assert source.entries()[source.name]["value"] == "done"
    assert "missing" in failure(source, 2)["reason"]


@row("returns `job.result(value)`")
@everywhere(quota=Needs("finish"))
def test_results_and_progress_are_visible_over_http(layout: Layout, client: Driver) -> None:
    queue = working(layout, client, 3)
    client.finish(client.job(), "result", value={"pages": 12}, progress=0.5)
    client.finish(client.job(), "snooze", after_ms=HOUR_MS, progress={"page": 3})
    client.finish(client.job(), "result", value="x" * 65536)
    queue.reaches(acknowledged=1, retrying=1, parked=1)
    assert pick(queue.status(1), "outcome", "result") == ("acknowledged", {"pages": 12})
    assert pick(queue.status(2), "state", "progress") == ("retrying", {"page": 3})
    assert "result" in failure(queue, 3)["reason"]


@row("raises `Fail`")
@everywhere
def test_a_final_failure_parks_without_a_retry(layout: Layout, client: Driver) -> None:
    queue = layout.queue().fill(1)
    client.worker(queue)
    client.finish(client.job(), "give_up", reason="declined")
    queue.reaches(parked=1, retrying=0)
    assert queue.progress(1) == ("parked", 1, ["declined"])


@row("returns an outcome")
@everywhere
def test_a_returned_outcome_settles(layout: Layout, client: Driver) -> None:
    check_outcomes(layout, client)


@row("returns an outcome")
@not_in_rust
@everywhere
def test_a_thrown_outcome_settles(layout: Layout, client: Driver) -> None:
    check_outcomes(layout, client, throw=True)


def check_outcomes(layout: Layout, client: Driver, **how: bool) -> None:
    queue = layout.queue().fill(3)
    client.worker(queue, concurrency=1)
    client.finish(client.job(), "retry", after_ms=HOUR_MS, reason="busy", **how)
    client.finish(client.job(), "snooze", after_ms=HOUR_MS, **how)
    client.finish(client.job(), "park", reason="invalid", **how)
    queue.reaches(retrying=2, parked=1)
    assert queue.progress(1) == ("retrying", 2, ["busy"])
    assert queue.progress(2) == ("retrying", 1, [])
    assert queue.progress(3) == ("parked", 1, ["invalid"])


@row("returns a list")
@not_in_rust
@pytest.mark.parametrize("batch", [False, True])
@everywhere
def test_a_list_with_errors_or_outcomes_fails(layout: Layout, client: Driver, batch: bool) -> None:
    queue = working(layout, client, 2, batch=batch)
    for kind in ("errors", "outcomes"):
        client.finish(client.job(), "return_odd", kind=kind)
    queue.reaches(parked=2)
    assert all("contains an error or outcome" in failure(queue, id)["reason"] for id in (1, 2))
    assert failure(queue, 1)["reason"].endswith("caused by HandlerError: listed")


@row("returns any other value")
@not_in_rust
@everywhere(quota=Needs("finish"))
def test_another_value_becomes_the_result_if_it_can(layout: Layout, client: Driver) -> None:
    results = [{"kind": "park", "pages": 12}, False, 0, "", []]
    queue = working(layout, client, len(results) + 2).add({"json": "no id"})
    for value in [*results, "x" * 65536]:
        client.finish(client.job(), "return", value=value)
    client.finish(client.job(), "return_odd", kind="nan")
    client.finish(client.job(), "return", value=1)
    queue.reaches(acknowledged=len(results) + 3, failed=0)
    stored = [queue.status(id).get("result") for id in range(1, len(results) + 3)]
    assert repr(stored) == repr([*results, None, None])  # as False == 0

    batched = working(layout, client, batch=True)
    client.finish(client.job(), "return", value=1)
    batched.reaches(acknowledged=1, failed=0)
    assert "result" not in batched.status(1)


@row("returns an error, raises")
@everywhere
def test_a_failure_keeps_its_type_and_stack_trace(layout: Layout, client: Driver) -> None:
    queue = working(layout, client)
    client.finish(client.job(), "fail", reason="no stock", cause="bad count")
    queue.reaches(parked=1)
    stored = failure(queue)
    if client.name == "rust":
        assert stored["reason"] == "no stock"
        return
    cause, file = ("RangeError", "driver.mjs") if client.name == "typescript" else ("ValueError", "driver.py")
    assert stored["reason"] == f"HandlerError: no stock; caused by {cause}: bad count"
    assert [it for it in (file, "no stock", f"{cause}: bad count") if it not in stored["stack"]] == []


@row("returns an error, raises")
@not_in_rust
@everywhere
def test_a_returned_error_function_or_class_fails(layout: Layout, client: Driver) -> None:
    queue = working(layout, client, 3)
    for kind in ("error", "function", "class"):
        client.finish(client.job(), "return_odd", kind=kind)
    queue.reaches(parked=3)
    assert failure(queue, 1)["reason"] == "HandlerError: returned"
    assert [failure(queue, id)["reason"].partition(":")[0] for id in (2, 3)] == ["ConfigError"] * 2


@row("returns an error, raises")
@everywhere
def test_a_crash_fails_the_message_and_not_the_worker(layout: Layout, client: Driver) -> None:
    queue = working(layout, client, 2)
    client.finish(client.job(), "crash", reason="giving up")
    client.finish(client.job())
    queue.reaches(parked=1, acknowledged=1)
    assert "giving up" in failure(queue)["reason"]


@row("returns an error, raises")
@everywhere
def test_a_handler_that_times_out_fails(layout: Layout, client: Driver) -> None:
    queue = working(layout, client, timeout_ms=300)
    assert client.job()["token"] == client.take(client.cancelled)
    queue.reaches(parked=1)
    assert "took longer than" in failure(queue)["reason"]


@row("would be acknowledged, but leaves")
@everywhere
def test_a_forgotten_transaction_fails(layout: Layout, client: Driver) -> None:
    source, target = working(layout, client, 5), layout.queue()
    for outcome in ("forget", "abandon", "commit_inside"):
        client.finish(client.job(), outcome, steps=[publish(target, outcome)])
    client.finish(client.job(), "forget", steps=[])
    client.finish(client.job())
    source.reaches(parked=1, acknowledged=4)
    assert "return" in failure(source)["reason"]
    assert target.values() == ["commit_inside"]


def lose_a_race(client: Driver, queue: Queue, outcome: str = "commit") -> dict[str, Any]:
    job, key = client.job(), queue.name
    queue.transact(put=[{"key": key, "value": "theirs"}])
    return client.finish(job, outcome, steps=[require(key, 0), put(key, "ours")])


@row("meets a *conflict*")
@pytest.mark.parametrize(
    "outcome", [pytest.param("commit", marks=pytest.mark.layouts(quota=Needs("finish"))), "commit_inside"]
)
@everywhere
def test_a_conflict_fails_only_if_nothing_changed(layout: Layout, client: Driver, outcome: str) -> None:
    source, target = working(layout, client, 2), layout.queue()
    key = source.name
    for _ in range(3):
        assert pick(lose_a_race(client, source, outcome), "position", "attempt") == (1, 1)
    steps = [require(key, source.entries()[key]["version"]), publish(target, 1)]
    assert client.finish(client.job(), outcome, steps=steps)["position"] == 1
    source.reaches(acknowledged=1, failed=0)

    for _ in range(2):
        assert client.finish(client.job(), outcome, steps=[require(key, 0), publish(target, 2)])["value"] == 2
    source.reaches(parked=1)
    assert key in failure(source, 2)["reason"]
    assert target.values() == [1]


@row("meets a *conflict*")
@everywhere
def test_on_conflict_retry_fails_the_first_conflict(layout: Layout, client: Driver) -> None:
    queue = working(layout, client, len(COMMITS), on_conflict="retry")
    for id, outcome in enumerate(COMMITS, 1):
        lose_a_race(client, queue, outcome)
        queue.reaches(parked=id)
        assert queue.name in failure(queue, id)["reason"]


@row("meets a *conflict*")
@pytest.mark.full
@everywhere
def test_a_message_is_postponed_after_20_reruns(layout: Layout, client: Driver) -> None:
    queue = working(layout, client)
    [token] = {lose_a_race(client, queue)["token"] for _ in range(21)}
    assert client.finish(client.job())["token"] > token
    queue.reaches(acknowledged=1, failed=0)


@row("meets *backpressure*")
@everywhere
def test_a_full_queue_costs_no_attempt(layout: Layout, client: Driver) -> None:
    target = full_queue(layout)
    check_backpressure(layout, client, target, [])


@row("meets *backpressure*")
@pytest.mark.full
@everywhere
def test_an_unmet_length_costs_no_attempt(layout: Layout, client: Driver) -> None:
    target = layout.queue().fill(1)
    short = {"op": "require_length_below", "queue": target.name, "length": 1}
    check_backpressure(layout, client, target, [short])


def check_backpressure(layout: Layout, client: Driver, target: Queue, guards: list[object]) -> None:
    source, steps = working(layout, client, beside=target), [*guards, publish(target, "next")]
    job, begun = client.job(), time.monotonic()
    client.finish(job, "commit_inside", steps=steps)
    job = client.job()
    assert time.monotonic() - begun > 0.9

    client.finish(job, "commit", steps=steps)
    time.sleep(0.3)  # several commits are refused
    assert source.progress(1) == ("leased", 1, [])
    target.has(published=1)
    target.local("POST", "/purge")
    source.reaches(acknowledged=1, failed=0)
    assert client.jobs.empty(), "the handler ran again"
    assert target.values()[-1] == "next"
    target.has(published=2)


@row("finds no leader")
@pytest.mark.full
@pytest.mark.parametrize("outcome", COMMITS)
@everywhere
def test_a_missing_leader_costs_no_attempt(
    layout: Layout, start: Callable[..., Driver], language: str, outcome: str
) -> None:
    client, target = start(language, timeout_ms=1500), layout.queue()
    source = working(layout, client)
    job = client.job()
    # A returned transaction that stalls gives up its handler, which other partitions may need.
    is_released = source.partitions and outcome == "commit"
    with layout.stopped():
        time.sleep(0.3)  # a commit on a connection that still seems open has an unknown outcome
        client.finish(job, outcome, steps=[publish(target, "lost")])
        if is_released:
            time.sleep(8)  # the commit times out, and so does the release
        else:
            assert client.job() == job
            client.finish(job, outcome, steps=[publish(target, "lost")])  # unlike a conflict, it may repeat
            assert client.job() == job
    if is_released:
        job = client.job()
        assert job["attempt"] == 1
    client.finish(job, "commit", steps=[publish(target, "kept")])
    source.reaches(acknowledged=1, failed=0)
    target.reaches(published=1)
    assert target.values() == ["kept"]


@row("loses its lease")
@everywhere
def test_a_handler_is_told_of_a_lost_lease_or_a_cancellation(layout: Layout, client: Driver) -> None:
    queue = working(layout, client)
    lost = client.job()
    queue.revoke()
    assert client.take(client.cancelled) == lost["token"]
    again = client.job()
    queue.has(leased=1)
    queue.local("DELETE", "/ids/1")
    assert client.take(client.cancelled) == again["token"]
    client.close()
    assert queue.status(1)["outcome"] == "cancelled"
    queue.has(length=0, failed=0)


@row("loses its lease")
@everywhere(quota=Needs("finish"))
def test_a_cancelled_handler_cannot_commit(layout: Layout, client: Driver) -> None:
    target = full_queue(layout)
    source = working(layout, client, 2, beside=target)
    client.finish(client.job(), "commit", steps=[publish(target, "cancelled")])  # it waits for room
    source.local("DELETE", "/ids/1")
    target.local("POST", "/purge")
    client.finish(client.job())
    client.close()
    source.has(acknowledged=1, failed=0)
    target.has(published=1)
