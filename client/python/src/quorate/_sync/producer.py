"""Producers."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Generic

from .. import aio
from .._codec import T
from .._link import block
from .._message import Message
from .._resource import close_all
from .._results import Receipt
from ..options import (
    Duration,
    MessageOptions,
)

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack


class Pending:
    """A message on its way."""

    __slots__ = ("_core",)

    def __init__(self, core: aio.Pending) -> None:
        self._core = core

    def done(self) -> bool:
        """Whether the message has been stored or has failed."""
        return self._core.done()

    def result(self, timeout: Duration | None = None) -> Receipt:
        """Waits for the receipt. After `timeout` it raises `TimeoutError`, and can be called again."""
        return block(self._core.result(timeout))


class Producer(Generic[T]):
    """Stores each message once, in the order of the calls, across disconnects and leader changes."""

    def __init__(self, core: aio.Producer[T]) -> None:
        self._core = core

    @property
    def session(self) -> str:
        return self._core.session

    @property
    def last_seq(self) -> int:
        """How many messages earlier holders of the session had stored."""
        return self._core.last_seq

    def send(self, value: T | Message[T], **options: Unpack[MessageOptions]) -> Pending:
        """Sends without waiting for the receipt. It waits only while the window is full."""
        return Pending(block(self._core.send(value, **options)))

    def publish(self, value: T | Message[T], **options: Unpack[MessageOptions]) -> Receipt:
        """Returns once a majority has the message on disk."""
        return block(self._core.publish(value, **options))

    def publish_many(self, values: Iterable[T | Message[T]]) -> list[Receipt]:
        """Publishes in order, not atomically. If some fail, `PublishError` has the result of each."""
        return block(self._core.publish_many(values))

    def flush(self) -> None:
        """Waits for all messages. Raises the first failure of a `send` whose result nobody has read."""
        block(self._core.flush())

    def close(self, *, keep_session: bool = False) -> None:
        """Flushes and ends the session. Leaving a `with` block or closing the client keeps a named one."""
        block(self._core.close(keep_session=keep_session))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        block(close_all([self._core], error))
