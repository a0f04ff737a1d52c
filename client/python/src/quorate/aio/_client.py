"""The client."""

from __future__ import annotations

import copy
import json
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, TypeVar, overload

from .. import _native
from .._codec import Codec, T, codec_for, json_codec
from .._dispatcher import Dispatcher
from .._link import BoundLink, Link, LoopLink
from .._resource import close_all
from .._transaction import BaseTransaction, R, Started
from .._wire import PARTITIONS_MAX, convert, dump, integer
from .._worker import run_all
from ..errors import _from_wire
from ..options import ClientOptions
from ._kv import KV
from ._queue import Queue
from ._schedules import Schedules
from ._shared import SharedProducers
from ._worker import Transaction, Worker
from ._workflow import Workflow

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

Tx = TypeVar("Tx", bound=BaseTransaction)


def _connect(settings: str) -> _native.Engine:
    try:
        return _native.Engine(settings)
    except ValueError as error:
        raise _from_wire(json.loads(str(error))) from None


class Client:
    """A client for one event loop. It connects on first use, and follows the leader.

    Without `endpoints`, it reads `QUORATE_ENDPOINT`, `QUORATE_NAMESPACE` and the security variables.
    """

    _link_type: type[Link] = LoopLink
    _is_view = False
    # The client of `job.local()` reports its transactions to the job, so that a forgotten one fails it.
    _started: Started | None = None

    def __init__(
        self, endpoints: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]
    ) -> None:
        if isinstance(endpoints, str):
            endpoints = [endpoint.strip() for endpoint in endpoints.split(",")]
        settings = dump({"endpoints": endpoints, **convert(options, ClientOptions, bytearray())})
        self._link = self._link_type(lambda: _connect(settings))
        self._shared = SharedProducers(self._link)
        self._link.local_client = self._view

    def partition(self, partition: int) -> Self:
        """Returns a client bound to one partition. It shares this connection, and needs no closing."""
        return self._view(integer("partition", partition, most=PARTITIONS_MAX - 1), self._started)

    @property
    def bound_partition(self) -> int | None:
        return self._link.partition

    def _view(self, partition: int | None, started: Started | None) -> Self:
        view = copy.copy(self)
        view._link = self._link if partition is None else BoundLink(self._link, partition)
        view._is_view, view._started = True, started
        return view

    def _track(self, transaction: Tx) -> Tx:
        if self._started is not None:
            self._started.add(transaction)
        return transaction

    @overload
    def queue(self, name: str, type: type[T]) -> Queue[T]: ...
    @overload
    def queue(self, name: str, type: Codec[T]) -> Queue[T]: ...
    @overload
    def queue(self, name: str, type: Any = ...) -> Queue[Any]: ...
    def queue(self, name: str, type: Any = Any) -> Queue[Any]:
        """Refers to a queue, without creating it. Types other than `bytes` and `str` are sent as JSON."""
        return Queue(self._link, self._shared, name, codec_for(type))

    @overload
    def workflow(self, name: str, input: type[T], result: type[R]) -> Workflow[T, R]: ...
    @overload
    def workflow(self, name: str, input: Any = ..., result: Any = ...) -> Workflow[Any, Any]: ...
    def workflow(self, name: str, input: Any = Any, result: Any = Any) -> Workflow[Any, Any]:
        """Refers to a workflow. As a decorator, it gives the workflow an `async def` function as its code."""
        return Workflow(Queue(self._link, self._shared, name, json_codec(input)), json_codec(result))

    async def list_queues(self) -> list[str]:
        """Returns the names of the namespace's queues."""
        return list((await self._link.call("admin", ("", "", "list_queues")))[0])

    @property
    def kv(self) -> KV:
        return KV(self._link)

    @property
    def schedules(self) -> Schedules:
        return Schedules(self._link)

    def transaction(self) -> Transaction:
        """Starts a transaction. Nothing is sent before `commit`."""
        return self._track(Transaction(self._link))

    async def run(self, *workers: Worker) -> None:
        """Runs workers until Ctrl-C, SIGTERM or the end of one of them, and lets the handlers finish."""
        await run_all(workers)

    async def close(self) -> None:
        """Stops workers, flushes producers and detaches consumers."""
        await self.__aexit__(None, None, None)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if self._is_view:
            return
        if self._link.is_forked():  # this process has not used it
            self._link.is_closed = True
            return
        try:
            # Workers first, because their handlers may still publish.
            await close_all([one for one in list(self._link.resources) if isinstance(one, Dispatcher)], error)
        except BaseException as failure:
            error = failure
            raise
        finally:
            try:
                await close_all(list(self._link.resources), error)
            finally:
                self._link.close()
