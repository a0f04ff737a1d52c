"""One execution of a run: passes operations to the engine, and its events to the code."""

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from .._codec import Codec, encode
from .._job import BaseJob
from .._link import Link, LoopLink, log
from .._wire import dump, span
from ..errors import ConfigError, DecodeError, EncodeError, QuorateError
from .arguments import decode_repeatably
from .attempt import Attempt, Step
from .failures import Cancelled, Fail, report
from .guards import guarded
from .scheduler import Result, Scheduler, Stopped
from .steps import Body, Prepared

# Takes an event of the engine, and its value.
Listener = Callable[[list[Any], bytes], None]


@dataclass(frozen=True)
class Code:
    """A workflow's function, and the codecs of its input and result."""

    start: Callable[["Execution", Any], Awaitable[Any]]
    input: Codec[Any]
    result: Codec[Any]


class Execution:
    def __init__(self, link: Link, handle: tuple[int, int], code: Code, job: BaseJob[Any] | None) -> None:
        """Without a job, the run is only checked."""
        self._link, self._handle, self._job = link, handle, job
        self._bodies: dict[int, Body] = {}
        self._undos: dict[int, Prepared] = {}
        self._attempts: dict[Future[None], Attempt] = {}
        self.code = code
        self.listeners: dict[int, Listener] = {}
        self.scheduler = Scheduler(self.end_with_bug)
        self.id, self.key = "", b""

    def _post(self, request: object, data: bytes | bytearray = b"") -> tuple[Any, bytes]:
        op = self._link.post("run", dump((self._handle, request)), bytes(data))
        return op.value(), op.data

    @guarded
    def request(self, request: object, data: bytes | bytearray = b"") -> Any:
        """Makes a request of the running code."""
        self.scheduler.current_task()
        reply, _ = self._post(request, data)
        if reply == "stopped":
            self.scheduler.is_stopped = True
            raise Stopped
        if reply == "cancelled":
            raise Cancelled("the run is cancelled")
        return reply

    def issue(self, step: Prepared, undo: Prepared | None) -> int:
        op: int = self.request({"step": (step.name, {**step.wire, "has_undo": bool(undo)})}, step.data)
        if step.body:
            self._bodies[op] = step.body
        if undo:
            self._undos[op] = undo
        return op

    def skip_signal(self, op: int, error: DecodeError) -> None:
        if self._job:
            log.warning("in the run %r, %s", self.id, error)
        self._post({"skip_signal": (op, report(error)[0])})

    def end(self, ending: object, data: bytes | bytearray = b"") -> None:
        self.scheduler.is_stopped = True
        self._post({"end": ending}, data)

    def close_check(self) -> str | None:
        """Returns the mismatch or bug that a check has found."""
        problem: str | None = self._post("close")[0]
        return problem

    async def drive(self) -> None:
        """Runs the code until the execution stops."""
        try:
            self._begin()
            while (reply := await self._link.call("run.next", self._handle))[0][0] != "stop":
                self._on_event(*reply)
                await self._link.cooperate()
        finally:
            self.scheduler.close()
            self.listeners.clear()
            await self._await_attempts()

    def _begin(self) -> None:
        run, data = self._post("describe")
        if run == "stopped":
            return
        self.id, self.key = run["id"], data[slice(*run["key"])]
        try:
            value = decode_repeatably(self.code.input, data[slice(*run["input"])], "the input")
        except (DecodeError, ConfigError) as error:
            return self.end_with_bug(error)
        self.scheduler.spawn(self.code.start(self, value), self._on_end)
        self.scheduler.run_until_blocked()

    def _on_event(self, event: list[Any], data: bytes) -> None:
        kind, op, *details = event
        if kind == "execute":
            self._execute(op, *details)
        elif kind == "undo":
            self._undo(self._undos.pop(op))
        else:
            self._bodies.pop(op, None)
            if listener := self.listeners.pop(op, None):
                listener(event, data)
                self.scheduler.run_until_blocked()

    def _on_end(self, result: Result) -> None:
        if isinstance(result.error, Cancelled):
            self.end("cancelled")
        elif isinstance(result.error, Fail):
            self.end({"fail": report(result.error)})
        elif result.error:
            self.end_with_bug(result.error)
        else:
            self.scheduler.warn_of_unused()
            try:
                value = encode(self.code.result, result.value)
            except EncodeError as error:
                return self.end_with_bug(EncodeError(str(error).replace("the value", "the result", 1)))
            data = bytearray()
            self.end({"return": span(value, data)}, data)

    def end_with_bug(self, error: BaseException) -> None:
        if self._job:
            log.error("the code of the run %r failed", self.id, exc_info=error)
        self.end({"bug": report(error)})

    def _undo(self, undo: Prepared) -> None:
        try:
            op, _ = self._post({"step": (undo.name, {**undo.wire, "has_undo": False})}, undo.data)
        except QuorateError as error:
            return self.end_with_bug(error)
        if undo.body:
            self._bodies[op] = undo.body

    def _execute(self, op: int, name: str, id: str, number: int) -> None:
        assert self._job, "a check executes no step"
        step = Step(self._job, self.id, name, id, number)
        attempt = Attempt(step, self._bodies[op], partial(self._complete, op))
        self._attempts[attempt.ended] = attempt
        attempt.ended.add_done_callback(self._attempts.pop)
        attempt.start()

    def _complete(self, op: int, outcome: object, data: bytearray) -> None:
        try:
            self._post({"complete": (op, outcome)}, data)
        except QuorateError as error:
            with suppress(QuorateError):  # the client is closed
                self._post({"complete": (op, {"retry": (report(error), None)})})

    async def _await_attempts(self) -> None:
        """Keeps the run's key blocked in this worker until its steps have ended."""
        attempts = list(self._attempts.values())
        for attempt in attempts:
            attempt.abandon()
        for attempt in attempts:
            if isinstance(self._link, LoopLink):
                await asyncio.shield(asyncio.wrap_future(attempt.ended))
            else:
                attempt.ended.result()
