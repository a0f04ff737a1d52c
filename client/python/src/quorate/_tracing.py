"""Carries OpenTelemetry's context in the W3C headers. Without `opentelemetry-api`, it does nothing."""

import functools
from collections.abc import Mapping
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


def start_span(options: Mapping[str, Any], job: Any) -> Span:
    if not (api := _api()):
        return NO_SPAN
    trace, propagator, tracer = api
    carrier = {name.lower(): value.decode("latin-1") for name, value in job.headers.items()}
    if TRACEPARENT not in carrier and isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider):
        return NO_SPAN  # nothing to record or to pass on
    if len(carrier.get(TRACESTATE, "")) > STATE_BYTES_MAX:
        del carrier[TRACESTATE]
    parent = propagator.extract(carrier)
    attributes = {
        "messaging.system": "quorate",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": options["queue"],
        "messaging.destination.subscription.name": options.get("subscription") or "default",
        "messaging.message.id": job.id or str(job.position),
    }
    span = tracer.start_span(f"process {options['queue']}", parent, trace.SpanKind.CONSUMER, attributes)
    # Without an SDK, the message's own context is passed on.
    return _Recorded(trace, span if span.get_span_context().is_valid else trace.get_current_span(parent))
