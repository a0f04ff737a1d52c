"""One run of a worker. The native worker keeps leases and order; this passes its jobs to the handler."""

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from . import _gevent, _tracing, errors
from ._codec import Codec
from ._failure import describe
from ._job import BaseJob, is_async
from ._link import Link, LoopLink, Resource, block, log
from ._message import RELEASE, Park, Retry, Snooze
from ._resource import HURRY
from ._threads import Threads
from ._transaction import BaseTransaction
from ._wire import dump

# So many cancelled handlers, plus the concurrency, may still be running before the worker fails.
STUCK_MAX = 64

current: contextvars.ContextVar["Run | None"] = contextvars.ContextVar("quorate_run", default=None)
# The runs of blocking clients that have not ended.
threaded: "set[Run]" = set()

FORGOTTEN = (
    "the handler did not use its transaction; add the forgotten `return`, or call commit() or abandon()"
)
NO_LOOP = "async handlers cannot run under gevent; use a plain function"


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
        self._is_async = is_async(handler)
        is_green = not isinstance(link, LoopLink) and _gevent.watcher() is not None
        if is_green and self._is_async:
            raise errors.ConfigError(NO_LOOP)
        self._jobs_max = 2 * options["concurrency"] + STUCK_MAX
        self._jobs: dict[int, BaseJob[Any]] = {}
        self._tasks: dict[int, asyncio.Task[Any]] = {}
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
            # Greenlets share a thread, so an event loop in one would count as running in all of them.
            serve = (lambda: block(self._serve(link))) if is_green else self._serve_in_own_loop
            self._server = threading.Thread(target=serve, name="quorate", daemon=True)
            threaded.add(self)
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

    def _serve_in_own_loop(self) -> None:
        loop = asyncio.new_event_loop()

        def finish(work: Any) -> None:
            future = asyncio.ensure_future(work, loop=loop)
            while not future.done():
                # These stop a loop from any task, and then still reach the handler that awaits it.
                with suppress(SystemExit, KeyboardInterrupt):
                    loop.run_until_complete(future)

        try:
            finish(self._serve(LoopLink(lambda: self._link.engine)))
            if tasks := asyncio.all_tasks(loop):
                for task in tasks:
                    task.cancel()
                finish(asyncio.wait(tasks))
            finish(loop.shutdown_asyncgens())
        finally:
            loop.close()

    async def _serve(self, link: Link) -> None:
        self._loop = asyncio.get_running_loop() if isinstance(link, LoopLink) else None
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
            if not self._is_aborted and not self._is_inherited():
                log.error("the worker of %s has failed: %s", self._queue, error)
            self._failure = error
        finally:
            threaded.discard(self)
            self._threads.close()
            if not self._is_inherited():  # a fork copies greenlets
                self.abort()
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
            log.warning("parking message %d of %s: %s", job.position, self._queue, error)
            return self._conclude(job, Park(describe(error)))
        try:
            job._span = _tracing.start_span(self.options, job)
            with job._span.active():
                result = None if job.cancelled else self._handler(job)
        except BaseException as error:
            return self._conclude(job, error, raised=True)
        if not inspect.isawaitable(result):
            self._conclude(job, result)
        elif self._is_async:
            self._spawn(job, result)
        elif self._loop:  # such as a lambda around an async function
            self._in_loop(partial(self._spawn, job, result))
        else:
            self._conclude(job, errors.ConfigError(NO_LOOP), raised=True)

    def _spawn(self, job: BaseJob[Any], work: Any) -> None:
        async def run() -> tuple[object, bool]:
            result = work
            try:
                with job._span.active():
                    while inspect.isawaitable(result):  # a returned call must not be acknowledged unrun
                        result = await result
            except SystemExit as error:  # it would stop the event loop
                return error, True
            return result, False

        def conclude(task: asyncio.Task[tuple[object, bool]]) -> None:
            del self._tasks[job._number]
            if task.cancelled():
                if inspect.iscoroutine(work):
                    work.close()  # it may never have started
                self._conclude(job, asyncio.CancelledError(), raised=True)
            elif (error := task.exception()) is not None:
                self._conclude(job, error, raised=True)
            else:
                self._conclude(job, *task.result())

        task = self._tasks[job._number] = asyncio.create_task(run())
        task.add_done_callback(conclude)
        if job.cancelled:
            task.cancel()

    def _conclude(self, job: BaseJob[Any], result: object, raised: bool = False) -> None:
        """Settles a job with what its handler returned or raised."""
        self._jobs.pop(job._number, None)
        try:
            if job.cancelled:
                return
            if isinstance(result, Retry | Park | Snooze):
                self._finish(job, {"settle": result._wire()})
            elif raised and isinstance(result, BaseException):
                self._fail(job, result)
            else:
                self._acknowledge(job, result)
        except errors.QuorateError as error:
            self._fail(job, error)
        finally:
            job._transactions.clear()  # they may refer to the job
            job._span.end()

    def _acknowledge(self, job: BaseJob[Any], result: object) -> None:
        if any(one._steps and not one._is_decided and one is not result for one in job._transactions):
            raise errors.ConfigError(FORGOTTEN)
        if not isinstance(result, BaseTransaction) or result._is_committed:
            self._finish(job, {"settle": "ack"})
        elif result._link is self._link:
            self._finish(job, {"commit": result._unsent()}, bytes(result._data))
        else:
            raise errors.ConfigError("a handler must return a transaction of its own client")

    def _fail(self, job: BaseJob[Any], error: BaseException) -> None:
        reason = describe(error)
        if _is_conflict(error):
            self._finish(job, {"again": reason})
        else:
            log.error("the handler failed for message %d of %s", job.position, self._queue, exc_info=error)
            job._span.fail(error, reason)
            self._finish(job, {"settle": Retry(reason=reason)._wire()})

    def _finish(self, job: BaseJob[Any], how: object, data: bytes = b"") -> None:
        op = self._link.post("worker.finish", dump((self._id, job._number, how)), data)
        if not op.ok and not self._link.is_closed:
            op.value()
