"""What is known about a message that was published with an id."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, overload

from ._codec import T, decode, json_codec
from ._wire import moment, optional_moment


@dataclass(frozen=True, slots=True)
class Failure:
    """A failed attempt."""

    attempt: int
    reason: str
    failed_at: datetime


def failures(wire: list[dict[str, Any]]) -> list[Failure]:
    return [Failure(it["attempt"], it["reason"], moment(it["failed_at_ms"])) for it in wire]


@dataclass(frozen=True, slots=True, kw_only=True)
class Status:
    """Where the latest message with an id stands in a subscription."""

    position: int
    state: Literal["ready", "leased", "delayed", "retrying", "parked", "done"]
    outcome: Literal["acknowledged", "cancelled", "expired", "discarded", "dropped"] | None
    """Set in the state `done`."""
    attempt: int
    published_at: datetime
    due_at: datetime | None
    """When its lease, delay or backoff ends."""
    finished_at: datetime | None
    consumer: str
    """The name of the consumer that holds it."""
    failures: Sequence[Failure]
    """The last eight, oldest first."""
    stack: str
    """The latest stack trace among them."""
    _progress: bytes = field(repr=False)
    _result: bytes = field(repr=False)

    @property
    def progress(self) -> Any:
        """What the handler reported last, or `None`."""
        return self.progress_as(Any)

    @property
    def result(self) -> Any:
        """What came with the acknowledgement, or `None`."""
        return self.result_as(Any)

    @overload
    def progress_as(self, type: type[T]) -> T | None: ...
    @overload
    def progress_as(self, type: Any) -> Any: ...
    def progress_as(self, type: Any) -> Any:
        """Decodes the progress as a type."""
        return decode(json_codec(type), self._progress, "the progress") if self._progress else None

    @overload
    def result_as(self, type: type[T]) -> T | None: ...
    @overload
    def result_as(self, type: Any) -> Any: ...
    def result_as(self, type: Any) -> Any:
        """Decodes the result as a type."""
        return decode(json_codec(type), self._result, "the result") if self._result else None


def status(wire: dict[str, Any], data: bytes) -> Status:
    return Status(
        position=int(wire["position"]),
        published_at=moment(wire["published_at_ms"]),
        due_at=optional_moment(wire["due_at_ms"]),
        finished_at=optional_moment(wire["finished_at_ms"]),
        failures=failures(wire["failures"]),
        **{name: wire[name] for name in ("state", "outcome", "attempt", "consumer", "stack")},
        _progress=data[slice(*wire["progress"] or (0, 0))],
        _result=data[slice(*wire["result"] or (0, 0))],
    )
