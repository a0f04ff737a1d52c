"""The producers behind `Queue.publish`: one per queue, content type and partition, opened on first use."""

import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, TypeAlias

from .._codec import Codec
from .._link import Link
from ..errors import QuorateError
from ..options import MessageOptions
from ._producer import Producer, Result

# Beyond this, idle producers are closed, the least recently used first.
OPEN_MAX = 256
# These fail a message, and leave its producer usable.
OF_MESSAGE = {"CONFIG", "ENCODE", "INVALID", "NO_SPACE", "QUEUE_FULL", "QUOTA_REACHED"}
NEVER_RESENT = {"OUTCOME_UNKNOWN", "MESSAGES_LOST", "IN_TRANSIT"}

Key: TypeAlias = tuple[str, str, int | None]


class _Shared(Producer[Any]):
    users = 0

    async def _end_close(self, deadline: float | None) -> None:
        with suppress(QuorateError):  # each publisher has had its own result
            await super()._end_close(deadline)


class SharedProducers:
    def __init__(self, link: Link) -> None:
        self._link, link.on_fork = link, self._reset
        self._reset()

    def _reset(self) -> None:
        self._lock = threading.RLock()
        self._open: dict[Key, _Shared] = {}

    async def publish(
        self, link: Link, queue: str, codec: Codec[Any], values: Sequence[Any], options: MessageOptions
    ) -> list[Result]:
        key = (queue, codec.content_type, link.partition)
        for _ in range(2):
            producer, is_broken = self._borrow(link, key, codec), False
            try:
                results = await producer._publish(codec, values, options)
                reasons = [result.reason for result in results if isinstance(result, QuorateError)]
                is_broken = not OF_MESSAGE.issuperset(reasons)
            finally:
                self._give_back(key, producer, is_broken)
            # A producer that had failed before this call has sent nothing, so a new one can.
            is_unsent = len(reasons) == len(results) and NEVER_RESENT.isdisjoint(reasons)
            if not (is_broken and is_unsent and producer._failed_at_once):
                break
        return results

    def _borrow(self, link: Link, key: Key, codec: Codec[Any]) -> _Shared:
        self._link.renew()
        with self._lock:
            producer = self._open.pop(key, None)
            if producer and not producer.users and producer._opening.done() and not producer._opening.ok:
                producer._abandon()
                producer = None
            producer = self._open[key] = producer or _Shared(link, key[0], codec, {})
            producer.users += 1
            if (excess := len(self._open) - OPEN_MAX) > 0:
                for idle in [key for key, other in self._open.items() if not other.users][:excess]:
                    self._open.pop(idle)._abandon()
            return producer

    def _give_back(self, key: Key, producer: _Shared, is_broken: bool) -> None:
        with self._lock:
            producer.users -= 1
            if is_broken and self._open.get(key) is producer:
                del self._open[key]
            if not producer.users and self._open.get(key) is not producer:
                producer._abandon()
