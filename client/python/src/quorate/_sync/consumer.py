"""Consumers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Generic

from .. import aio
from .._codec import T
from .._delivery import BaseBatch, BaseDelivery
from .._link import block, deadline_in
from .._message import RELEASE, Park, Retry, Snooze
from .._resource import close_all
from .._wire import integer
from ..options import (
    Duration,
)

if TYPE_CHECKING:
    from typing_extensions import Self


class Delivery(BaseDelivery[T]):
    """A leased message. Settle it once; after its lease has ended, that raises `StaleLeaseError`."""

    __slots__ = ()

    def ack(self) -> None:
        """Finishes the message, and waits until a majority has stored that."""
        block(self._settle("ack"))

    def retry(self, after: Duration | None = None, reason: str = "") -> None:
        """Counts a failed attempt, and delivers the message again after `after` or the backoff."""
        block(self._settle(Retry(after, reason)._wire()))

    def release(self) -> None:
        """Gives the message back without counting an attempt."""
        block(self._settle(RELEASE))

    def snooze(self, after: Duration) -> None:
        """Delivers the message again after `after`, without counting an attempt."""
        block(self._settle(Snooze(after)._wire()))

    def park(self, reason: str = "") -> None:
        """Sets the message aside as a dead letter."""
        block(self._settle(Park(reason)._wire()))

    def extend(self, by: Duration | None = None) -> None:
        """Renews the lease, by default for the subscription's lease duration."""
        block(self._extend(by))


class Batch(BaseBatch[Delivery[T]]):
    """One or more deliveries."""

    def ack(self) -> None:
        """Acknowledges those that are not settled yet. `SettleError` names any that failed."""
        block(self._ack())


class Consumer(Generic[T]):
    """Iterates over deliveries until it is closed, and waits out the loss of a leader."""

    def __init__(self, core: aio.Consumer[T]) -> None:
        self._core = core

    def receive(self, timeout: Duration | None = None) -> Delivery[T] | None:
        """Returns the next delivery, or `None` after `timeout`."""
        taken: list[Delivery[T]] = block(self._core._take(Delivery, 1, deadline_in(timeout)))
        return taken[0] if taken else None

    def batches(self, size: int = 256) -> Iterator[Batch[T]]:
        """Iterates over what has arrived, up to `size` at a time. It never waits for a batch to fill."""
        while taken := block(self._core._next(Delivery, integer("size", size, least=1))):
            yield Batch(taken)

    def flush(self) -> None:
        """Waits for every `ack_nowait` so far. `SettleError` names any that failed."""
        block(self._core.flush())

    def close(self) -> None:
        """Flushes, and releases the messages that are not settled."""
        block(self._core.close())

    def __iter__(self) -> Iterator[Delivery[T]]:
        return self

    def __next__(self) -> Delivery[T]:
        taken: list[Delivery[T]] = block(self._core._next(Delivery, 1))
        if not taken:
            raise StopIteration
        return taken[0]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        block(close_all([self._core], error))
