"""Messages on their way out and in, and the outcomes that settle them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import TYPE_CHECKING, Any, Generic

from . import _tracing
from ._codec import Codec, Raw, T, decode, encode
from ._wire import blob, convert, millis, seconds, text
from .options import Duration, MessageOptions

if TYPE_CHECKING:
    from typing_extensions import Unpack


class Message(Generic[T]):
    """A value with its own options, for `publish_many` and `request`."""

    __slots__ = ("options", "value")

    def __init__(self, value: T, **options: Unpack[MessageOptions]) -> None:
        self.value, self.options = value, options

    def __repr__(self) -> str:
        return f"Message({self.value!r}, **{self.options!r})"


def outgoing(
    codec: Codec[T], value: T | Message[T], options: Mapping[str, Any], data: bytearray
) -> dict[str, Any]:
    if isinstance(value, Message):
        return outgoing(codec, value.value, {**value.options, **options}, data)
    wire = convert(options, MessageOptions, data) if options else {}
    if context := _tracing.current_headers():
        headers = wire.setdefault("headers", [])
        if all(name.lower() != _tracing.TRACEPARENT for name, _ in headers):
            headers += [(name, blob(name, value, data)) for name, value in context.items()]
    start = len(data)
    data += value if type(value) is bytes and isinstance(codec, Raw) else encode(codec, value)
    wire["body"] = (start, len(data))
    return wire


_UNDECODED: Any = object()


class Received(Generic[T]):
    """The fields of a delivery or job. Each is converted only when it is read."""

    __slots__ = ("_codec", "_data", "_row", "_settled", "_source", "_value")

    def __init__(self, source: Any, codec: Codec[T], row: list[Any], data: bytes) -> None:
        self._source = source
        self._codec = codec
        self._row = row
        self._data = data
        self._settled = False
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
    def token(self) -> int:
        """The fencing token: greater than that of every earlier delivery in the subscription."""
        return int(self._row[1])

    @property
    def attempt(self) -> int:
        """Counts from 1."""
        return int(self._row[2])

    @property
    def published_at(self) -> datetime:
        return datetime.fromtimestamp(self._row[3] / 1000, timezone.utc)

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

    def __repr__(self) -> str:
        return f"<{type(self).__name__} position={self.position} attempt={self.attempt}>"

    def _bytes(self, blob: str | list[int]) -> bytes:
        return blob.encode() if isinstance(blob, str) else self._data[blob[0] : blob[1]]

    def _held(self) -> object:
        """Names the message in a transaction."""
        return {"delivery": (self._source._id, self._row[:2])}


RELEASE: object = {"release": {}}


# Outcomes are returned or raised. They are not frozen, because Python sets attributes of an exception.
@dataclass(unsafe_hash=True)
class Retry(Exception):
    """Counts a failed attempt, and delivers the message again after `after` or the backoff."""

    after: Duration | None = None
    reason: str = ""

    def _wire(self) -> object:
        return {"retry": {"after_ms": millis("after", self.after), "reason": text("reason", self.reason)}}


@dataclass(unsafe_hash=True)
class Park(Exception):
    """Sets the message aside as a dead letter, until it is redriven."""

    reason: str = ""

    def _wire(self) -> object:
        return {"park": {"reason": text("reason", self.reason)}}


@dataclass(unsafe_hash=True)
class Snooze(Exception):
    """Delivers the message again after `after`, without counting an attempt."""

    after: Duration

    def __post_init__(self) -> None:
        self.args = (self.after,)  # for pickle

    def _wire(self) -> object:
        return {"release": {"after_ms": seconds("after", self.after) * 1000}}
