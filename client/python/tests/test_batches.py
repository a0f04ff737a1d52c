"""Batch handlers."""

import asyncio
from collections.abc import Sequence

import pytest
from support import PATIENCE, program, until

from quorate import Job, Jobs, Park, aio, errors


def drain(queue, worker):
    with worker:
        until(lambda: (stats := queue.stats()).length == stats.parked)


def test_a_batch_commits_with_all_its_acknowledgements(client, tracked):
    seen = []

    def measured(jobs, call_next):
        seen.append(len(jobs))
        return call_next(jobs)

    @tracked.batch_worker(3, PATIENCE, middleware=[measured])
    def handle(jobs: Jobs[set[int]]):
        return (
            jobs.transaction()
            .put(f"k{len(seen)}", set.union(*(job.value for job in jobs)))
            .result(jobs[0], 7)
        )

    for number in range(6):
        tracked.publish([number], id=str(number))
    drain(tracked, handle)
    assert (seen, tracked.stats().acknowledged) == ([3, 3], 6)
    assert [entry.json(set[int]) for entry in client.kv.list()] == [{0, 1, 2}, {3, 4, 5}]
    assert [tracked.status(id).result for id in "013"] == [7, None, 7]


def test_only_the_faulty_messages_of_a_batch_fail(tracked):
    done = []

    @tracked.batch_worker(3, PATIENCE)
    def handle(jobs: Sequence[Job[int]]):
        done.extend([6 // job.value for job in jobs])
        return "not a result"

    for value in (1, 0, 2, 3, "four", 6):
        tracked.publish(value, id=str(value))
    drain(tracked, handle)
    assert (done, tracked.status("1").result) == ([6, 3, 2, 1], None)
    assert [it.reason.split(":")[0] for it in tracked.subscription().parked()] == [
        "ZeroDivisionError",
        "DecodeError",
    ]


@pytest.mark.parametrize(
    ("handler", "reason"),
    [
        (lambda jobs: Park("all"), "all"),
        (lambda jobs: [Park("each") for _ in jobs], "one outcome"),
        (lambda jobs: (None, KeyError("lost")), "caused by KeyError"),
        (lambda jobs: jobs[-1].transaction().put("k", 1) and None, "forgotten `return`"),
    ],
)
def test_a_result_applies_to_the_whole_batch(tracked, handler, reason):
    tracked.publish_many(range(2))
    drain(tracked, tracked.batch_worker(2, PATIENCE)(handler))
    assert [reason in it.reason for it in tracked.subscription().parked()] == [True, True]


@pytest.mark.parametrize(("policy", "counts"), [("park", (1, 1)), ("retry", (1, 2)), ("discard", (0, 0))])
def test_an_undecodable_message_follows_the_policy(client, policy, counts):
    (queue := client.queue("q")).create(max_attempts=2, backoff=(0.001, 0.001))
    queue.publish_many([1, "two", 3])
    seen = []
    worker = client.queue("q", int).batch_worker(3, 0.05, on_undecodable=policy)
    drain(queue, worker(lambda jobs: seen.extend(job.value for job in jobs)))
    parked = list(queue.subscription().parked())
    assert (seen, len(parked), sum(it.attempt for it in parked)) == ([1, 3], *counts)
    assert all(it.reason.startswith("DecodeError") for it in parked)


def test_bad_batch_options_fail_at_once(queue):
    for options in (
        {"size": 0},
        {"size": 513},
        {"linger": -1},
        {"concurrency": 2},
        {"on_undecodable": "skip"},
    ):
        with pytest.raises(errors.ConfigError, match=next(iter(options))):
            queue.batch_worker(**options)(print)


async def test_a_cancelled_message_restarts_the_rest_of_its_batch(settings, tracked):
    batches = asyncio.Queue()

    async def handle(jobs):
        batches.put_nowait(jobs)
        if len(jobs) > 1:
            await asyncio.Future()

    for id in "ab":
        tracked.publish(1, id=id)
    client = aio.Client(**settings)
    async with client, (queue := client.queue(tracked.name)).batch_worker(2, PATIENCE)(handle):
        first = await batches.get()
        await queue.cancel("a")
        assert (await queue.wait("b")).outcome == "acknowledged"
    assert (first.cancelled, [job.id for job in batches.get_nowait()]) == (True, ["b"])


def test_the_span_of_a_batch_links_to_its_messages(settings, queue):
    code = """
        from opentelemetry import trace
        from opentelemetry.sdk.trace import TracerProvider
        trace.set_tracer_provider(TracerProvider())
        origins, spans = [], []
        for _ in range(2):
            with trace.get_tracer("shop").start_as_current_span("order") as order:
                origins.append(order.context.span_id)
                queue.publish(1)
                print(client.schedules.put("s", "0 0 1 1 *", queue, 1).headers)
        queue.publish(1)
        with queue.batch_worker(3, 60)(lambda jobs: spans.append(trace.get_current_span())):
            while not spans:
                time.sleep(0.01)
        links = [link.context.span_id for link in spans[0].links]
        print(spans[0].attributes["messaging.batch.message_count"], links == origins)
    """
    with program(settings, code) as child:
        assert child.communicate(timeout=PATIENCE)[0] == "{}\n{}\n3 True\n"
