"""Workflows."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING, Any, TypeVar, overload

from .. import _wire
from .._codec import ANY, Codec, T, decode
from .._link import Link
from .._message import outgoing
from .._transaction import BaseWorkflow, R, named_run, run_signal
from .._workflow import definition, results, signatures
from .._workflow.execution import Code
from .._workflow.results import Mismatch, RunDetails, RunInfo, RunState, Started
from .._workflow.run import Run
from ..errors import ConfigError
from ..options import Duration, QueueOptions, WorkflowWorkerOptions
from ._queue import Queue
from ._worker import Worker

if TYPE_CHECKING:
    from typing_extensions import Unpack

In = TypeVar("In")
Out = TypeVar("Out")

PAGE = 200
TYPE_ADVICE = "pass the types to client.workflow()"


class Workflow(BaseWorkflow[T, R]):
    """A workflow's name, its types and, once it has decorated a function, its code.

    Runs with the same key execute one at a time, in the order in which they were started. A call that
    names a run by its id searches all partitions, unless it also gets the run's key.
    """

    def __init__(self, queue: Queue[T], result: Codec[R], code: Code | None = None) -> None:
        super().__init__(queue.name, queue._codec, result, queue._partition)
        self._queue, self._link, self._code = queue, queue._link, code

    @overload
    def __call__(self, function: Callable[[Run, In], Awaitable[Out]], /) -> Workflow[In, Out]: ...
    @overload
    def __call__(self, function: Callable[[Run], Awaitable[Out]], /) -> Workflow[None, Out]: ...
    def __call__(self, function: Callable[..., Awaitable[Any]], /) -> Workflow[Any, Any]:
        """Makes a function the workflow's code. Its annotations give the types that are not known yet."""
        if self._code:
            raise ConfigError(f"a workflow cannot be called; use {self._name}.start(), or run.child()")
        signatures.input_parameter(function)
        input, result = self._codec, self._result_codec
        input = signatures.input_codec(function, TYPE_ADVICE) if input is ANY else input
        result = signatures.result_codec(function, TYPE_ADVICE) if result is ANY else result
        queue = Queue(self._link, self._queue._shared, self._name, input)
        return Workflow(queue, result, definition.code_of(function, input, result))

    async def create(
        self, *, unread: str | None = None, shards: int | None = None, **options: Unpack[QueueOptions]
    ) -> bool:
        """Returns false if it already exists with these settings. Workers and starts use the defaults.

        `max_attempts` and `backoff` apply to local steps. The queue `unread` gets the signals that a run
        has not received when it ends.
        """
        await self._call("check_support")
        options["workflow"] = True
        if unread is not None:
            options["forward"] = {**(options.get("forward") or {}), "dropped": unread}
        return await self._queue.create(shards=shards, **options)

    def worker(self, **options: Unpack[WorkflowWorkerOptions]) -> Worker:
        """Returns a worker that executes its runs. It is not running yet."""
        worker: Worker = definition.new_worker(Worker, self._link, self._name, self._own_code(), options)
        return worker

    async def check(self) -> list[Mismatch]:
        """Replays all unfinished runs, and returns those that this code cannot continue.

        It executes no step and changes nothing, so use it before a deployment.
        """
        return await definition.check(self._link, self._name, self._own_code())

    @overload
    async def start(
        self: Workflow[None, R], *, id: str | None = None, key: str | bytes | None = None
    ) -> Started: ...
    @overload
    async def start(self, value: T, *, id: str | None = None, key: str | bytes | None = None) -> Started: ...
    async def start(
        self, value: Any = None, *, id: str | None = None, key: str | bytes | None = None
    ) -> Started:
        """Starts a run, unless the workflow still has one with this id and key. The default id is random."""
        if id == "":
            raise ConfigError("a run's id must not be empty; give one, or leave it out")
        data = bytearray()
        message = outgoing(self._codec, value, {"id": id, "key": key}, data)
        started, _ = await self._call({"start": message}, data)
        return Started(started["id"], bytes(data[slice(*message.get("key", (0, 0)))]), started["duplicate"])

    async def signal(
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
        data = bytearray()
        signal = run_signal(run, event, value, key, signal_id, data)
        return bool((await self._call({"signal": signal}, data))[0])

    async def result(
        self, run: str | Started, *, key: str | bytes | None = None, timeout: Duration | None = None
    ) -> R:
        """Waits for a run's result. Raises `RunFailedError`, `RunCancelledError` or `RunParkedError`."""
        data = bytearray()
        limit = _wire.millis("timeout", _wire.SECONDS_MAX if timeout is None else timeout)
        _, value = await self._call({"result": {"run": named_run(run, key, data), "timeout_ms": limit}}, data)
        return decode(self._result_codec, value, "the run's result")

    async def cancel(
        self, run: str | Started, *, key: str | bytes | None = None, force: bool = False
    ) -> bool:
        """Ends a run's waits, lets its running steps finish, and undoes the successful ones.

        Returns false if it was cancelled before. With `force`, the run ends at once, and nothing is undone.
        """
        data = bytearray()
        cancel = {"run": named_run(run, key, data), "force": _wire.boolean("force", force)}
        return bool((await self._call({"cancel": cancel}, data))[0])

    async def resume(
        self, run: str | Started, *, key: str | bytes | None = None, ignore_arguments: bool = False
    ) -> None:
        """Continues a parked run, with new attempts for its steps.

        `ignore_arguments` accepts that recorded steps now get other arguments.
        """
        data = bytearray()
        ignores = _wire.boolean("ignore_arguments", ignore_arguments)
        await self._call({"resume": {"run": named_run(run, key, data), "ignore_arguments": ignores}}, data)

    async def show(self, run: str | Started, *, key: str | bytes | None = None) -> RunDetails:
        """Returns a run's state and timeline."""
        data = bytearray()
        return results.details(*await self._call({"show": named_run(run, key, data)}, data))

    def runs(self, state: RunState | None = None) -> AsyncIterator[RunInfo]:
        """Iterates over unfinished runs from the oldest, and then over finished ones from the latest.

        It reads a page at a time, so it is not a snapshot.
        """
        return _RunPages(self._link, self._name, None if state is None else _wire.text("state", state))

    async def counts(self) -> dict[RunState, int]:
        """Returns the number of runs in each state."""
        page, _ = await self._call({"list": {"after": "", "limit": 1}})
        return dict(page["counts"])

    def _own_code(self) -> Code:
        if not self._code:
            raise ConfigError(f"this handle of {self._name!r} has no code; decorate a function with it")
        return self._code

    async def _call(self, action: object, data: bytes | bytearray = b"") -> tuple[Any, bytes]:
        return await self._link.call("workflow", (self._name, action), data)


class _RunPages(AsyncIterator[RunInfo]):
    def __init__(self, link: Link, workflow: str, state: str | None) -> None:
        self._link, self._workflow, self._state = link, workflow, state
        self._after: str | None = ""
        self._page: deque[RunInfo] = deque()

    async def __anext__(self) -> RunInfo:
        while not self._page:
            if self._after is None:
                raise StopAsyncIteration
            request = {"list": {"state": self._state, "after": self._after, "limit": PAGE}}
            page, data = await self._link.call("workflow", (self._workflow, request))
            self._page += (results.info(run, data) for run in page["runs"])
            self._after = page["next"]
        return self._page.popleft()
