"""Middleware and OpenTelemetry."""

import pytest
from support import PATIENCE, program, take, until

from quorate import Park, errors

PARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


@pytest.mark.parametrize("is_async", [False, True])
def test_middleware_wraps_the_handler_in_order(queue, is_async):
    seen = []

    def layer(name):
        def plain(job, call_next):
            seen.append(name)
            return Park(call_next(job).reason + name) if name == "inner" else seen.append(call_next(job))

        async def coroutine(job, call_next):
            seen.append(name)
            result = await call_next(job)
            return Park(result.reason + name) if name == "inner" else seen.append(result)

        return coroutine if is_async else plain

    async def handle(job):
        return Park("by ")

    queue.publish(1)
    with queue.worker(middleware=[layer("outer"), layer("inner")])(
        handle if is_async else lambda _: Park("by ")
    ):
        until(lambda: queue.stats().acknowledged)
    assert seen == ["outer", "inner", Park("by inner")]


def test_bad_middleware_fails_at_once(queue):
    async def timed(job, call_next):
        return await call_next(job)

    for middleware, problem in [
        (timed, "a list"),
        ([timed], "must be plain"),
        ([lambda job: 1], "must take"),
    ]:
        with pytest.raises(errors.ConfigError, match=problem):
            queue.worker(middleware=middleware)(print)


def test_a_handler_passes_the_context_on_through_every_publish(client, queue):
    (out := client.queue("out")).create(routes=["out"])
    out.publish(0)

    @queue.worker()
    def handle(job):
        out.publish(1, headers={"TraceParent": "own"})
        out.publish(2)
        out.publish_many([3])
        with out.producer() as producer:
            producer.send(4)
        with pytest.raises(errors.TimeoutError):
            out.request(5, timeout=0.1)
        return job.transaction().publish(out, 6).route(7, subject="out")

    queue.publish(1, headers={"Traceparent": PARENT, "tracestate": "a=1"})
    with handle:
        headers = {it.value: it.headers for it in take(out.consumer(), 8)}
    assert (headers[0], headers[1]) == ({}, {"TraceParent": b"own"})
    for value in range(2, 8):
        assert (headers[value]["traceparent"], headers[value]["tracestate"]) == (PARENT.encode(), b"a=1")


def test_a_handler_runs_in_a_consumer_span(settings, queue):
    code = """
        import logging, threading
        from opentelemetry import trace
        from opentelemetry.sdk.trace import TracerProvider, export
        from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
        logging.disable()
        trace.set_tracer_provider(provider := TracerProvider())
        provider.add_span_processor(export.SimpleSpanProcessor(spans := InMemorySpanExporter()))
        current = []

        @queue.worker()
        async def handle(job):
            await asyncio.sleep(0)
            current.append(trace.get_current_span().get_span_context())
            if job.attempt == 1:
                raise OSError("down")
            return job.reply(1)

        with handle, trace.get_tracer("shop").start_as_current_span("order") as order:
            queue.request(1)
        handled = [span for span in spans.get_finished_spans() if span.name == "process q"]
        assert [span.context for span in handled] == current
        for span in handled:
            print(span.kind.name, span.parent.span_id == order.context.span_id, span.status.description)
    """
    with program(settings, code) as child:
        assert child.communicate(timeout=PATIENCE)[0] == "CONSUMER True OSError: down\nCONSUMER True None\n"


def test_opentelemetry_is_optional(settings, queue):
    code = """
        import sys
        sys.modules["opentelemetry"] = None
        with queue.worker()(lambda job: job.reply(2)):
            print(queue.request(1))
    """
    with program(settings, code) as child:
        assert child.communicate(timeout=PATIENCE)[0] == "2\n"
