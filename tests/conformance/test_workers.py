"""Workers, the outcomes of their handlers, and replies."""

import signal
import time

import pytest
from harness.common import HOUR_MS, PATIENCE, pick
from harness.driver import fails, publish, put, require
from harness.queue import Queue


def test_the_result_of_a_handler_settles_its_message(cluster, client):
    queue = Queue(cluster).fill(4)
    client.worker(queue, concurrency=1)
    client.finish(client.job())
    client.finish(client.job(), "retry", after_ms=HOUR_MS, reason="busy")
    client.finish(client.job(), "snooze", after_ms=HOUR_MS)
    client.finish(client.job(), "park", reason="invalid")
    queue.reaches(acknowledged=1, retrying=2, parked=1)
    assert queue.progress(2) == ("retrying", 2, ["busy"])
    assert queue.progress(3) == ("retrying", 1, [])
    assert queue.progress(4) == ("parked", 1, ["invalid"])


def test_a_message_that_keeps_failing_is_parked_with_its_reasons(cluster, client):
    queue = Queue(cluster, max_attempts=2, backoff_first_ms=1).fill(1)
    client.worker(queue)
    client.finish(client.job(), "fail", reason="no stock")
    client.finish(client.job(), "fail", reason="€" * 500)  # longer than the server accepts
    queue.reaches(parked=1)
    first, second = queue.progress(1)[2]
    assert "no stock" in first
    assert "€€€" in second


def test_a_conflict_runs_the_handler_again_without_an_attempt(cluster, client):
    source, target = Queue(cluster, max_attempts=1).fill(1), Queue(cluster)
    client.worker(source)
    for version in (7, 0):
        steps = [require(source.name, version), publish(target, version), put(source.name, "done")]
        assert client.finish(client.job(), "commit", steps=steps)["attempt"] == 1
    source.reaches(acknowledged=1, failed=0)
    assert target.values() == [0]
    assert cluster.entries(source.name)[source.name]["value"] == "done"


def test_concurrency_and_prefetch_bound_a_worker(cluster, client):
    queue = Queue(cluster).fill(10)
    client.worker(queue, concurrency=3, prefetch=2)
    jobs = [client.job() for _ in range(3)]
    queue.has(leased=5)
    client.finish(jobs[0])
    assert client.job()["value"] == 4
    queue.reaches(acknowledged=1, leased=5)
    assert client.jobs.empty()


def test_a_handler_is_cancelled_when_its_lease_is_lost(cluster, client):
    queue = Queue(cluster).fill(1)
    client.worker(queue)
    lost = client.job()
    queue.revoke()
    assert client.take(client.cancelled) == lost["token"]
    again = client.job()
    queue.has(leased=1)
    client.finish(again)
    queue.reaches(length=0)


def test_a_request_gets_the_reply_of_the_attempt_that_succeeds(cluster, client, start):
    queue, server = Queue(cluster, backoff_first_ms=1), start(client.name)
    server.worker(queue)
    client.begin("request", queue=queue.name, value=[20, 22], wait_ms=PATIENCE * 1000)
    server.finish(server.job(), "fail", reason="busy")
    assert pick(server.finish(server.job(), "reply", value={"sum": 42}), "value", "attempt") == ([20, 22], 2)
    assert client.answer() == {"sum": 42}
    queue.has(published=1, acknowledged=1)


def test_an_unanswered_request_times_out_and_expires(cluster, client):
    queue = Queue(cluster)
    with fails("TIMEOUT"):
        client.call("request", queue=queue.name, value=1, wait_ms=100)
    queue.reaches(published=1, length=0)


@pytest.mark.full
def test_leases_are_extended_until_the_process_stops(cluster, client):
    queue = Queue(cluster, lease_ms=3000).fill(2)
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
