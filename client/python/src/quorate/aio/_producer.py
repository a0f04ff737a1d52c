"""Producers."""

from __future__ import annotations

from collections import deque
from collections.abc import Generator, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, cast

from .. import errors
from .._codec import BINARY, Codec, T
from .._link import Link, Op, deadline_in, log
from .._message import Message, outgoing
from .._resource import Session, close_all, is_interrupt
from .._results import Receipt
from .._wire import convert
from ..errors import QuorateError
from ..options import Duration, MessageOptions, ProducerOptions

if TYPE_CHECKING:
    from typing_extensions import Unpack

WINDOW = 1024
WINDOW_BYTES = 64 << 20
# The size of the native calls of `publish_many`.
CHUNK = 256
CHUNK_BYTES = 1 << 20
UNSEEN_MAX = 1024

Result: TypeAlias = Receipt | QuorateError


def listed(values: Iterable[T]) -> list[T]:
    """An iterator that raises does so before anything is sent."""
    if isinstance(values, (str, Mapping, *BINARY)):
        raise errors.ConfigError(f"expected several values, not one {type(values).__name__}")
    return list(values)


def receipt(results: list[Result]) -> Receipt:
    if isinstance(result := results[0], QuorateError):
        raise result
    return result


def receipts(results: list[Result]) -> list[Receipt]:
    if failed := [result for result in results if type(result) is not Receipt]:
        error = errors.PublishError(f"{len(failed)} of {len(results)} messages failed: {failed[0]}")
        raise errors._partial(error, cast(QuorateError, failed[0]), results=results)
    return cast("list[Receipt]", results)


class Pending:
    """A message on its way. Await it for the receipt; cancelling that does not recall the message."""

    __slots__ = ("_before", "_count", "_op", "_producer", "_seen")

    def __init__(self, producer: Producer[Any], op: Op, count: int, seen: bool) -> None:
        self._producer, self._op, self._count = producer, op, count
        self._before, self._seen = producer._sent, seen

    def done(self) -> bool:
        """Whether the message has been stored or has failed."""
        return self._op.done()

    async def result(self, timeout: Duration | None = None) -> Receipt:
        """Waits for the receipt. After `timeout` it raises `TimeoutError`, and can be called again."""
        if not await self._producer._link.wait(self._op, deadline_in(timeout)):
            raise errors.TimeoutError("the message is not confirmed yet")
        self._seen = True
        self._producer._unseen.pop(self, None)
        return receipt(self._results())

    def __await__(self) -> Generator[Any, None, Receipt]:
        return self.result().__await__()

    def _has_failed(self) -> bool:
        return "{" in self._op.json  # only errors are objects

    def _results(self) -> list[Result]:
        try:
            runs = self._op.value()
        except QuorateError as error:
            return [error] * self._count
        results: list[Result] = []
        for run in runs:
            if isinstance(run, dict):
                results.append(errors._from_wire(run))
            else:
                queue, first, (_, count, duplicate, partition) = self._producer._queue, int(run[0]), run
                results += [Receipt(queue, it, duplicate, partition) for it in range(first, first + count)]
        return results


