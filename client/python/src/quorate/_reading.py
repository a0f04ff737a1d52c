"""Reads messages without leasing them, a page at a time."""

import weakref
from abc import abstractmethod
from collections import deque
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import suppress
from typing import Any, TypeVar

from . import errors
from ._codec import Codec, T
from ._link import Link, block, log, next_id
from ._message import BaseMessage
from ._status import Failure, failures

LOG_PAGE = 256
LOG_WAIT_MS = 60_000

M = TypeVar("M")


class _Listed(BaseMessage[T]):
    __slots__ = ("_wire",)

    def __init__(self, codec: Codec[T], wire: dict[str, Any], data: bytes) -> None:
        super().__init__(codec, wire["message"], data)
        self._wire = wire


class Stored(_Listed[T]):
    """A message from `Queue.read`."""

    __slots__ = ()

    @property
    def missing(self) -> Sequence[range]:
        """The positions between the previous message and this one that are no longer stored."""
        return [range(int(first), int(end)) for first, end in self._wire["missing"]]


class Parked(_Listed[T]):
    """A dead letter."""

    __slots__ = ()

    @property
    def attempt(self) -> int:
        """Counts from 1."""
        return int(self._row[2])

    @property
    def failures(self) -> Sequence[Failure]:
        """The last eight, oldest first."""
        return failures(self._wire["failures"])

    @property
    def reason(self) -> str:
        """That of the last failure, if there was one."""
        return self.failures[-1].reason if self._wire["failures"] else ""

    @property
    def with_key(self) -> bool:
        """Whether it is parked only because an earlier message with its key is."""
        return bool(self._wire["with_key"])


class Pages(AsyncIterator[M]):
    """Not a generator, because an error or a cancellation would end that."""

    def __init__(self, link: Link, place: tuple[str, str], codec: Codec[Any]) -> None:
        self._link, self._place, self._codec = link, place, codec
        self._page: deque[M] = deque()
        self._has_more = True

    async def __anext__(self) -> M:
        while self._has_more and not self._page:
            await self._fetch()
        if not self._page:
            raise StopAsyncIteration
        return self._page.popleft()

    @abstractmethod
    async def _fetch(self) -> None: ...

    async def _look(self, kind: Any, look: object, given: bytes = b"") -> Any:
        page, data = await self._link.call("inspect", (*self._place, look), given)
        self._page.extend(kind(self._codec, one, data) for one in page["messages"])
        return page


class ParkedPages(Pages[Parked[Any]]):
    def __init__(
        self, link: Link, place: tuple[str, str], codec: Codec[Any], which: object, data: bytes
    ) -> None:
        super().__init__(link, place, codec)
        self._which, self._data, self._from = which, data, None

    async def _fetch(self) -> None:
        look = {"parked": {"which": self._which, "from": self._from}}
        self._from = (await self._look(Parked, look, self._data))["next"]
        self._has_more = self._from is not None


def _close_reader(link: Link, id: int) -> None:
    with suppress(errors.ForkedError):
        link.post("reader.close", str(id))


class LogPages(Pages[Stored[T]]):
    def __init__(self, link: Link, queue: str, codec: Codec[T], start: object, follow: bool) -> None:
        super().__init__(link, (queue, ""), codec)
        self._follow = follow
        self._ask = {
            "id": (id := next_id()),
            "number": 0,
            "start": start,
            "count": LOG_PAGE,
            "follow": follow,
        }
        # The native reader of a partitioned queue stays open between pages.
        weakref.finalize(self, _close_reader, link, id).atexit = False
        # The first call does not wait, so that "latest" is a position before anything can be cancelled.
        self._wait_ms: int | None = None

    async def _fetch(self) -> None:
        try:
            page = await self._look(Stored, {"log": {**self._ask, "wait_ms": self._wait_ms}})
            self._ask["number"] = page["number"]
            if page["next"]:
                self._ask["start"] = {"position": page["next"]}
        except (errors.NoLeaderError, errors.TimeoutError) as error:
            if self._wait_ms is None:
                raise
            log.warning("the reader is disconnected; retrying: %s", error)
        self._warn_of_gaps()
        self._wait_ms = LOG_WAIT_MS if self._follow else None
        self._has_more = self._follow or bool(self._page)

    def _warn_of_gaps(self) -> None:
        """One warning for each partition in a page, because there may be a gap before every message."""
        by_partition: dict[int | None, list[range]] = {}
        for message in self._page:
            for gap in message.missing:
                by_partition.setdefault(message.partition, []).append(gap)
        for partition, gaps in by_partition.items():
            where = self._place[0] + ("" if partition is None else f" in partition {partition}")
            found = where, sum(map(len, gaps)), gaps[0][0], gaps[-1][-1]
            log.warning("reading %s: %d of the positions %d to %d are no longer stored", *found)


class Blocking(Iterator[M]):
    def __init__(self, pages: AsyncIterator[M]) -> None:
        self._pages = pages

    def __next__(self) -> M:
        try:
            return block(self._next())
        except StopAsyncIteration:
            raise StopIteration from None

    async def _next(self) -> M:
        return await anext(self._pages)
