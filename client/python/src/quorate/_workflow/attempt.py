"""Executes local steps."""

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from .. import _verdict
from .._codec import encode
from .._dispatcher import NO_LOOP
from .._job import BaseJob, is_async
from .._link import BoundLink, log
from .._message import Park, Retry, Snooze
from .._transaction import BaseTransaction, Started
from .._wire import millis, seconds, span, text
from ..errors import ConfigError, EncodeError, QuorateError
from ..options import Duration
from .failures import Fail, report
from .guards import Misuse
from .steps import Body

_current: contextvars.ContextVar["Step"] = contextvars.ContextVar("quorate_step")

FORGOTTEN = "the step did not commit its transaction; call commit(), or use current_step().transaction"


def current_step() -> "Step":
    """Returns the local step that the caller is part of. Raises `ConfigError` outside a step."""
    try:
        return _current.get()
    except LookupError:
        raise ConfigError("current_step() works only in a function that run.step() has called") from None


class StepTransaction(BaseTransaction):
    """Commits with the journal entry of its step, if that succeeds. A failed requirement repeats the step."""


class Step:
    """A running attempt of a local step."""

    id: str
    """A UUID that is the same in all attempts. Use it as the idempotency key of outside calls."""
    name: str
    """With its occurrence, such as `reserve#2`."""
    run_id: str
    attempt: int
    """1, plus the attempts that have failed. An attempt that a crash interrupts is not counted."""

    def __init__(self, job: BaseJob[Any], run_id: str, name: str, id: str, attempt: int) -> None:
        self.id, self.name, self.run_id, self.attempt = id, name, run_id, attempt
        self._job = job
        self._transaction: BaseTransaction | None = None
        self._started = Started()
        self._started.job = job._transactions.job
        self._cancelled = threading.Event()
        self._saw_cancelled = False

    @property
    def token(self) -> int:
        """The fencing token of the run's lease."""
        return self._job.token

    @property
    def transaction(self) -> StepTransaction:
        """Its publishes and writes happen exactly once. Its keys are those of the run's partition."""
        if not isinstance(self._transaction, StepTransaction):
            link, partition = self._job._source._link, self._job.partition
            self._transaction = StepTransaction(link if partition is None else BoundLink(link, partition))
        return self._transaction

    @property
    def client(self) -> Any:
        """The workflow's client, bound to the run's partition. Use it to read the keys of `transaction`."""
        return self._job._source._link.local_client(self._job.partition, self._started)

    @property
    def cancelled(self) -> bool:
        """Whether the attempt has timed out or the lease is lost.

        Once the function has seen it true, its result is ignored, because it may have returned early.
        """
        if self._cancelled.is_set():
            self._saw_cancelled = True
        return self._saw_cancelled

    def wait_cancelled(self, timeout: Duration | None = None) -> bool:
        """Blocks a plain function until it is cancelled or `timeout` is over. Returns `cancelled`."""
        limit = None if timeout is None else min(seconds("timeout", timeout), threading.TIMEOUT_MAX)
        self._cancelled.wait(limit)
        return self.cancelled


