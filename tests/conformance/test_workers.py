"""Workers, replies and fan-in."""

import signal
import time

import pytest
from harness.common import PATIENCE, pick
from harness.driver import LANGUAGES, fails, fan_in, lease
from harness.entries import Needs, everywhere


@everywhere
def test_a_message_that_keeps_failing_is_parked_with_its_reasons(layout, client):
    queue = layout.queue(max_attempts=2, backoff_first_ms=1).fill(1)
    client.worker(queue)
    client.finish(client.job(), "fail", reason="no stock")
    client.finish(client.job(), "fail", reason="€" * 500)  # longer than the server accepts
    queue.reaches(parked=1)
    first, second = queue.progress(1)[2]
    assert "no stock" in first
    assert "€€€" in second


@everywhere
def test_concurrency_and_prefetch_bound_a_worker(layout, client):
    queue = layout.queue().fill(10)
    client.worker(queue, concurrency=3, prefetch=queue.credit_for(5) - 3)
    jobs = [client.job() for _ in range(3)]
    queue.has(leased=5)
    client.finish(jobs[0])
    assert client.job()["value"] == 4
    queue.reaches(acknowledged=1, leased=5)
    assert client.jobs.empty()


@everywhere(quota=Needs("request"))
def test_a_request_gets_the_reply_of_the_attempt_that_succeeds(layout, client, start):
    queue, server = layout.queue(backoff_first_ms=1), start(client.name)
    server.worker(queue)
    client.begin("request", queue=queue.name, value=[20, 22], wait_ms=PATIENCE * 1000)
    server.finish(server.job(), "fail", reason="busy")
    assert pick(server.finish(server.job(), "reply", value={"sum": 42}), "value", "attempt") == ([20, 22], 2)
    assert client.answer() == {"sum": 42}
    queue.has(published=1, acknowledged=1)


@everywhere(quota=Needs("request"))
def test_an_unanswered_request_times_out_and_expires(layout, client):
    queue = layout.queue()
    with fails("TIMEOUT"):
        client.call("request", queue=queue.name, value=1, wait_ms=100)
    queue.reaches(published=1, length=0)


@everywhere(quota=Needs("finish"))
def test_a_fan_in_of_children_in_all_languages_fires_once(layout, start):
    share, sources = 4, {start(language): layout.queue() for language in LANGUAGES}
    of = share * len(sources) + 1

    def complete(target, children):
        """Each worker gets its list of children. They all run before the first one commits."""
        for worker, indexes in children.items():
            sources[worker].add(*({"json": index} for index in indexes))
        jobs = [(worker, worker.job()) for worker, indexes in children.items() for _ in indexes]
        for worker, job in sorted(jobs, key=lambda it: it[1]["value"]):
            step = fan_in(target.name, job["value"], of, target, "all done")
            worker.begin("finish", **lease(job), outcome="commit", steps=[step])
        for worker, _ in jobs:
            worker.answer()
        for worker in children:
            sources[worker].reaches(length=0, failed=0)

    # The last child completes in each language alone, and then in all of them at once.
    lasts = [*([worker] for worker in sources), sources]
    targets = [layout.queue() for _ in lasts]
    for worker, source in sources.items():
        worker.worker(source, concurrency=share)
    shares = {worker: range(first, of - 1, len(sources)) for first, worker in enumerate(sources)}
    for last, target in zip(lasts, targets, strict=True):
        complete(target, shares)
        complete(target, {worker: [0] for worker in sources})
        assert target.values() == []
        complete(target, {worker: [of - 1] for worker in last})
        target.reaches(published=1)
        complete(target, {worker: [0, of - 1] for worker in sources})
        assert target.values() == ["all done"]


@pytest.mark.full
@everywhere
def test_leases_are_extended_until_the_process_stops(layout, client):
    queue = layout.queue(lease_ms=3000).fill(2)
    client.worker(queue, concurrency=1)
    job = client.job()
    time.sleep(4)
    assert [queue.progress(1), queue.progress(2)] == [("leased", 1, [])] * 2
    assert client.cancelled.empty()
    client.process.send_signal(signal.SIGSTOP)
    time.sleep(3.5)
    client.process.send_signal(signal.SIGCONT)
    assert client.take(client.cancelled) == job["token"]
    assert client.job()["token"] > job["token"] + 1  # nor does the prefetched lease start a handler
    queue.has(acknowledged=0)
