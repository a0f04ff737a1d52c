"""The operations of a workflow's code."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from datetime import datetime
from inspect import isfunction
from math import ceil
from typing import TYPE_CHECKING, Any, NoReturn, TypeAlias, TypeVar, overload
from uuid import UUID

from .._codec import ANY, Codec, T, encode, json_codec
from .._transaction import BaseQueue, BaseWorkflow
from .._wire import SECONDS_MAX, moment, span, text
from ..errors import ConfigError, DecodeError
from ..options import Duration, LocalStepOptions, QueueStepOptions
from .arguments import OpaqueArguments, decode_repeatably
from .execution import Execution
from .failures import Cancelled, EventTimeout, StepFailed
from .guards import guarded
from .scheduler import All, First, Operation, Result, Stopped, listed
from .steps import Prepared, prepare, prepare_undo, time_left

if TYPE_CHECKING:
    from typing_extensions import TypeVarTuple, Unpack

    Args = TypeVarTuple("Args")

R = TypeVar("R")
# The undo of a step on a queue, and that of a local step besides a function.
Undo: TypeAlias = "Callable[[T], object] | BaseQueue[T] | str | None"
UndoQueue: TypeAlias = "BaseQueue[Any] | str | None"


class _Recorded(Operation[Any]):
    """An operation whose result comes from the journal."""

    def __init__(self, execution: Execution, label: str, name: str, codec: Codec[Any]) -> None:
        super().__init__(execution.scheduler, label)
        self._execution, self._name, self._codec = execution, name, codec
        self._op: int | None = None

    def _begin(self) -> None:
        if self._op is None:
            self._op = self._issue()
            self._execution.listeners[self._op] = self._on_event

    def _issue(self) -> int:
        raise NotImplementedError

    def _on_event(self, event: list[Any], data: bytes) -> None:
        kind, op, *details = event
        if kind == "failed":
            self._settle(Result(error=StepFailed(*details)))
        elif kind == "timeout":
            self._settle(Result(error=EventTimeout(self._name)))
        elif kind == "cancelled":
            self._settle(Result(error=Cancelled("the run is cancelled")))
        else:
            try:
                value = decode_repeatably(self._codec, data, f"the value of {self._name}")
                self._settle(Result(error=DecodeError(*details)) if kind == "skipped" else Result(value))
            except ConfigError as error:
                # If the code could catch this, it might skip a valid signal.
                self._execution.end_with_bug(error)
            except DecodeError as error:
                self._on_undecodable(op, error, is_new=kind != "skipped")

    def _on_undecodable(self, op: int, error: DecodeError, is_new: bool) -> None:
        # If the code could catch this, a changed type might silently change the run's past.
        self._execution.end_with_bug(error)


class _Step(_Recorded):
    def __init__(self, execution: Execution, step: Prepared, undo: Prepared | None) -> None:
        super().__init__(execution, f"the step {step.name!r}", step.name, step.codec)
        self._step, self._undo = step, undo
        execution.scheduler.owe(self._label)

    def _issue(self) -> int:
        return self._execution.issue(self._step, self._undo)


class _Wait(_Recorded):
    """A sleep, or with a name the wait for an event."""

    def __init__(self, execution: Execution, event: str | None, codec: Codec[Any], ms: float | None) -> None:
        label = "a sleep" if event is None else f"the event {event!r}"
        super().__init__(execution, label, event or "", codec)
        self._is_sleep, self._left_ms = event is None, ms
        self._paused_at_ms: int | None = None

    def _issue(self) -> int:
        ms = self._left_ms
        if ms is not None and self._paused_at_ms is not None:
            ms = max(0, ms - (self._execution.request("now") - self._paused_at_ms))
        op: int = self._execution.request({"sleep": ms} if self._is_sleep else {"event": (self._name, ms)})
        return op

    def _on_undecodable(self, op: int, error: DecodeError, is_new: bool) -> None:
        if is_new:
            self._execution.skip_signal(op, error)
        error.args = (f"{error}; the code can catch DecodeError to skip this signal",)
        self._settle(Result(error=error))

    def _pause(self) -> None:
        op, self._op = self._op, None
        self._execution.listeners.pop(op or 0, None)
        self._left_ms = self._execution.request({"withdraw": op})
        self._paused_at_ms = self._execution.request("now")


class _SleepUntil(_Wait):
    def __init__(self, execution: Execution, time: datetime) -> None:
        super().__init__(execution, None, ANY, None)
        if not isinstance(time, datetime) or time.utcoffset() is None:
            raise ConfigError(f"the time must be a datetime with a time zone, not {time!r}")
        # `datetime.min` and `datetime.max` stand for now and never.
        self._until_ms = ceil(min(max(time.timestamp(), 0), SECONDS_MAX) * 1000)

    def _issue(self) -> int:
        op: int = self._execution.request({"sleep_until": self._until_ms})
        return op


class Run:
    """One run of a workflow, as its code sees it.

    The code is replayed after every wait or crash, so it must issue the same operations each time. Keep
    I/O, clocks and random values in steps, and await nothing but these operations.
    """

    def __init__(self, execution: Execution) -> None:
        self._execution = execution
        self._modules: dict[str, str] = {}
        self._opaque = OpaqueArguments()

    def _check_name(self, name: str, target: object) -> None:
        """A replay could not tell `hotel.book` from `car.book`."""
        if isfunction(target) and self._modules.setdefault(name, target.__module__) != target.__module__:
            raise ConfigError(f"steps of different modules are both named {name!r}; give one a `name`")

    @property
    def id(self) -> str:
        return self._execution.id

    @property
    def key(self) -> bytes:
        """May be empty."""
        return self._execution.key

    @overload
    def step(
        self,
        queue: BaseWorkflow[T, R],
        value: T,
        /,
        *,
        undo: Undo[T] = ...,
        **options: Unpack[QueueStepOptions],
    ) -> Operation[R]: ...
    @overload
    def step(
        self, queue: BaseQueue[T], value: T, /, *, undo: Undo[T] = ..., **options: Unpack[QueueStepOptions]
    ) -> Operation[Any]: ...
    @overload
    def step(
        self,
        queue: str,
        value: object = ...,
        /,
        *,
        undo: Undo[Any] = ...,
        **options: Unpack[QueueStepOptions],
    ) -> Operation[Any]: ...
    @overload
    def step(
        self,
        function: Callable[[Unpack[Args]], Awaitable[R]],
        /,
        *arguments: Unpack[Args],
        undo: Callable[[Unpack[Args]], object] | UndoQueue = ...,
        **options: Unpack[LocalStepOptions],
    ) -> Operation[R]: ...
    @overload
    def step(
        self,
        function: Callable[[Unpack[Args]], R],
        /,
        *arguments: Unpack[Args],
        undo: Callable[[Unpack[Args]], object] | UndoQueue = ...,
        **options: Unpack[LocalStepOptions],
    ) -> Operation[R]: ...
    @guarded  # type: ignore[misc]  # mypy cannot match `Unpack[Args]` with `Any`
    def step(self, target: Any, /, *arguments: Any, undo: Any = None, **options: Any) -> Operation[Any]:
        """Calls a function of this worker, or sends a value to a queue, and records the result.

        A function runs at least once, and is retried unless it raises `Fail`. Its result is stored as JSON,
        and comes back as the type of its annotation. A queue's step ends when its message is acknowledged.

        Each attempt gets its own copy of the arguments that are data, so changes to them are lost. A dict or
        a dataclass that holds nothing but data counts as data, even if it serves as a store: reach that
        through a method or a closure. A model with private or excluded attributes is not data. What
        `functools.partial` binds is not copied, and replays compare it only if it is immutable.

        If the step succeeds and the run then fails or is cancelled, `undo` gets the same arguments. A
        function also gets the keywords of the step's partial for its parameters without a default. A queue
        also gets the step's key, headers and subject.
        """
        step = prepare(target, arguments, options)
        if "name" not in options:
            self._check_name(step.name, target)
        self._opaque.check(step.name, step.fingerprint, step.opaque)
        undoing = None if undo is None else prepare_undo(undo, arguments, options, step)
        return _Step(self._execution, step, undoing)

    @overload
    def child(
        self,
        workflow: BaseWorkflow[None, R],
        *,
        undo: Undo[None] = ...,
        **options: Unpack[QueueStepOptions],
    ) -> Operation[R]: ...
    @overload
    def child(
        self,
        workflow: BaseWorkflow[T, R],
        value: T,
        *,
        undo: Undo[T] = ...,
        **options: Unpack[QueueStepOptions],
    ) -> Operation[R]: ...
    @overload
    def child(
        self,
        workflow: str,
        value: object = ...,
        *,
        undo: Undo[Any] = ...,
        **options: Unpack[QueueStepOptions],
    ) -> Operation[Any]: ...
    @guarded
    def child(self, workflow: Any, value: Any = None, *, undo: Any = None, **options: Any) -> Operation[Any]:
        """Starts a run of a workflow, and waits for its result. It is cancelled if this run is, or fails."""
        if isinstance(workflow, str):
            workflow = BaseWorkflow(workflow, ANY, ANY, None)
        if not isinstance(workflow, BaseWorkflow):
            raise ConfigError(f"expected a workflow or its name, not {workflow!r}")
        return self.step(workflow, value, undo=undo, **options)

    @guarded
    def sleep(self, duration: Duration) -> Operation[None]:
        """Waits without occupying a worker. A negative duration is 0, as is a negative timeout."""
        return _Wait(self._execution, None, ANY, time_left("the duration", duration) * 1000)

    @guarded
    def sleep_until(self, time: datetime) -> Operation[None]:
        """Waits until this time by the cluster's clock. It needs a time zone."""
        return _SleepUntil(self._execution, time)

    @overload
    def event(self, name: str, type: type[T], *, timeout: Duration | None = None) -> Operation[T]: ...
    @overload
    def event(self, name: str, type: Any = ..., *, timeout: Duration | None = None) -> Operation[Any]: ...
    @guarded
    def event(self, name: str, type: Any = Any, *, timeout: Duration | None = None) -> Operation[Any]:
        """Waits for the next signal of an event, which may have come earlier. Raises `EventTimeout`."""
        ms = None if timeout is None else time_left("timeout", timeout) * 1000
        return _Wait(self._execution, text("name", name), json_codec(type), ms)

    @overload
    def all(self, branches: Iterable[Awaitable[T]], /) -> Operation[list[T]]: ...
    @overload
    def all(self, *branches: Awaitable[Any]) -> Operation[list[Any]]: ...
    @guarded
    def all(self, *branches: Any) -> Operation[list[Any]]:
        """Runs operations or coroutines concurrently, and returns their results in order.

        If some fail, it raises once all have ended: `Cancelled`, or else the error of the first.
        A bug, which is neither that nor a `Fail`, is raised at once, and the others stop as in `any`.
        """
        return All(self._execution.scheduler, "run.all", listed("run.all", branches))

    @overload
    def any(self, branches: Iterable[Awaitable[T]], /) -> Operation[T]: ...
    @overload
    def any(self, *branches: Awaitable[Any]) -> Operation[Any]: ...
    @guarded
    def any(self, *branches: Any) -> Operation[Any]:
        """Runs operations or coroutines concurrently, and returns the result of the first to end.

        The other coroutines are cancelled. The other waits take no signal, and the other steps finish.
        An operation that has lost can be awaited again, unless it is a group with a cancelled coroutine.
        """
        if not (all := listed("run.any", branches)):
            raise ConfigError("run.any needs at least one branch")
        return First(self._execution.scheduler, "run.any", all)

    def now(self) -> datetime:
        """The time of the last result that the code has received, by the cluster's clock."""
        return moment(self._execution.request("now"))

    def random(self) -> float:
        """A number from 0 up to but excluding 1, which is the same in each replay. It is not secret."""
        return float(self._execution.request("random"))

    def uuid(self) -> UUID:
        """A random UUID, like `random`."""
        return UUID(self._execution.request("uuid"))

    @guarded
    def patched(self, name: str) -> bool:
        """Whether this run takes a new branch of the code. False if it had already passed this point."""
        return bool(self._execution.request({"patched": text("name", name)}))

    @guarded
    def deprecate_patch(self, name: str) -> bool:
        """Replaces `patched` once no run needs the old branch. It is always true."""
        self._execution.request({"deprecate_patch": text("name", name)})
        return True

    @guarded
    def restart(self, value: object = None) -> NoReturn:
        """Begins the run again with a new input and an empty journal.

        It keeps its id, its key and its unread signals, but no undo.
        """
        self._execution.scheduler.current_task()
        self._execution.scheduler.warn_of_unused()
        data = bytearray()
        self._execution.end({"restart": span(encode(self._execution.code.input, value), data)}, data)
        raise Stopped
