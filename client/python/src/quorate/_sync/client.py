"""The client and its key-value store."""

from __future__ import annotations

import copy
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, overload

from .. import aio
from .._codec import Codec, T
from .._link import Link, block
from .._results import Entry
from .._transaction import R
from .._worker import run_all
from ..options import (
    ClientOptions,
    Duration,
)
from .queue import Queue
from .schedules import Schedules
from .worker import Transaction, Worker
from .workflow import Workflow

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack


class _Core(aio.Client):
    _link_type = Link


class Client:
    """A client that threads can share. It connects on first use, and follows the leader.

    Without `endpoints`, it reads `QUORATE_ENDPOINT`, `QUORATE_NAMESPACE` and the security variables.
    """

    def __init__(
        self, endpoints: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]
    ) -> None:
        self._core = _Core(endpoints, **options)
        self._core._link.local_client = lambda partition, started: self._over(
            self._core._view(partition, started)
        )

    def partition(self, partition: int) -> Self:
        """Returns a client bound to one partition. It shares this connection, and needs no closing."""
        return self._over(self._core.partition(partition))

    @property
    def bound_partition(self) -> int | None:
        return self._core.bound_partition

    def _over(self, core: _Core) -> Self:
        view = copy.copy(self)
        view._core = core
        return view

    @overload
    def queue(self, name: str, type: type[T]) -> Queue[T]: ...
    @overload
    def queue(self, name: str, type: Codec[T]) -> Queue[T]: ...
    @overload
    def queue(self, name: str, type: Any = ...) -> Queue[Any]: ...
    def queue(self, name: str, type: Any = Any) -> Queue[Any]:
        """Refers to a queue, without creating it. Types other than `bytes` and `str` are sent as JSON."""
        return Queue(self._core.queue(name, type))

    @overload
    def workflow(self, name: str, input: type[T], result: type[R]) -> Workflow[T, R]: ...
    @overload
    def workflow(self, name: str, input: Any = ..., result: Any = ...) -> Workflow[Any, Any]: ...
    def workflow(self, name: str, input: Any = Any, result: Any = Any) -> Workflow[Any, Any]:
        """Refers to a workflow. As a decorator, it gives the workflow an `async def` function as its code."""
        return Workflow(self._core.workflow(name, input, result))

    def list_queues(self) -> list[str]:
        """Returns the names of the namespace's queues."""
        return block(self._core.list_queues())

    @property
    def kv(self) -> KV:
        return KV(self._core.kv)

    @property
    def schedules(self) -> Schedules:
        return Schedules(self._core.schedules)

    def transaction(self) -> Transaction:
        """Starts a transaction. Nothing is sent before `commit`."""
        return self._core._track(Transaction(self._core._link))

    def run(self, *workers: Worker) -> None:
        """Runs workers until Ctrl-C, SIGTERM or the end of one of them, and lets the handlers finish."""
        block(run_all(workers))

    def close(self) -> None:
        """Stops workers, flushes producers and detaches consumers."""
        block(self._core.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        block(self._core.__aexit__(kind, error, traceback))


class KV:
    """The namespace's key-value store. Transactions write it together with messages."""

    def __init__(self, core: aio.KV) -> None:
        self._core = core

    def get(self, key: str) -> Entry | None:
        """Returns `None` if the key does not exist."""
        return block(self._core.get(key))

    def get_many(self, keys: Iterable[str]) -> dict[str, Entry]:
        """Returns the keys that exist, from one snapshot."""
        return block(self._core.get_many(keys))

    def list(self, prefix: str = "") -> Iterator[Entry]:
        """Iterates in the order of the keys. It reads a page at a time, so it is not a snapshot."""
        after, more = "", True
        while more:
            entries, more = block(self._core._read(list={"prefix": prefix, "after": after}))
            for entry in entries:
                after = entry.key
                yield entry

    def wait(self, key: str, version: int = 0, *, timeout: Duration | None = None) -> Entry | None:
        """Returns the current entry once its version differs (0 means absent), or after `timeout`."""
        return block(self._core.wait(key, version, timeout=timeout))

    def put(self, key: str, value: object, *, ttl: Duration | None = None) -> int:
        """Stores bytes as they are, and anything else as JSON. Returns the new version."""
        return block(self._core.put(key, value, ttl=ttl))

    def delete(self, key: str) -> None:
        """Deletes the key if it exists."""
        block(self._core.delete(key))
