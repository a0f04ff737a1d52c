"""Carries OpenTelemetry's context in the W3C headers. Without `opentelemetry-api`, it does nothing."""

import functools
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any

TRACEPARENT, TRACESTATE = "traceparent", "tracestate"
STATE_BYTES_MAX = 512


@functools.cache
def _api() -> Any:
    """The module `trace`, the propagator and the tracer; or `None`."""
    try:
        from opentelemetry import trace
        from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
    except ImportError:
        return None
    return trace, TraceContextTextMapPropagator(), trace.get_tracer("quorate")


def current_headers() -> dict[str, str]:
    headers: dict[str, str] = {}
    if (api := _api()) and api[0].get_current_span().get_span_context().is_valid:
        api[1].inject(headers)
        if len(headers.get(TRACESTATE, "")) > STATE_BYTES_MAX:
            del headers[TRACESTATE]
    return headers


class Span:
    """The span of a handler, in the trace of its message. This base records nothing."""

    def active(self) -> AbstractContextManager[object]:
        return nullcontext()

    def fail(self, error: BaseException, reason: str) -> None:
        pass

    def end(self) -> None:
        pass


NO_SPAN = Span()


class _Recorded(Span):
    def __init__(self, trace: Any, span: Any) -> None:
        self._trace, self._span = trace, span

    def active(self) -> Any:
        return self._trace.use_span(self._span, record_exception=False, set_status_on_exception=False)

    def fail(self, error: BaseException, reason: str) -> None:
        self._span.record_exception(error)
        self._span.set_attribute("error.type", type(error).__name__)
        self._span.set_status(self._trace.Status(self._trace.StatusCode.ERROR, reason))

    def end(self) -> None:
        self._span.end()


def _carrier(job: Any) -> dict[str, str]:
    carrier = {name.lower(): value.decode("latin-1") for name, value in job.headers.items()}
    if len(carrier.get(TRACESTATE, "")) > STATE_BYTES_MAX:
        del carrier[TRACESTATE]
    return carrier


def start_span(options: Mapping[str, Any], jobs: Sequence[Any]) -> Span:
    """A span has one parent, so that of a batch starts a trace, with a link to each message's."""
    if not (api := _api()):
        return NO_SPAN
    trace, propagator, tracer = api
    carrier = {} if "batch" in options else _carrier(jobs[0])
    if TRACEPARENT not in carrier and isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider):
        return NO_SPAN  # nothing to record or to pass on
    parent, links = propagator.extract(carrier), []
    attributes = {
        "messaging.system": "quorate",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": options["queue"],
        "messaging.destination.subscription.name": options.get("subscription") or "default",
    }
    if "batch" in options:
        attributes["messaging.batch.message_count"] = len(jobs)
        origins = (trace.get_current_span(propagator.extract(_carrier(job))) for job in jobs)
        links = [trace.Link(it.get_span_context()) for it in origins if it.get_span_context().is_valid]
    else:
        attributes["messaging.message.id"] = jobs[0].id or str(jobs[0].position)
    name = f"process {options['queue']}"
    span = tracer.start_span(name, parent, trace.SpanKind.CONSUMER, attributes, links)
    # Without an SDK, the message's own context is passed on.
    return _Recorded(trace, span if span.get_span_context().is_valid else trace.get_current_span(parent))
