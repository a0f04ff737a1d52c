"""Workflows."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from typing import TYPE_CHECKING, Any, TypeVar, overload

from .. import aio
from .._codec import T
from .._link import block
from .._reading import Blocking
from .._transaction import BaseWorkflow, R
from .._workflow import definition
from .._workflow.results import Mismatch, RunDetails, RunInfo, RunState, Started
from .._workflow.run import Run
from ..options import Duration, QueueOptions, WorkflowWorkerOptions
from .worker import Worker

if TYPE_CHECKING:
    from typing_extensions import Unpack

In = TypeVar("In")
Out = TypeVar("Out")


class Workflow(BaseWorkflow[T, R]):
    """A workflow's name, its types and, once it has decorated a function, its code.

    Runs with the same key execute one at a time, in the order in which they were started. A call that
    names a run by its id searches all partitions, unless it also gets the run's key.
    """

    def __init__(self, core: aio.Workflow[T, R]) -> None:
        self._core = core
        super().__init__(core.name, core._codec, core._result_codec, core._partition)

    @overload
    def __call__(self, function: Callable[[Run, In], Awaitable[Out]], /) -> Workflow[In, Out]: ...
    @overload
    def __call__(self, function: Callable[[Run], Awaitable[Out]], /) -> Workflow[None, Out]: ...
    def __call__(self, function: Callable[..., Awaitable[Any]], /) -> Workflow[Any, Any]:
        """Makes a function the workflow's code. Its annotations give the types that are not known yet."""
        return Workflow(self._core(function))

    def create(
        self, *, unread: str | None = None, shards: int | None = None, **options: Unpack[QueueOptions]
    ) -> bool:
        """Returns false if it already exists with these settings. Workers and starts use the defaults.

        `max_attempts` and `backoff` apply to local steps. The queue `unread` gets the signals that a run
        has not received when it ends.
        """
        return block(self._core.create(unread=unread, shards=shards, **options))

    def worker(self, **options: Unpack[WorkflowWorkerOptions]) -> Worker:
        """Returns a worker that executes its runs. It is not running yet."""
        core = self._core
        worker: Worker = definition.new_worker(Worker, core._link, core.name, core._own_code(), options)
        return worker

    def check(self) -> list[Mismatch]:
        """Replays all unfinished runs, and returns those that this code cannot continue.

        It executes no step and changes nothing, so use it before a deployment.
        """
        return block(self._core.check())

    @overload
    def start(
        self: Workflow[None, R], *, id: str | None = None, key: str | bytes | None = None
    ) -> Started: ...
    @overload
    def start(self, value: T, *, id: str | None = None, key: str | bytes | None = None) -> Started: ...
    def start(self, value: Any = None, *, id: str | None = None, key: str | bytes | None = None) -> Started:
        """Starts a run, unless the workflow still has one with this id and key. The default id is random."""
        return block(self._core.start(value, id=id, key=key))

    def signal(
        self,
        run: str | Started,
        event: str,
        value: object = None,
        *,
        key: str | bytes | None = None,
        signal_id: str | None = None,
    ) -> bool:
        """Sends a signal, which the run keeps until it waits for that event.

        Returns false if the run already has a signal with this `signal_id`.
        """
        return block(self._core.signal(run, event, value, key=key, signal_id=signal_id))

    def result(
        self, run: str | Started, *, key: str | bytes | None = None, timeout: Duration | None = None
    ) -> R:
        """Waits for a run's result. Raises `RunFailedError`, `RunCancelledError` or `RunParkedError`."""
        return block(self._core.result(run, key=key, timeout=timeout))

    def cancel(self, run: str | Started, *, key: str | bytes | None = None, force: bool = False) -> bool:
        """Ends a run's waits, lets its running steps finish, and undoes the successful ones.

        Returns false if it was cancelled before. With `force`, the run ends at once, and nothing is undone.
        """
        return block(self._core.cancel(run, key=key, force=force))

    def resume(
        self, run: str | Started, *, key: str | bytes | None = None, ignore_arguments: bool = False
    ) -> None:
        """Continues a parked run, with new attempts for its steps.

        `ignore_arguments` accepts that recorded steps now get other arguments.
        """
        block(self._core.resume(run, key=key, ignore_arguments=ignore_arguments))

    def show(self, run: str | Started, *, key: str | bytes | None = None) -> RunDetails:
        """Returns a run's state and timeline."""
        return block(self._core.show(run, key=key))

    def runs(self, state: RunState | None = None) -> Iterator[RunInfo]:
        """Iterates over unfinished runs from the oldest, and then over finished ones from the latest.

        It reads a page at a time, so it is not a snapshot.
        """
        return Blocking(self._core.runs(state))

    def counts(self) -> dict[RunState, int]:
        """Returns the number of runs in each state."""
        return block(self._core.counts())