class Producer(Session, Generic[T]):
    """Stores each message once, in the order of the calls, across disconnects and leader changes."""

    def __init__(self, link: Link, queue: str, codec: Codec[T], options: ProducerOptions) -> None:
        wire = {"window": WINDOW, **convert(options, ProducerOptions, bytearray())}
        self._queue, self._codec, self._window = queue, codec, wire["window"]
        self._keep = "session" in wire
        self._turn = link.lock()
        self._in_flight: deque[Pending] = deque()
        self._sent = (0, 0)  # messages and bytes
        self._unseen: dict[Pending, None] = {}  # failures that nobody has asked for
        self._failed_at_once = False
        super().__init__(link, "producer.open", {"queue": queue, "content_type": codec.content_type, **wire})

    @property
    def session(self) -> str:
        return str(self._opening.value()["session"])

    @property
    def last_seq(self) -> int:
        """How many messages earlier holders of the session had stored."""
        return int(self._opening.value()["last_seq"])

    async def send(self, value: T | Message[T], **options: Unpack[MessageOptions]) -> Pending:
        """Sends without waiting for the receipt. It waits only while the window is full."""
        data = bytearray()
        message = outgoing(self._codec, value, options, data)
        async with self._turn:
            return await self._submit([message], data, seen=False)

    async def publish(self, value: T | Message[T], **options: Unpack[MessageOptions]) -> Receipt:
        """Returns once a majority has the message on disk."""
        return await (await self.send(value, **options)).result()

    async def publish_many(self, values: Iterable[T | Message[T]]) -> list[Receipt]:
        """Publishes in order, not atomically. If some fail, `PublishError` has the result of each."""
        return receipts(await self._publish(self._codec, listed(values), {}))

    async def flush(self) -> None:
        """Waits for all messages. Raises the first failure of a `send` whose result nobody has read."""
        async with self._turn:
            earlier = list(self._in_flight)
            if not all(pending.done() for pending in earlier):
                self._link.start("producer.skip_linger", self._id)
        for pending in earlier:
            await self._link.wait(pending._op)
        async with self._turn:
            while self._in_flight and self._in_flight[0].done():
                await self._retire()
            unseen, self._unseen = list(self._unseen), {}
        if unseen:
            receipt(unseen[0]._results())

    async def close(self, *, keep_session: bool = False) -> None:
        """Flushes and ends the session. Leaving a `with` block or closing the client keeps a named one."""
        self._keep = bool(keep_session)
        await close_all([self])

    async def _publish(self, codec: Codec[T], values: Sequence[Any], options: MessageOptions) -> list[Result]:
        parts: list[Pending | QuorateError] = []
        chunk, data = [], bytearray()
        # One turn for all chunks, so that no later call, flush or close gets between them.
        async with self._turn:
            for count, value in enumerate(values, 1):
                invalid = None
                try:
                    chunk.append(outgoing(codec, value, options, data))
                except QuorateError as error:
                    invalid = error
                if invalid or count % CHUNK == 0 or len(data) >= CHUNK_BYTES or count == len(values):
                    if chunk:
                        parts.append(await self._submit(chunk, data, seen=True))
                    if invalid:
                        parts.append(invalid)
                    chunk, data = [], bytearray()
        results: list[Result] = []
        for part in parts:
            if isinstance(part, Pending):
                await self._link.wait(part._op)
                results += part._results()
            else:
                results.append(part)
        return results

    async def _submit(self, messages: Sequence[object], data: bytearray, seen: bool) -> Pending:
        """The caller holds the turn."""
        if self._opening.call:  # a shared producer
            await self._link.wait(self._opening)
        if not self._opening.ok:
            return Pending(self, self._opening, len(messages), seen)
        await self._link.cooperate()
        count, size = self._sent
        while self._in_flight:
            count_done, size_done = self._in_flight[0]._before
            if count - count_done < self._window and size - size_done < WINDOW_BYTES:
                break
            await self._retire()
        op = self._link.start("producer.publish", (self._id, messages), data)
        pending = Pending(self, op, len(messages), seen)
        self._failed_at_once = op.call is None and pending._has_failed()
        if self._failed_at_once and not seen:
            receipt(pending._results())
        self._in_flight.append(pending)
        self._sent = (count + len(messages), size + len(data))
        return pending

    async def _retire(self) -> None:
        oldest = self._in_flight[0]
        await self._link.wait(oldest._op)
        if not oldest._seen and oldest._has_failed() and len(self._unseen) < UNSEEN_MAX:
            self._unseen[oldest] = None
        self._in_flight.popleft()

    def _close_op(self) -> Op:
        return self._link.start("producer.close", (self._id, self._keep))

    async def _begin_close(self, cause: BaseException | None) -> None:
        if is_interrupt(cause):
            self._start_closing()
        else:
            async with self._turn:  # calls that wait for the window go first
                self._start_closing()

    async def _end_close(self, deadline: float | None) -> None:
        if await self._link.wait(closing := self._start_closing(), deadline):
            await self.flush()
            closing.value()
        else:
            log.warning("closing was interrupted; unconfirmed messages for %s may not be stored", self._queue)
