"""What a handler takes and returns."""

import inspect
import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeAlias, TypeVar, get_args, get_origin, overload

from ._codec import ANY, Codec, T, codec_for, json_text
from ._message import Received
from ._tracing import NO_SPAN
from ._transaction import Started
from ._wire import seconds
from .errors import ConfigError
from .options import Duration

# Most values acknowledge the message; `_verdict` has the rules.
Handled: TypeAlias = object

PROGRESS_BYTES_MAX = 1024


class Call:
    """One call of a handler, with one job or a batch."""

    __slots__ = ("cancelled", "is_batch", "jobs", "number", "queue", "span", "transactions")

    def __init__(self, number: int, queue: str, is_batch: bool) -> None:
        self.number, self.queue, self.is_batch = number, queue, is_batch
        self.jobs: list[BaseJob[Any]] = []
        self.transactions = Started()
        self.cancelled, self.span = threading.Event(), NO_SPAN

    def __str__(self) -> str:
        job = self.jobs[0]
        where = "" if job.partition is None else f" in partition {job.partition}"
        return f"message {job.position} of {self.queue}{where}"


class BaseJob(Received[T]):
    __slots__ = ("_cancelled", "_number", "_transactions")

    def __init__(self, run: object, codec: Codec[T], row: list[Any], data: bytes, call: Call) -> None:
        super().__init__(run, codec, row, data)
        # Referring to the call would make a cycle, which keeps the body alive.
        self._number, self._cancelled, self._transactions = call.number, call.cancelled, call.transactions

    @property
    def cancelled(self) -> bool:
        """Whether the lease is lost, the message cancelled or the time up. The result is then ignored."""
        return self._cancelled.is_set()

    def wait_cancelled(self, timeout: Duration | None = None) -> bool:
        """Blocks a plain handler until the job is cancelled or `timeout` is over. Returns `cancelled`."""
        limit = None if timeout is None else min(seconds("timeout", timeout), threading.TIMEOUT_MAX)
        return self._cancelled.wait(limit)

    def _held(self) -> object:
        return {"job": (self._source._id, self._number, self._row[0], self.partition)}

    def _local(self) -> Any:
        return self._source._link.local_client(self.partition, self._transactions)

    async def _progress(self, value: object) -> None:
        report = json_text(value, "the progress", PROGRESS_BYTES_MAX)
        job = self._source._id, self._number, self._row[0], self.partition
        await self._source._link.call("progress", (*job, report))


J = TypeVar("J", bound=BaseJob[Any])


class BaseJobs(Sequence[J]):
    def __init__(self, jobs: Sequence[J]) -> None:
        self._jobs = jobs

    def __len__(self) -> int:
        return len(self._jobs)

    @overload
    def __getitem__(self, index: int) -> J: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[J]: ...
    def __getitem__(self, index: int | slice) -> J | Sequence[J]:
        return self._jobs[index]

    @property
    def cancelled(self) -> bool:
        """Whether one of the jobs is cancelled. The handler's result is then ignored."""
        return self._jobs[0].cancelled


def is_async(function: Any) -> bool:
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)


def wrap(handler: Callable[[Any], Handled], middleware: Sequence[Any]) -> Callable[[Any], Handled]:
    """The first middleware is the outermost."""
    if not isinstance(middleware, Sequence) or not all(map(callable, middleware)):
        raise ConfigError(f"middleware must be a list of functions, not {middleware!r}")
    awaits = is_async(handler)
    for layer in reversed(middleware):
        # A plain function would end before the async handler starts.
        if is_async(layer) != awaits:
            raise ConfigError(
                f"middleware {layer!r} must be {'async' if awaits else 'plain'}, like its handler"
            )
        try:
            inspect.signature(layer).bind(None, None)
        except (TypeError, ValueError) as error:
            raise ConfigError(f"middleware must take the job and the next handler: {error}") from None
        handler = partial(_through_async if awaits else _through, layer, handler)
    return handler


def _through(layer: Any, inner: Any, job: Any) -> Handled:
    return layer(job, inner)


async def _through_async(layer: Any, inner: Any, job: Any) -> Handled:
    return await layer(job, inner)


def resolve(hint: str, function: Any, advice: str) -> Any:
    """Evaluates one annotation. `get_type_hints` would also need the names in the others."""
    function = inspect.unwrap(getattr(function, "func", function))
    scope = getattr(function if inspect.isroutine(function) else function.__call__, "__globals__", {})
    try:
        return eval(hint, scope)
    except (NameError, AttributeError) as error:
        raise ConfigError(f"cannot resolve {hint!r}: {error}; {advice}") from None


def handler_codec(handler: Callable[..., object], codec: Codec[Any]) -> Codec[Any]:
    """The queue's codec; for an untyped queue, that of the handler's annotation `Job[...]`."""
    if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
        raise ConfigError("a handler must not yield: its body would never run")
    try:
        signature = inspect.signature(handler)
        (name,) = signature.bind(None).arguments
    except TypeError as error:
        raise ConfigError(f"a handler must take one argument, the job: {error}") from None
    except ValueError:  # a built-in without a signature
        return codec
    if codec is not ANY:
        return codec
    hint = signature.parameters[name].annotation
    if isinstance(hint, str):
        hint = resolve(hint, handler, "pass the type to client.queue()")
    kinds = get_args(hint)
    if kinds and isinstance(inner := get_origin(kinds[0]) or kinds[0], type) and issubclass(inner, BaseJob):
        kinds = get_args(kinds[0])  # such as `Sequence[Job[Order]]`
    return codec_for(kinds[0]) if kinds else codec
