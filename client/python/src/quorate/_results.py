"""What calls return."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Literal, overload

from ._codec import T, decode, json_codec
from ._receipt import Receipt as Receipt


@dataclass(frozen=True, slots=True)
class Committed:
    """The receipts of a transaction's messages, and the versions of its writes."""

    published: Sequence[Receipt]
    versions: Sequence[int]
    outcomes: Sequence[Literal["delivered", "kept", "late", "duplicate", "relayed", "unknown"]] = ()
    """What each step of a fan-in or an event did, in order."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A key of the KV. Every write gives it a greater version."""

    key: str
    value: bytes
    version: int
    expires_at: datetime | None

    @overload
    def json(self, type: type[T]) -> T: ...
    @overload
    def json(self, type: Any = ...) -> Any: ...
    def json(self, type: Any = Any) -> Any:
        """Decodes the value."""
        return decode(json_codec(type), self.value, f"the value of {self.key!r}")


@dataclass(frozen=True, slots=True)
class Redriven:
    """How many parked messages are deliverable again, and whether the server `continues` with more."""

    messages: int
    continues: bool


@dataclass(frozen=True, slots=True)
class Discarded:
    """How many parked messages are gone, and whether the server `continues` with more."""

    messages: int
    continues: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Schedule:
    """A recurring message."""

    name: str
    cron: str
    time_zone: str
    skip_missed: bool
    """Whether occurrences during an outage are skipped. Otherwise one message stands for all of them."""
    queue: str
    body: bytes
    key: bytes
    subject: str
    headers: Mapping[str, bytes]
    next_at: datetime | None
    last_at: datetime | None
    problem: str | None
    """Why it cannot publish. Only `list` sets it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Stats:
    """The counters of a subscription. `length` counts its unfinished messages.

    For a partitioned queue they are sums, and the positions are 0, unless the client is bound to a partition.
    """

    length: int
    ready: int
    leased: int
    delayed: int
    retrying: int
    parked: int
    bytes: int
    consumers: int
    acknowledged: int
    failed: int
    expired: int
    first_position: int
    last_position: int
    oldest_age: timedelta
    in_transit: int = 0
    """Messages on their way to their partition, which no other counter includes."""
    stored_bytes: int = 0
    """`bytes` after compression. An estimate if messages finish out of order."""
