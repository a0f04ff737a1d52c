"""Status, progress, results and cancellation by id."""

import asyncio
import threading
from datetime import date

import pytest
from support import PATIENCE, until

from quorate import Message, Park, aio, errors


def test_a_status_follows_its_message(tracked):
    go = threading.Event()

    @tracked.worker(name="clerk")
    def handle(job):
        job.progress({"day": date(2020, 1, 2)})
        go.wait(PATIENCE)
        return {2: 3}

    assert tracked.status("a") is tracked.wait("a", PATIENCE) is None
    tracked.publish(1, id="a")
    ready = tracked.wait("a", 0.01)
    assert (ready.state, ready.position, ready.attempt, ready.outcome) == ("ready", 1, 1, None)
    assert ready.progress is ready.result is ready.finished_at is None
    with handle:
        until(lambda: tracked.status("a").progress)
        leased = tracked.status("a")
        go.set()
        done = tracked.wait("a")
    assert (leased.state, leased.consumer, leased.due_at > ready.published_at) == ("leased", "clerk", True)
    assert leased.progress_as(dict[str, date]) == {"day": date(2020, 1, 2)}
    assert (done.state, done.outcome, done.result) == ("done", "acknowledged", {"2": 3})
    assert (done.result_as(dict[int, int]), done.finished_at >= done.published_at) == ({2: 3}, True)
    with pytest.raises(errors.DecodeError):
        done.result_as(str)


def test_what_a_handler_returns_is_the_result_if_it_can_be(tracked, caplog):
    longest = "x" * (64 * 1024 - 2)
    kept, lost = [0, False, "", longest], [None, longest + "x", object(), float("nan"), b"raw"]
    runs = []
    with tracked.worker()(lambda job: runs.append(job.value) or (kept + lost)[job.value]):
        for number, expected in enumerate(kept + [None] * len(lost)):
            tracked.publish(number, id=str(number))
            done = tracked.wait(str(number))
            assert (done.outcome, done.result) == ("acknowledged", expected)
    assert runs == list(range(len(kept + lost)))
    assert caplog.text.count("without its result") == len(lost) - 1


def test_an_explicit_result_commits_with_its_transaction(client, tracked):
    tracked.publish(1, id="a")
    with tracked.consumer() as consumer:
        client.transaction().result(delivery := next(consumer), "by hand").commit()
        with pytest.raises(errors.EncodeError, match="65536"):
            client.transaction().result(delivery, "é" * 32 * 1024)
    tracked.publish(2, id="b")
    with tracked.worker()(lambda job: job.result(4).put("k", 5)):
        assert [tracked.wait(id).result for id in "ab"] == ["by hand", 4]
    assert client.kv.get("k").json() == 5


def test_a_request_can_have_a_reply_and_a_result(tracked):
    with tracked.worker()(lambda job: job.result(1).reply(job, 2)):
        assert tracked.request(Message(0, id="a"), timeout=5) == 2
    assert tracked.status("a").result == 1


def test_a_long_progress_is_refused(tracked):
    tracked.publish(1, id="a")
    with tracked.worker()(lambda job: job.progress("x" * 1022) or job.progress("y" * 1023)):
        status = tracked.wait("a")
    assert status.failures[0].reason == "EncodeError: the progress is longer than 1024 bytes"
    assert status.progress == "x" * 1022


def test_a_status_belongs_to_a_subscription(tracked):
    tracked.subscription("audit").create(keep_status=60)
    tracked.publish(1, id="a")
    with tracked.worker(subscription="audit")(lambda job: "seen"):
        assert tracked.wait("a", subscription="audit").result == "seen"
    assert tracked.status("a").state == "ready"
    with pytest.raises(errors.UnknownSubscriptionError):
        tracked.status("a", subscription="other")
    for call in (tracked.status, tracked.wait, tracked.cancel):
        with pytest.raises(errors.ConfigError, match="id must be str"):
            call(1)


@pytest.mark.parametrize("raises_park", [False, True])
def test_a_failure_keeps_its_innermost_frames_and_its_message(tracked, raises_park):
    def ping(depth):
        return pong(depth - 1) if depth else innermost()

    def pong(depth):
        return ping(depth)

    def innermost():
        raise KeyError("root " + "é\ud800" * 4000)

    @tracked.worker()
    def handle(job):
        try:
            ping(100)
        except KeyError as error:
            raise (Park if raises_park else ValueError)("no stock " + "x" * 5000) from error

    tracked.publish(1, id="a")
    with handle:
        status = tracked.wait("a")
    assert (status.state, [it.attempt for it in status.failures]) == ("parked", [1])
    assert status.failures[0].reason.startswith("no stock" if raises_park else "ValueError: no stock")
    for part in ("in innermost", "KeyError: 'root é", "direct cause", "in handle", ": no stock x"):
        assert part in status.stack


def test_a_consumer_s_exception_keeps_its_stack(tracked):
    tracked.publish(1, id="a")
    with pytest.raises(ZeroDivisionError), tracked.consumer() as consumer:
        _ = next(consumer).value / 0
    assert "next(consumer).value / 0" in tracked.status("a").stack


def test_cancelling_tells_a_running_handler(client, tracked):
    told = []

    @tracked.worker()
    def handle(job):
        told.append(None)
        told.append(job.wait_cancelled(PATIENCE))
        return job.transaction().put("k", 1)

    tracked.publish(1, id="a")
    with handle:
        until(lambda: told)
        assert [tracked.cancel(id) for id in ("a", "a", "unknown")] == [True, False, False]
        until(lambda: len(told) == 2)
    assert (told[1], tracked.status("a").outcome, client.kv.get("k")) == (True, "cancelled", None)


def test_a_transaction_cancels_unfinished_messages(client, tracked):
    tracked.publish(1, id="a")
    second = tracked.publish(2, id="b").position
    client.transaction().cancel_unfinished(tracked, "a").cancel_unfinished(tracked, second).commit()
    assert [tracked.status(id).outcome for id in "ab"] == ["cancelled"] * 2
    with pytest.raises(errors.UnknownMessageError):
        client.transaction().put("k", 1).cancel_unfinished(tracked, "a").commit()
    assert client.kv.get("k") is None


async def test_status_with_asyncio(settings, tracked):
    started, stopped = asyncio.Event(), asyncio.Event()

    async def handle(job):
        await job.progress(50)
        if job.id == "quick":
            return job.result(job.value + 1)
        try:
            started.set()
            await asyncio.Future()
        finally:
            stopped.set()

    async with aio.Client(**settings) as client, (queue := client.queue(tracked.name)).worker()(handle):
        for id in ("quick", "slow"):
            await queue.publish(1, id=id)
        assert (await queue.wait("quick")).result == 2
        await started.wait()
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(queue.wait("slow"), 0.01)
        assert (await queue.status("slow")).progress == 50
        assert await queue.cancel("slow")
        await stopped.wait()
