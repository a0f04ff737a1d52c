"""Starts and stops workers."""

import atexit
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from . import _signals
from ._dispatcher import Dispatcher, current, threaded
from ._job import BaseJob, BaseJobs, Handled, handler_codec, wrap
from ._link import Link, block
from ._resource import close_all
from ._transaction import BaseQueue
from ._wire import convert, integer, seconds
from .errors import ConfigError, QuorateError
from .options import Duration, WorkerOptions

CONCURRENCY = 16
BATCH_MAX = 512


class BaseWorker:
    _job: type[BaseJob[Any]]
    _jobs: type[BaseJobs[Any]]

    def __init__(
        self,
        link: Link,
        queue: BaseQueue[Any],
        options: WorkerOptions,
        handler: Callable[[Any], Handled],
        batch: tuple[int, Duration] | None = None,
    ) -> None:
        wire = convert({**options, "middleware": None}, WorkerOptions, bytearray())
        wire["retry_on_conflict"] = wire.pop("on_conflict", None) == "retry"
        self._on_undecodable = wire.pop("on_undecodable", "park")
        if batch:
            if "concurrency" in wire:
                raise ConfigError("a batch worker has no concurrency; run several workers instead")
            wire["batch"] = integer("size", batch[0], 1, BATCH_MAX), seconds("linger", batch[1]) * 1000
        self._options = {"queue": queue.name, "concurrency": CONCURRENCY, **wire}
        self._link, self._handler, self._codec = link, handler, handler_codec(handler, queue._codec)
        self._wrapped = wrap(handler, options.get("middleware") or ())
        self._dispatcher: Dispatcher | None = None

    @property
    def handler(self) -> Callable[[Any], Handled]:
        """The decorated function."""
        return self._handler

    @property
    def running(self) -> bool:
        return (
            self._dispatcher is not None
            and not self._dispatcher._is_inherited()
            and not self._dispatcher.op.done()
        )

    def start(self) -> None:
        """Runs in the background, unless it does already. A failure is logged, and raised by `stop`."""
        self._start()

    def _start(self) -> Dispatcher:
        if self._dispatcher is None or not self.running:
            self._link.resources.discard(self._dispatcher)
            kinds = self._job, self._jobs
            self._dispatcher = Dispatcher(
                self._link, self._options, self._codec, kinds, self._wrapped, self._on_undecodable
            )
        return self._dispatcher

    async def _stop(self, cause: BaseException | None = None) -> None:
        if (own := current.get()) and own.options is self._options:
            own.stop()  # a handler cannot wait for itself
        elif self._dispatcher:
            await close_all([self._dispatcher], cause)


async def run_all(workers: Sequence[BaseWorker]) -> None:
    if not workers or not all(isinstance(worker, BaseWorker) for worker in workers):
        raise ConfigError("expected one or more functions decorated with @queue.worker()")
    dispatchers: list[Dispatcher] = []

    def stop() -> None:
        for dispatcher in dispatchers:
            dispatcher.stop()

    with _signals.listen(stop) as listener:
        try:
            for worker in workers:
                dispatchers.append(dispatcher := worker._start())
                dispatcher.peers = dispatchers
            if not listener.is_signalled and not any(dispatcher.op.done() for dispatcher in dispatchers):
                await dispatchers[0]._link.wait(dispatchers[0].op)
            await close_all(dispatchers)
        except BaseException as error:
            for dispatcher in dispatchers:
                dispatcher.abort()
            await close_all(dispatchers, error)
            raise


@atexit.register
def _stop_at_exit() -> None:
    """A WSGI server has no shutdown event, and ends its process by exiting."""
    with suppress(QuorateError):  # the worker has logged it
        block(close_all([dispatcher for dispatcher in list(threaded) if not dispatcher._is_aborted]))
