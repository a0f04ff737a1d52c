"""What is known about runs."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Literal, TypeAlias

from .._codec import ANY, decode
from .._wire import moment, optional_moment

RunState: TypeAlias = Literal["queued", "running", "waiting", "parked", "completed", "failed", "cancelled"]


@dataclass(frozen=True, slots=True)
class Started:
    """The answer to a start. The workflow's other calls take it in place of an id."""

    id: str
    key: bytes
    duplicate: bool
    """Whether the workflow already had a run with this id, so that nothing was started."""


@dataclass(frozen=True, slots=True)
class Mismatch:
    """An unfinished run that the current code cannot continue."""

    id: str
    problem: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RunInfo:
    id: str
    key: bytes
    partition: int | None
    state: RunState
    started_at: datetime
    ended_at: datetime | None
    waiting_for: str | None
    wakes_at: datetime | None
    """When its sleep, timeout or backoff ends."""
    error: str | None
    worker: str | None
    """The name of the worker that executes it."""
    unread: int
    """The number of its signals that the code has not received."""
    cancel_requested: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineEntry:
    """An entry of a run's journal. Fields that its kind does not have are `None`."""

    number: int
    at: datetime
    kind: str
    name: str | None
    value: Any
    argument: str | None
    """The beginning of a step's argument."""
    error: str | None
    stack: str | None
    attempt: int | None
    duration: timedelta | None
    queue: str | None
    id: str | None
    unread: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class RunDetails(RunInfo):
    result: Any
    stack: str | None
    behind: str | None
    """The id of the earlier run of its key, for which it waits."""
    timeline: Sequence[TimelineEntry]


def _common(wire: dict[str, Any], data: bytes) -> dict[str, Any]:
    same = ("id", "partition", "state", "waiting_for", "error", "worker", "unread", "cancel_requested")
    return {
        **{name: wire[name] for name in same},
        "key": data[slice(*wire["key"])],
        "started_at": moment(wire["started_at_ms"]),
        "ended_at": optional_moment(wire["ended_at_ms"]),
        "wakes_at": optional_moment(wire["wakes_at_ms"]),
    }


def _value(place: list[int] | None, data: bytes) -> Any:
    """A run can be started with any bytes, which are shown as they are."""
    body = data[slice(*place or (0, 0))]
    try:
        return decode(ANY, body, "the value") if body else None
    except ValueError:
        return body


def _entry(wire: dict[str, Any], data: bytes) -> TimelineEntry:
    same = ("number", "kind", "name", "argument", "error", "stack", "attempt", "queue", "id", "unread")
    return TimelineEntry(
        **{name: wire[name] for name in same},
        at=moment(wire["at_ms"]),
        value=_value(wire["value"], data),
        duration=None if wire["duration_ms"] is None else timedelta(milliseconds=wire["duration_ms"]),
    )


def info(wire: dict[str, Any], data: bytes) -> RunInfo:
    return RunInfo(**_common(wire, data))


def details(wire: dict[str, Any], data: bytes) -> RunDetails:
    return RunDetails(
        **_common(wire, data),
        result=_value(wire["result"], data),
        stack=wire["stack"],
        behind=wire["behind"],
        timeline=[_entry(entry, data) for entry in wire["timeline"]],
    )
