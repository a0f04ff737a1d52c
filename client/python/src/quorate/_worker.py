"""Starts and stops workers."""

import os
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from ._job import BaseJob, Handled, handler_codec
from ._link import Link
from ._resource import close_all
from ._run import Run, current
from ._transaction import BaseQueue
from ._wire import convert
from .errors import ConfigError
from .options import WorkerOptions

CONCURRENCY = 16


class BaseWorker:
    _job: type[BaseJob[Any]]

    def __init__(
        self, link: Link, queue: BaseQueue[Any], options: WorkerOptions, handler: Callable[[Any], Handled]
    ) -> None:
        wire = convert(options, WorkerOptions, bytearray())
        self._options = {"queue": queue.name, "concurrency": CONCURRENCY, **wire}
        self._link, self._handler, self._codec = link, handler, handler_codec(handler, queue._codec)
        self._run: Run | None = None

    @property
    def handler(self) -> Callable[[Any], Handled]:
        """The decorated function."""
        return self._handler

    @property
    def running(self) -> bool:
        return self._run is not None and not self._run.op.done()

    def start(self) -> None:
        """Runs in the background, unless it does already. A failure is logged, and raised by `stop`."""
        self._start()

    def _start(self) -> Run:
        if self._run is None or self._run.op.done():
            self._link.resources.discard(self._run)
            self._run = Run(self._link, self._options, self._codec, self._job, self._handler)
        return self._run

    async def _stop(self, cause: BaseException | None = None) -> None:
        if (own := current.get()) and own.options is self._options:
            own.stop()  # a handler cannot wait for itself
        elif self._run:
            await close_all([self._run], cause)


async def run_all(workers: Sequence[BaseWorker]) -> None:
    if not workers or not all(isinstance(worker, BaseWorker) for worker in workers):
        raise ConfigError("expected one or more functions decorated with @queue.worker()")
    runs: list[Run] = []
    with _stop_on_signal(runs) as signalled:
        try:
            for worker in workers:
                runs.append(run := worker._start())
                run.peers = runs
            if not signalled and not any(run.op.done() for run in runs):
                await runs[0]._link.wait(runs[0].op)
            await close_all(runs)
        except BaseException as error:
            for run in runs:
                run.abort()
            await close_all(runs, error)
            raise


# The calls of `run_all` in the main thread, each with the signals it has had. Tasks may overlap them.
_listeners: list[tuple[list[Run], list[int]]] = []
_previous: dict[int, Any] = {}


@contextmanager
def _stop_on_signal(runs: list[Run]) -> Iterator[list[int]]:
    signalled: list[int] = []
    if threading.current_thread() is not threading.main_thread():
        yield signalled
        return
    _listeners.append((runs, signalled))
    for number in {signal.SIGINT, signal.SIGTERM} - _previous.keys():
        _previous[number] = signal.signal(number, _on_signal)
    try:
        yield signalled
    finally:
        _listeners.remove((runs, signalled))
        if not _listeners:
            _restore_signals()


def _on_signal(number: int, frame: object) -> None:
    _restore_signals()  # a second signal has its usual effect
    for runs, signalled in _listeners:
        signalled.append(number)
        for run in runs:
            run.stop()


def _restore_signals() -> None:
    while _previous:
        number, handler = _previous.popitem()
        signal.signal(number, signal.SIG_DFL if handler is None else handler)


# A process that a handler forks must still end on SIGTERM.
os.register_at_fork(after_in_child=_restore_signals)
os.register_at_fork(after_in_child=_listeners.clear)
