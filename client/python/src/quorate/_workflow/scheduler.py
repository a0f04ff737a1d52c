"""Runs a workflow's coroutines without asyncio, so that each replay runs them in the same order."""

import dis
import inspect
import os
import sys
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Generator, Iterable
from contextlib import suppress
from functools import partial
from itertools import islice
from types import FrameType
from typing import Any, Generic, NamedTuple, TypeVar

from ..errors import ConfigError
from .failures import Cancelled, Fail
from .guards import Misuse, callers, warn_once, workflow_code

T_co = TypeVar("T_co", covariant=True)

# Code that swallows `Stopped` this often is blocked instead, because it would loop forever.
STOPS_MAX = 1000
# Enough to reach the statement that creates an operation, also through a few helpers.
ORIGIN_FRAMES = 12


class Stopped(BaseException):
    """Unwinds the code of an execution that is over."""


class Abandoned(BaseException):
    """Unwinds a branch that has lost in `run.any`."""


class Result(NamedTuple):
    value: Any = None
    error: BaseException | None = None

    @property
    def is_bug(self) -> bool:
        return not isinstance(self.error, Fail | Cancelled | Abandoned | None)


class Task:
    """The workflow's function, or one branch of it."""

    __slots__ = ("coroutine", "has_raised", "interruption", "on_end")

    def __init__(self, work: Awaitable[Any], on_end: Callable[[Result], None]) -> None:
        self.coroutine: Any = work if inspect.iscoroutine(work) else work.__await__()
        self.has_raised = False
        self.interruption: BaseException | None = None
        self.on_end = on_end


class Scheduler:
    def __init__(self, on_bug: Callable[[BaseException], None]) -> None:
        self.on_bug = on_bug
        self._tasks: dict[Task, None] = {}
        self._ready: deque[Task] = deque()
        self._current: tuple[Task, int] | None = None
        self._stops = 0
        self._misuses: list[Misuse] = []
        self.is_stopped = False
        # Counts the operations and the turns, to recognise an operation that is dropped at once.
        self.ticks = 0
        self.forgotten: str | None = None
        # The operations with effects that are not yet awaited, by tick, with their label and their creator.
        self.owed: dict[int, tuple[str, Task]] = {}

    def spawn(self, work: Awaitable[Any], on_end: Callable[[Result], None]) -> Task:
        task = Task(work, on_end)
        self._tasks[task] = None
        self.wake(task)
        return task

    def wake(self, task: Task) -> None:
        self._ready.append(task)

    def interrupt(self, task: Task) -> None:
        task.interruption = Abandoned()
        self.wake(task)

    def run_until_blocked(self) -> None:
        while self._ready and not self.is_stopped:
            if (task := self._ready.popleft()) in self._tasks:
                self._advance(task)
        if self.is_stopped:
            self.close()

    def _advance(self, task: Task) -> None:
        interruption, task.interruption = task.interruption, None
        self._current = task, threading.get_ident()
        self.ticks += 1
        try:
            with workflow_code(self._misuses):
                awaited = task.coroutine.throw(interruption) if interruption else task.coroutine.send(None)
        except StopIteration as returned:
            result = Result(returned.value)
        except KeyboardInterrupt:
            raise
        except Misuse as error:  # a group might hide it behind another branch's error
            return self.on_bug(error)
        except BaseException as error:
            result, task.has_raised = Result(error=error), True
        else:
            if awaited is not self:
                self.on_bug(Misuse(_foreign_await(task.coroutine)))
            return self._check_caught_misuse()
        finally:
            self._current = None
        del self._tasks[task]
        self._check_caught_misuse()
        if result.error is None:
            self._check_forgotten()
        if not self.is_stopped:
            task.on_end(result)

    def _check_caught_misuse(self) -> None:
        if self._misuses and not self.is_stopped:
            self.on_bug(self._misuses[0])

    def _check_forgotten(self) -> None:
        if self.forgotten and not self.is_stopped:
            self.on_bug(Misuse(f"{self.forgotten} is never awaited, so it does nothing; add `await`"))

    def owe(self, label: str) -> None:
        """The newest operation has effects, so it is worth a warning if the code never awaits it."""
        if not self.is_stopped:
            self.owed[self.ticks] = label, self._own_task()

    def warn_of_unused(self) -> None:
        """The code ends now. It may have skipped a step on purpose, as a branch that failed or lost has."""
        for label, task in self.owed.values():
            if not task.has_raised:
                warn_once(f"a run has ended without awaiting {label}, which therefore did nothing")

    def current_task(self) -> Task:
        """The task that uses an operation. Raises if the caller is not the workflow's running code."""
        self._check_caught_misuse()
        self._check_forgotten()
        if self.is_stopped:
            self._stops += 1
            raise Stopped
        return self._own_task()

    def _own_task(self) -> Task:
        if self._current is None or self._current[1] != threading.get_ident():
            raise Misuse("only the workflow's own code can use `run`; a step or an asyncio task cannot")
        return self._current[0]

    @property
    def ignores_stop(self) -> bool:
        return self._stops >= STOPS_MAX

    def close(self) -> None:
        """Unwinds the code. Its `finally` blocks run, but their operations record nothing."""
        self.is_stopped = True
        self._ready.clear()
        while self._tasks:
            with suppress(Exception, Stopped, Abandoned, Cancelled, Misuse, SystemExit), workflow_code([]):
                self._tasks.popitem()[0].coroutine.close()


def _discards_result(frame: FrameType) -> bool:
    """Whether the frame is at the end of a bare statement, and not releasing a variable."""
    return dis.opname[frame.f_code.co_code[frame.f_lasti]] == "POP_TOP"


