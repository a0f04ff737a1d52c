"""A running worker. The native worker keeps leases and order; this passes its jobs to the handler."""

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from . import _gevent, _tracing, _verdict, errors
from ._codec import Codec
from ._job import BaseJob, BaseJobs, Call, is_async
from ._link import Link, LoopLink, Resource, block, log
from ._message import RELEASE
from ._resource import HURRY
from ._threads import Threads
from ._wire import dump

# So many cancelled handlers, plus the concurrency, may still be running before the worker fails.
STUCK_MAX = 64

current: contextvars.ContextVar["Dispatcher | None"] = contextvars.ContextVar("quorate_run", default=None)
# The dispatchers of blocking clients that have not ended.
threaded: "set[Dispatcher]" = set()

NO_LOOP = "async handlers cannot run under gevent; use a plain function"


class Dispatcher(Resource):
    def __init__(
        self,
        link: Link,
        options: dict[str, Any],
        codec: Codec[Any],
        kinds: tuple[type[BaseJob[Any]], type[BaseJobs[Any]]],
        handler: Callable[[Any], Any],
        on_undecodable: str,
    ) -> None:
        super().__init__(link)
        self._queue, self._codec, self._handler = options["queue"], codec, handler
        self._subscription = options.get("subscription") or "default"
        self._job, self._batch = kinds
        self._on_undecodable = on_undecodable
        self._is_async = is_async(handler)
        root = link.root
        is_green = not isinstance(root, LoopLink) and _gevent.watcher() is not None
        if is_green and self._is_async:
            raise errors.ConfigError(NO_LOOP)
        self._calls_max = 2 * options["concurrency"] + STUCK_MAX
        self._calls: dict[int, Call] = {}
        self._tasks: dict[int, asyncio.Task[Any]] = {}
        self._threads = Threads(f"quorate-{self._queue}")
        self._loop: asyncio.AbstractEventLoop | None = None
        self._is_aborted = False
        self._failure: Exception | None = None
        self.options = options
        self.peers: Sequence[Dispatcher] = ()  # they stop when this one ends
        self.op = link.start("worker.run", {"id": self._id, **options})
        if self.op.call is None:
            self.op.value()
        self._server: asyncio.Task[None] | threading.Thread
        if isinstance(root, LoopLink):
            self._server = asyncio.create_task(self._serve(root))
        else:
            # Greenlets share a thread, so an event loop in one would count as running in all of them.
            serve = (lambda: block(self._serve(root))) if is_green else self._serve_in_own_loop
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
        for call in list(self._calls.values()):
            self._cancel(call.number)
            self._finish(call, {"settle": RELEASE})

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
        self.serving_link = link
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
                if link is not self._link.root:
                    link.detach()
        if self._tasks:
            await asyncio.wait(self._tasks.values(), timeout=HURRY)

    def _dispatch(self, events: dict[str, Any], data: bytes) -> None:
        for warning in events["warnings"]:
            log.warning("%s", warning)
        for number in events["cancelled"]:
            self._cancel(number)
        calls: dict[int, Call] = {}
        for number, row in events["jobs"]:
            call = calls[number] = calls.get(number) or Call(number, self._queue, "batch" in self.options)
            if not call.jobs:
                call.transactions.job = self._id, number, row[0]
            call.jobs.append(self._job(self, self._codec, row, data, call))
        self._calls.update(calls)
        if len(self._calls) > self._calls_max:
            error = errors.LimitReachedError("too many cancelled handlers have not returned")
            error.action = "make the handler return when job.cancelled is true"
            raise error
        if self._is_aborted:
            self.abort()
        for call in calls.values():
            if self._is_async:
                self._handle(call)
            else:
                self._threads.submit(partial(contextvars.copy_context().run, self._handle, call))

    def _cancel(self, number: int) -> None:
        if (call := self._calls.get(number)) and not call.cancelled.is_set():
            call.cancelled.set()
            self._in_loop(lambda: number in self._tasks and self._tasks[number].cancel())

    def _in_loop(self, callback: Callable[[], object]) -> None:
        if self._loop:
            with suppress(RuntimeError):  # the loop is closed, and has no tasks
                self._loop.call_soon_threadsafe(callback)

    def _handle(self, call: Call) -> None:
        try:
            for job in call.jobs:
                _ = job.value
        except errors.DecodeError as error:
            self._calls.pop(call.number, None)
            return self._finish(call, *_verdict.of_undecodable(call, error, self._on_undecodable))
        try:
            call.span = _tracing.start_span(self.options, call.jobs)
            with call.span.active():
                argument = self._batch(call.jobs) if call.is_batch else call.jobs[0]
                result = None if call.cancelled.is_set() else self._handler(argument)
        except BaseException as error:
            return self._conclude(call, error, raised=True)
        if not inspect.isawaitable(result):
            self._conclude(call, result)
        elif self._is_async:
            self._spawn(call, result)
        elif self._loop:  # such as a lambda around an async function
            self._in_loop(partial(self._spawn, call, result))
        else:
            self._conclude(call, errors.ConfigError(NO_LOOP), raised=True)

    def _spawn(self, call: Call, work: Any) -> None:
        async def run() -> tuple[object, bool]:
            result = work
            try:
                with call.span.active():
                    while inspect.isawaitable(result):  # a returned call must not be acknowledged unrun
                        result = await result
            except SystemExit as error:  # it would stop the event loop
                return error, True
            return result, False

        def conclude(task: asyncio.Task[tuple[object, bool]]) -> None:
            del self._tasks[call.number]
            if task.cancelled():
                if inspect.iscoroutine(work):
                    work.close()  # it may never have started
                self._conclude(call, asyncio.CancelledError(), raised=True)
            elif (error := task.exception()) is not None:
                self._conclude(call, error, raised=True)
            else:
                self._conclude(call, *task.result())

        task = self._tasks[call.number] = asyncio.create_task(run())
        task.add_done_callback(conclude)
        if call.cancelled.is_set():
            task.cancel()

    def _conclude(self, call: Call, result: object, raised: bool = False) -> None:
        """Settles the jobs with what their handler returned or raised."""
        self._calls.pop(call.number, None)
        try:
            if call.cancelled.is_set():
                if not self._is_inherited():
                    self._link.post("worker.ended", dump((self._id, call.number)))
                return
            if raised and isinstance(result, BaseException):
                self._finish(call, *_verdict.of_raised(call, result))
            else:
                self._finish(call, *_verdict.of_returned(call, self._link, result))
        except errors.QuorateError as error:
            self._finish(call, *_verdict.of_raised(call, error))
        finally:
            call.transactions.clear()  # they may refer to the jobs
            call.span.end()

    def _finish(self, call: Call, how: object, data: bytes = b"") -> None:
        op = self._link.post("worker.finish", dump((self._id, call.number, how)), data)
        if not op.ok and not self._link.is_closed:
            op.value()