class Attempt:
    """Calls a step's function in a task or a thread, and reports how it ended."""

    def __init__(self, step: Step, body: Body, complete: Callable[[object, bytearray], None]) -> None:
        self._step, self._body, self._complete = step, body, complete
        self._loop: asyncio.AbstractEventLoop | None = step._job._source._loop
        self._spawned: asyncio.Task[None] | None = None
        self._task: asyncio.Task[Any] | None = None
        self._timer: threading.Timer | None = None
        self._arguments: list[Any] = []
        self._is_abandoned = False
        self.ended: Future[None] = Future()

    def start(self) -> None:
        context = contextvars.copy_context()
        context.run(_current.set, self._step)
        if (timeout := self._body.timeout) is not None:
            self._timer = threading.Timer(min(timeout, threading.TIMEOUT_MAX), self._cancel)
            self._timer.daemon = True
            self._timer.start()
        if is_async(self._body.function):
            context.run(self._call)
        else:
            self._step._job._source._threads.submit(lambda: context.run(self._call))

    def abandon(self) -> None:
        """The execution is over, and takes no report."""
        self._is_abandoned = True
        self._cancel()

    def _cancel(self) -> None:
        """Reports nothing yet, so that no retry or undo begins while the function can still have effects."""
        self._step._cancelled.set()
        self._step._job._source._in_loop(lambda: self._task and self._task.cancel())

    def _call(self) -> None:
        try:
            self._arguments = self._body.copies()
            result = self._body.function(*self._arguments)
        except BaseException as error:
            return self._conclude(error)
        if not inspect.isawaitable(result):
            self._conclude(result)
        elif self._loop:
            self._step._job._source._in_loop(lambda: self._spawn(result))
        else:
            self._conclude(ConfigError(NO_LOOP))

    def _spawn(self, work: Any) -> None:
        async def finish() -> None:
            # Only a task that has begun is cancelled, because another would never conclude.
            self._task, result = asyncio.current_task(), work
            try:
                if self._step._cancelled.is_set():
                    raise asyncio.CancelledError
                while inspect.isawaitable(result):  # a returned call must not be recorded unrun
                    result = await result
            except BaseException as error:
                result = error
            if inspect.iscoroutine(work):
                work.close()  # it may never have started
            self._conclude(result)

        self._spawned = asyncio.ensure_future(finish())

    def _conclude(self, result: object) -> None:
        if self._timer:
            self._timer.cancel()
        try:
            if not self._is_abandoned:
                data = bytearray()
                self._complete(self._outcome(result, data), data)
        finally:
            self.ended.set_result(None)

    def _outcome(self, result: object, data: bytearray) -> object:
        is_late = self._body.timeout is not None and self._step._cancelled.is_set()
        is_cut_short = isinstance(result, BaseException) or self._step._saw_cancelled
        if is_late and is_cut_short and not isinstance(result, Fail):
            stack = report(result)[1] if isinstance(result, BaseException) else ""
            return {"retry": ((f"the step took longer than {self._body.timeout:g} s", stack), None)}
        try:
            return self._failed(result) if isinstance(result, BaseException) else self._done(result, data)
        except QuorateError as error:
            return self._failed(error)

    def _done(self, result: object, data: bytearray) -> object:
        step = self._step
        transaction = step._transaction
        if isinstance(result, BaseTransaction):
            transaction, result = transaction or result, None
        if any(it._steps and not it._is_decided and it is not transaction for it in step._started):
            raise ConfigError(FORGOTTEN)
        self._body.warn_of_lost_changes(self._arguments, result)
        steps: list[object] = []
        if transaction and not transaction._sent:
            steps, transaction._sent = transaction._steps, True
            data += transaction._data
        try:
            value = encode(self._body.codec, result) if self._body.codec else b"null"
        except EncodeError as error:  # the step has had its effect, so it must not count as failed
            return {"unstorable": (str(error).replace("the value", "its result", 1), steps)}
        return {"done": (span(value, data), steps)}

    def _failed(self, error: BaseException) -> object:
        reason, stack = report(error)
        if isinstance(error, Fail):
            return {"fail": (reason, stack)}
        if isinstance(error, Misuse):
            return {"park": (reason, stack)}
        if isinstance(error, Snooze):
            return {"snooze": millis("after", error.after)}
        if isinstance(error, Park):
            return {"park": (text("reason", error.reason), stack)}
        if isinstance(error, Retry):
            return {"retry": ((text("reason", error.reason), stack), millis("after", error.after))}
        if transient := _verdict.transient(error):
            return transient
        log.error("the step %s of the run %r failed", self._step.name, self._step.run_id, exc_info=error)
        return {"retry": ((reason, stack), None)}