def _foreign_await(coroutine: Any) -> str:
    place = ""
    while frame := getattr(coroutine, "cr_frame", None):
        if not frame.f_globals.get("__name__", "").startswith("asyncio."):
            place = f" at {os.path.basename(frame.f_code.co_filename)}:{frame.f_lineno}"
        coroutine = coroutine.cr_await
    return (
        f"the workflow awaits something that is not one of its operations{place}; "
        "move that into a step, or use run.sleep, run.all or run.any"
    )


class Operation(Generic[T_co]):
    """A step, a wait or a group of them. It begins when it is awaited.

    It can be awaited again, except a group whose coroutines were cancelled when it lost in `run.any`.
    """

    def __init__(self, scheduler: Scheduler, label: str) -> None:
        scheduler.ticks += 1
        self._scheduler, self._label = scheduler, label
        self._created: int | None = scheduler.ticks
        self._origin = [(id(frame), frame.f_lineno) for frame in islice(callers(), ORIGIN_FRAMES)]
        self._result: Result | None = None
        self._waiters: list[Task] = []

    @property
    def done(self) -> bool:
        """Whether it has a result or an error, such as after winning in `run.any`."""
        return self._result is not None

    def __bool__(self) -> bool:
        raise Misuse(f"{self._label} is used as a condition without being awaited")

    def __await__(self) -> Generator[Any, None, T_co]:
        self._claim()
        while self._scheduler.ignores_stop:
            yield self._scheduler
        task = self._scheduler.current_task()
        if not self._result and not self._waiters:
            self._begin()
        self._waiters.append(task)
        try:
            while not self._result:
                yield self._scheduler
        finally:
            self._waiters.remove(task)
            if not (self._result or self._waiters or self._scheduler.is_stopped):
                self._pause()
        if self._result.error:
            raise self._result.error
        value: T_co = self._result.value
        return value

    def __del__(self) -> None:
        if getattr(self, "_created", None) != self._scheduler.ticks:
            return
        # Only the statement that has created it drops it on every path.
        frame = sys._getframe().f_back
        if frame and (id(frame), frame.f_lineno) in self._origin and _discards_result(frame):
            self._scheduler.forgotten = self._label

    def __repr__(self) -> str:
        return f"<Operation {self._label}>"

    def _claim(self) -> bool:
        """It is awaited, or joins a group. Returns whether it was owed."""
        created, self._created, self._origin = self._created, None, []
        return self._scheduler.owed.pop(created or 0, None) is not None

    def _begin(self) -> None:
        """It gets its first waiter, also after a pause."""
        raise NotImplementedError

    def _pause(self) -> None:
        """It has lost its last waiter."""

    def _settle(self, result: Result) -> None:
        self._result = result
        for task in self._waiters:
            self._scheduler.wake(task)


def listed(name: str, given: tuple[Any, ...]) -> list[Awaitable[Any]]:
    """The branches of a group, which are its arguments or one iterable."""
    is_iterable = len(given) == 1 and isinstance(given[0], Iterable) and not inspect.isawaitable(given[0])
    branches = list(given[0] if is_iterable else given)
    for branch in branches:
        if not inspect.isawaitable(branch):
            raise ConfigError(f"{name} takes operations or coroutines, not {branch!r}")
    return branches


class Group(Operation[T_co]):
    def __init__(self, scheduler: Scheduler, label: str, branches: list[Awaitable[Any]]) -> None:
        super().__init__(scheduler, label)
        self._branches = branches
        # The group owes in their place, because `run.any` may end before it has begun them all.
        if sum(not isinstance(branch, Operation) or branch._claim() for branch in branches):
            scheduler.owe(label)
        self._running: dict[int, Task] = {}
        self._has_lost_coroutines = False
        # In the order in which the branches have ended.
        self._results: dict[int, Result] = {}

    def _begin(self) -> None:
        if self._has_lost_coroutines:
            raise Misuse(
                f"{self._label} cannot be awaited again, because its coroutines were cancelled when it lost "
                "in run.any; create it anew, or give it only operations"
            )
        running = self._running = {}
        for index, branch in enumerate(self._branches):
            if index not in self._results:
                running[index] = self._scheduler.spawn(branch, partial(self._on_end, running, index))
        self._review()

    def _pause(self) -> None:
        running, self._running = self._running, {}
        self._has_lost_coroutines = any(inspect.iscoroutine(self._branches[index]) for index in running)
        for task in running.values():
            self._scheduler.interrupt(task)

    def _on_end(self, running: dict[int, Task], index: int, result: Result) -> None:
        if running is self._running:
            del running[index]
            self._results[index] = result
            self._review()
        elif result.error and result.is_bug:  # in the cleanup of a branch, which nothing awaits any more
            self._scheduler.on_bug(result.error)

    def _review(self) -> None:
        """Settles the group if it is complete."""
        raise NotImplementedError


class All(Group[list[Any]]):
    def _review(self) -> None:
        latest = next(reversed(self._results.values()), None)
        if latest and latest.is_bug:
            # The other branches may never end, or hide it behind their failure.
            self._pause()
            self._settle(latest)
        elif not self._running:
            results = [self._results[index] for index in range(len(self._branches))]
            # Code that handles another branch's error must not miss the cancellation.
            cancelled = next((result for result in results if isinstance(result.error, Cancelled)), None)
            failed = cancelled or next((result for result in results if result.error), None)
            self._settle(failed or Result([result.value for result in results]))


class First(Group[Any]):
    def _review(self) -> None:
        if len(self._results) == 1:
            for task in self._running.values():
                self._scheduler.interrupt(task)
        if not self._running:
            first, *losers = self._results.values()
            failed = (it for it in losers if it.error and not isinstance(it.error, Abandoned))
            self._settle(next(failed, first))
