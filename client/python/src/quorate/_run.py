"""One run of a worker. The native worker keeps leases and order; this passes its jobs to the handler."""

import asyncio
import contextvars
import inspect
import threading
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from . import errors
from ._codec import Codec
from ._job import BaseJob
from ._link import Link, LoopLink, Resource, log
from ._message import RELEASE, Park, Retry, Snooze
from ._resource import HURRY
from ._threads import Threads
from ._transaction import BaseTransaction
from ._wire import dump

# So many cancelled handlers, plus the concurrency, may still be running before the worker fails.
STUCK_MAX = 64

current: contextvars.ContextVar["Run | None"] = contextvars.ContextVar("quorate_run", default=None)


def _reason(error: BaseException) -> str:
    return "".join(traceback.format_exception_only(error)).strip().encode(errors="replace").decode()


def _is_conflict(error: BaseException) -> bool:
    if isinstance(error, errors.PreconditionFailedError):
        return error.unmet is not None and error.unmet.kind == "requirement"
    return isinstance(error, errors.NoLeaderError)


class Run(Resource):
    def __init__(
        self,
        link: Link,
        options: dict[str, Any],
        codec: Codec[Any],
        kind: type[BaseJob[Any]],
        handler: Callable[[Any], Any],
    ) -> None:
        super().__init__(link)
        self._queue, self._codec, self._kind, self._handler = options["queue"], codec, kind, handler
        self._is_async = inspect.iscoroutinefunction(handler)
        self._jobs_max = 2 * options["concurrency"] + STUCK_MAX
        self._jobs: dict[int, BaseJob[Any]] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._threads = Threads(f"quorate-{self._queue}")
        self._loop: asyncio.AbstractEventLoop | None = None
        self._is_aborted = False
        self._failure: Exception | None = None
        self.options = options
        self.peers: Sequence[Run] = ()  # they stop when this one ends
        self.op = link.start("worker.run", {"id": self._id, **options})
        if self.op.call is None:
            self.op.value()
        self._server: asyncio.Task[None] | threading.Thread
        if isinstance(link, LoopLink):
            self._server = asyncio.create_task(self._serve(link))
        else:
            serve = self._serve(LoopLink(link.engine))
            self._server = threading.Thread(target=asyncio.run, args=[serve], name="quorate", daemon=True)
            self._server.start()
        link.resources.add(self)

    def stop(self) -> None:
        self._link.post("worker.stop", str(self._id))

    def abort(self) -> None:
        """Stops without a grace period, and releases the messages."""
        self._is_aborted = True
        self.stop()
        for job in list(self._jobs.values()):
            self._cancel(job._number)
            self._finish(job, {"settle": RELEASE})

    async def _begin_close(self, cause: BaseException | None) -> None:
        self.stop()

    async def _end_close(self, deadline: float | None) -> None:
        try:
            if not await self._link.wait(self.op, deadline if self._is_aborted else None):
                return
        except BaseException:
            self.abort()
            raise
        if isinstance(self._server, threading.Thread):
            self._server.join(HURRY)
        else:
            await asyncio.wait([self._server])
        if failure := self._failure:
            self._failure = None
            raise failure
        self.op.value()

    async def _serve(self, link: LoopLink) -> None:
        self._loop = asyncio.get_running_loop()
        current.set(self)
        try:
            while (taken := link.post("worker.take", str(self._id))).ok:
                self._dispatch(taken.value(), taken.data)
                await link.cooperate()
                with suppress(errors.QuorateError):  # the next take says so too
                    await link.call("worker.wait", self._id)
            self.op.done(None)  # the native worker has just ended
            self.op.value()
        except Exception as error:
            if not self._is_aborted:
                log.error("the worker of %s has failed: %s", self._queue, error)
            self._failure = error
        finally:
            self.abort()
            self._threads.close()
            for peer in self.peers:
                peer.stop()
            if link is not self._link:
                link.detach()
        if self._tasks:
            await asyncio.wait(self._tasks.values(), timeout=HURRY)

    def _dispatch(self, events: dict[str, Any], data: bytes) -> None:
        for warning in events["warnings"]:
            log.warning("%s", warning)
        for number in events["cancelled"]:
            self._cancel(number)
        jobs = {number: self._kind(self, self._codec, row, data, number) for number, row in events["jobs"]}
        self._jobs.update(jobs)
        if len(self._jobs) > self._jobs_max:
            error = errors.LimitReachedError("too many cancelled handlers have not returned")
            error.action = "make the handler return when job.cancelled is true"
            raise error
        if self._is_aborted:
            self.abort()
        for job in jobs.values():
            if self._is_async:
                self._handle(job)
            else:
                self._threads.submit(partial(contextvars.copy_context().run, self._handle, job))

    def _cancel(self, number: int) -> None:
        if (job := self._jobs.get(number)) and not job.cancelled:
            job._cancelled.set()
            self._in_loop(lambda: number in self._tasks and self._tasks[number].cancel())

    def _in_loop(self, callback: Callable[[], object]) -> None:
        if self._loop:
            with suppress(RuntimeError):  # the loop is closed, and has no tasks
                self._loop.call_soon_threadsafe(callback)

    def _handle(self, job: BaseJob[Any]) -> None:
        try:
            _ = job.value
        except errors.DecodeError as error:
            log.warning("parking a message of %s: %s", self._queue, error)
            return self._conclude(job, Park(_reason(error)))
        try:
            result = None if job.cancelled else self._handler(job)
        except BaseException as error:
            result = error
        if not inspect.isawaitable(result):
            self._conclude(job, result)
        elif self._is_async:
            self._spawn(job, result)
        else:  # such as a lambda around an async function
            self._in_loop(partial(self._spawn, job, result))

    def _spawn(self, job: BaseJob[Any], work: Any) -> None:
        def conclude(task: asyncio.Task[None]) -> None:
            del self._tasks[job._number]
            result = asyncio.CancelledError() if task.cancelled() else task.exception() or task.result()
            self._conclude(job, result)

        task = self._tasks[job._number] = asyncio.ensure_future(work)
        task.add_done_callback(conclude)
        if job.cancelled:
            task.cancel()

    def _conclude(self, job: BaseJob[Any], result: object) -> None:
        """Settles a job with what its handler returned or raised."""
        self._jobs.pop(job._number, None)
        if job.cancelled:
            return
        try:
            if result is None:
                self._finish(job, {"settle": "ack"})
            elif isinstance(result, Retry | Park | Snooze):
                self._finish(job, {"settle": result._wire()})
            elif isinstance(result, BaseTransaction) and result._link is self._link:
                self._finish(job, {"commit": result._unsent()}, bytes(result._data))
            elif isinstance(result, BaseException):
                self._fail(job, result)
            else:
                expected = "None, Retry, Park, Snooze or a transaction of its client"
                raise errors.ConfigError(f"a handler must return {expected}, not {type(result).__name__}")
        except errors.QuorateError as error:
            self._fail(job, error)

    def _fail(self, job: BaseJob[Any], error: BaseException) -> None:
        if _is_conflict(error):
            self._finish(job, {"again": _reason(error)})
        else:
            log.error("the handler failed for message %d of %s", job.position, self._queue, exc_info=error)
            self._finish(job, {"settle": Retry(reason=_reason(error))._wire()})

    def _finish(self, job: BaseJob[Any], how: object, data: bytes = b"") -> None:
        op = self._link.post("worker.finish", dump((self._id, job._number, how)), data)
        if not op.ok and not self._link.is_closed:
            op.value()
