"""Consumers."""

from collections.abc import AsyncIterator, Sequence
from typing import Generic

from .. import errors
from .._codec import Codec, T
from .._delivery import BaseBatch, BaseDelivery, D, raise_failures
from .._failure import describe, stack
from .._link import Link, Op, deadline_in, log
from .._message import RELEASE, Outcome, Park, Retry, Snooze
from .._resource import Session, close_all
from .._wire import convert, integer
from ..options import ConsumerOptions, Duration


class Delivery(BaseDelivery[T]):
    """A leased message. Settle it once; after its lease has ended, that raises `StaleLeaseError`."""

    __slots__ = ()

    async def ack(self) -> None:
        """Finishes the message, and waits until a majority has stored that."""
        await self._settle("ack")

    async def retry(self, after: Duration | None = None, reason: str = "") -> None:
        """Counts a failed attempt, and delivers the message again after `after` or the backoff."""
        await self._settle(Retry(after, reason)._wire())

    async def release(self) -> None:
        """Gives the message back without counting an attempt."""
        await self._settle(RELEASE)

    async def snooze(self, after: Duration) -> None:
        """Delivers the message again after `after`, without counting an attempt."""
        await self._settle(Snooze(after)._wire())

    async def park(self, reason: str = "") -> None:
        """Sets the message aside as a dead letter."""
        await self._settle(Park(reason)._wire())

    async def extend(self, by: Duration | None = None) -> None:
        """Renews the lease, by default for the subscription's lease duration."""
        await self._extend(by)


class Batch(BaseBatch[Delivery[T]]):
    """One or more deliveries."""

    async def ack(self) -> None:
        """Acknowledges those that are not settled yet. `SettleError` names any that failed."""
        await self._ack()


class Consumer(Session, Generic[T]):
    """Iterates over deliveries until it is closed, and waits out the loss of a leader."""

    def __init__(self, link: Link, queue: str, codec: Codec[T], options: ConsumerOptions) -> None:
        self._codec = codec
        self._in_hand: Sequence[BaseDelivery[T]] = ()
        wire = convert(options, ConsumerOptions, bytearray())
        self._queue, self._subscription = queue, wire.get("subscription") or "default"
        super().__init__(link, "consumer.open", {"queue": queue, **wire})

    async def receive(self, timeout: Duration | None = None) -> Delivery[T] | None:
        """Returns the next delivery, or `None` after `timeout`."""
        taken: list[Delivery[T]] = await self._take(Delivery, 1, deadline_in(timeout))
        return taken[0] if taken else None

    def __aiter__(self) -> AsyncIterator[Delivery[T]]:
        return self

    async def __anext__(self) -> Delivery[T]:
        taken: list[Delivery[T]] = await self._next(Delivery, 1)
        if not taken:
            raise StopAsyncIteration
        return taken[0]

    def batches(self, size: int = 256) -> AsyncIterator[Batch[T]]:
        """Iterates over what has arrived, up to `size` at a time. It never waits for a batch to fill."""
        return _Batches(self, integer("size", size, least=1))

    async def flush(self) -> None:
        """Waits for every `ack_nowait` so far. `SettleError` names any that failed."""
        failed, _ = await self._link.call("consumer.flush", self._id)
        raise_failures(failed)

    async def close(self) -> None:
        """Flushes, and releases the messages that are not settled."""
        await close_all([self])

    async def _take(self, kind: type[D], most: int, deadline: float | None) -> list[D]:
        self._in_hand = ()
        await self._link.cooperate()
        while True:
            # Nothing is awaited between taking and returning, so a cancellation loses no message.
            taken = self._link.post("consumer.take", f"[{self._id},{most}]")
            if rows := taken.value():
                self._in_hand = deliveries = [kind(self, self._codec, row, taken.data) for row in rows]
                return deliveries
            readable = self._link.start("consumer.wait", self._id)
            try:
                if not await self._link.wait(readable, deadline):
                    return []
            finally:
                readable.cancel()

    async def _next(self, kind: type[D], most: int) -> list[D]:
        while True:
            try:
                return await self._take(kind, most, None)
            except errors.ClosedError:
                return []
            except (errors.NoLeaderError, errors.TimeoutError) as error:
                log.warning("the consumer is disconnected; retrying: %s", error)

    def _close_op(self) -> Op:
        return self._link.start("consumer.close", self._id)

    async def _begin_close(self, cause: BaseException | None) -> None:
        held, self._in_hand = self._in_hand, ()
        leases = [delivery._lease() for delivery in held if not delivery._settled]
        try:
            # Releasing it would let a message that crashes the program come back for ever.
            if leases and isinstance(cause, Exception):
                outcome = cause if isinstance(cause, Outcome) else Retry(reason=describe(cause))
                await self._link.call("consumer.settle", (self._id, leases, outcome._wire(stack(cause))))
        except errors.QuorateError as error:
            log.warning("while closing: %s", error)
        finally:
            self._start_closing()

    async def _end_close(self, deadline: float | None) -> None:
        if await self._link.wait(closing := self._start_closing(), deadline):
            raise_failures(closing.value())


class _Batches(AsyncIterator[Batch[T]]):
    """Not a generator, because a cancellation would end that."""

    def __init__(self, consumer: Consumer[T], size: int) -> None:
        self._consumer, self._size = consumer, size

    async def __anext__(self) -> Batch[T]:
        if taken := await self._consumer._next(Delivery, self._size):
            return Batch(taken)
        raise StopAsyncIteration
