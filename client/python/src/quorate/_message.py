"""Messages on their way out and in, and the outcomes that settle them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload

from . import _tracing
from ._codec import Codec, Raw, T, decode, encode, json_codec
from ._wire import blob, convert, millis, moment, seconds, text
from .options import Duration, MessageOptions

if TYPE_CHECKING:
    from typing_extensions import Unpack

E = TypeVar("E")
EVENT = "quorate-event"
SEED = "quorate-seed"
TARGET = "quorate-target"
STEP_ID = re.compile("[0-9a-fA-F-]{36}")
TIMEOUT = "quorate-timeout"


class Message(Generic[T]):
    """A value with its own options, for `publish_many` and `request`."""

    __slots__ = ("options", "value")

    def __init__(self, value: T, **options: Unpack[MessageOptions]) -> None:
        self.value, self.options = value, options

    def __repr__(self) -> str:
        return f"Message({self.value!r}, **{self.options!r})"


def outgoing(
    codec: Codec[T], value: T | Message[T], options: Mapping[str, Any], data: bytearray, traced: bool = True
) -> dict[str, Any]:
    if isinstance(value, Message):
        return outgoing(codec, value.value, {**value.options, **options}, data, traced)
    wire = convert(options, MessageOptions, data) if options else {}
    if traced and (context := _tracing.current_headers()):
        headers = wire.setdefault("headers", [])
        if all(name.lower() != _tracing.TRACEPARENT for name, _ in headers):
            headers += [(name, blob(name, value, data)) for name, value in context.items()]
    start = len(data)
    data += value if type(value) is bytes and isinstance(codec, Raw) else encode(codec, value)
    wire["body"] = (start, len(data))
    return wire


_UNDECODED: Any = object()


class BaseMessage(Generic[T]):
    """The fields of a message from the server. Each is converted only when it is read."""

    __slots__ = ("_codec", "_data", "_row", "_value")

    def __init__(self, codec: Codec[T], row: list[Any], data: bytes) -> None:
        self._codec = codec
        self._row = row
        self._data = data
        self._value: T = _UNDECODED

    @property
    def value(self) -> T:
        """The decoded body. If this raises `DecodeError`, the message can still be settled."""
        if self._value is _UNDECODED:
            row = self._row
            start, end = row[5]
            self._value = decode(self._codec, self._data[start:end], "the message", row[4])
        return self._value

    @property
    def position(self) -> int:
        return int(self._row[0])

    @property
    def partition(self) -> int | None:
        """Positions and tokens count within it. `None` if neither the queue nor the client has one."""
        partition: int | None = self._row[11]
        return partition

    @property
    def published_at(self) -> datetime:
        return moment(self._row[3])

    @property
    def content_type(self) -> str:
        return str(self._row[4])

    @property
    def body(self) -> bytes:
        start, end = self._row[5]
        return self._data[start:end]

    @property
    def id(self) -> str:
        return str(self._row[6])

    @property
    def key(self) -> bytes:
        return self._bytes(self._row[7])

    @property
    def subject(self) -> str:
        return str(self._row[8])

    @property
    def headers(self) -> Mapping[str, bytes]:
        """A name that is repeated has its last value."""
        return {name: self._bytes(value) for name, value in self._row[9]}

    @property
    def priority(self) -> int:
        return int(self._row[10])

    @property
    def event(self) -> Any:
        """The value of the `signal` that a message of `wait_for_event` waited for; `None` after a timeout."""
        return self.event_as(Any)

    @overload
    def event_as(self, type: type[E]) -> E | None: ...
    @overload
    def event_as(self, type: Any) -> Any: ...
    def event_as(self, type: Any) -> Any:
        """Decodes the event as a type."""
        event = self.headers.get(EVENT)
        return None if event is None else decode(json_codec(type), event, "the event")

    @property
    def timed_out(self) -> bool:
        """Whether the timeout of `wait_for_event` or `fan_in_timeout` published this message."""
        is_timer = (self.id or "").startswith("event/") and EVENT not in self.headers
        return is_timer or TIMEOUT in self.headers

    def __repr__(self) -> str:
        return f"<{type(self).__name__} position={self.position}>"

    def _bytes(self, blob: str | list[int]) -> bytes:
        return blob.encode() if isinstance(blob, str) else self._data[blob[0] : blob[1]]


class Received(BaseMessage[T]):
    """A delivery or job."""

    __slots__ = ("_settled", "_source")

    def __init__(self, source: Any, codec: Codec[T], row: list[Any], data: bytes) -> None:
        BaseMessage.__init__(self, codec, row, data)
        self._source = source
        self._settled = False

    @property
    def queue(self) -> str:
        """The name of the queue that it came from."""
        return str(self._source._queue)

    @property
    def subscription(self) -> str:
        """The name of the subscription that delivered it."""
        return str(self._source._subscription)

    @property
    def idempotency_key(self) -> str:
        """The same in every delivery of this message to this subscription, and different for any other.

        Unlike `id`, it always exists and is never reused.
        """
        namespace = self._source._link.post("namespace", "null").value()
        place = f"{namespace}/{self.queue}/{self.subscription}"
        if self._step_subscription is not None:  # a workflow may publish a step again
            return self._step_id if self._is_step else f"{place}/{self._step_id}"  # as for a local step
        return f"{place}/{self.partition or 0}/{self.position}/{self._row[3]}"

    @property
    def _step_subscription(self) -> str | None:
        """If it is a step's own message, and no copy: the subscription that serves the step."""
        target, prefix = self.headers.get(TARGET, b"").decode(errors="replace"), f"{self.queue}/{self.id}/"
        # The server removes headers that name a step's id from messages that are not steps.
        is_own = self.id and target.startswith(prefix) and STEP_ID.fullmatch(self._step_id)
        return target.removeprefix(prefix) if is_own else None

    @property
    def _step_id(self) -> str:
        seed = self.headers.get(SEED)
        return str(self.id) if seed is None else seed.decode(errors="replace")

    @property
    def _is_step(self) -> bool:
        return self._step_subscription == self.subscription

    @property
    def token(self) -> int:
        """The fencing token: greater than that of every earlier delivery in the subscription.

        Each partition has its own tokens.
        """
        return int(self._row[1])

    @property
    def attempt(self) -> int:
        """Counts from 1."""
        return int(self._row[2])

    def __repr__(self) -> str:
        return f"<{type(self).__name__} position={self.position} attempt={self.attempt}>"

    def _lease(self) -> object:
        row = self._row
        return row[0], row[1], row[11]

    def _held(self) -> object:
        """Names the message in a transaction."""
        return {"delivery": (self._source._id, self._lease())}


RELEASE: object = {"release": {}}


def _why(reason: str, stack: str) -> dict[str, str]:
    return {"reason": text("reason", reason), "stack": stack if reason else ""}


# Outcomes are returned or raised. They are not frozen, because Python sets attributes of an exception.
@dataclass(unsafe_hash=True)
class Retry(Exception):
    """Counts a failed attempt, and delivers the message again after `after` or the backoff."""

    after: Duration | None = None
    reason: str = ""

    def _wire(self, stack: str = "") -> object:
        return {"retry": {"after_ms": millis("after", self.after), **_why(self.reason, stack)}}


@dataclass(unsafe_hash=True)
class Park(Exception):
    """Sets the message aside as a dead letter, until it is redriven."""

    reason: str = ""

    def _wire(self, stack: str = "") -> object:
        return {"park": _why(self.reason, stack)}


@dataclass(unsafe_hash=True)
class Snooze(Exception):
    """Delivers the message again after `after`, without counting an attempt."""

    after: Duration

    def __post_init__(self) -> None:
        self.args = (self.after,)  # for pickle

    def _wire(self, stack: str = "") -> object:
        return {"release": {"after_ms": seconds("after", self.after) * 1000}}


Outcome = Retry | Park | Snooze
