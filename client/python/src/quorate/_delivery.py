"""Settles a consumer's messages."""

from collections.abc import Iterator, Sequence
from typing import Any, TypeVar, overload

from ._codec import T
from ._message import Received
from ._wire import dump, millis
from .errors import QuorateError, SettleError, _from_wire, _partial
from .options import Duration


def raise_failures(failed: list[dict[str, Any]]) -> None:
    if failed:
        failures: dict[int, QuorateError] = {}
        by_partition: dict[int | None, dict[int, QuorateError]] = {}
        for one in failed:
            position, cause = int(one["position"]), _from_wire(one["error"])
            failures.setdefault(position, cause)
            by_partition.setdefault(one["partition"], {})[position] = cause
        first = next(iter(failures.values()))
        error = SettleError(f"{len(failed)} of the settles failed: {first}")
        raise _partial(error, first, failures=failures, by_partition=by_partition)


class BaseDelivery(Received[T]):
    __slots__ = ()

    def ack_nowait(self) -> None:
        """Acknowledges in the background. The consumer's `flush` and `close` raise a failure."""
        self._settled = True
        if failed := self._ack_later([self._lease()]):
            raise _from_wire(failed[0]["error"])

    def _ack_later(self, leases: list[Any]) -> list[dict[str, Any]]:
        op = self._source._link.post("consumer.ack_later", dump((self._source._id, leases)))
        failed: list[dict[str, Any]] = op.value() if op.call is None else []
        return failed

    async def _settle(self, how: object) -> None:
        self._settled = True
        failed, _ = await self._source._link.call("consumer.settle", (self._source._id, [self._lease()], how))
        if failed:
            raise _from_wire(failed[0]["error"])

    async def _extend(self, by: Duration | None) -> None:
        await self._source._link.call("consumer.extend", (self._source._id, self._lease(), millis("by", by)))


D = TypeVar("D", bound=BaseDelivery[Any])


class BaseBatch(Sequence[D]):
    def __init__(self, deliveries: list[D]) -> None:
        self._deliveries = deliveries

    def __len__(self) -> int:
        return len(self._deliveries)

    def __iter__(self) -> Iterator[D]:
        # An exception in a loop over the batch counts only against the message of that turn.
        consumer = self._deliveries[0]._source
        for delivery in self._deliveries:
            consumer._in_hand = (delivery,)
            yield delivery
        consumer._in_hand = self._deliveries

    @overload
    def __getitem__(self, index: int) -> D: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[D]: ...
    def __getitem__(self, index: int | slice) -> D | Sequence[D]:
        return self._deliveries[index]

    def ack_nowait(self) -> None:
        """Like `ack`, in the background. The consumer's `flush` and `close` raise a failure."""
        raise_failures(self._deliveries[0]._ack_later(self._claim()))

    async def _ack(self) -> None:
        consumer = self._deliveries[0]._source
        failed, _ = await consumer._link.call("consumer.settle", (consumer._id, self._claim(), "ack"))
        raise_failures(failed)

    def _claim(self) -> list[Any]:
        leases = [delivery._lease() for delivery in self._deliveries if not delivery._settled]
        for delivery in self._deliveries:
            delivery._settled = True
        return leases
