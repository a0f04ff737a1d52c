"""What a handler takes and returns."""

import inspect
import threading
from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias, get_args

from ._codec import ANY, Codec, T, codec_for
from ._message import Park, Received, Retry, Snooze
from ._transaction import BaseTransaction
from ._wire import seconds
from .errors import ConfigError
from .options import Duration

Outcome: TypeAlias = Retry | Park | Snooze | BaseTransaction | None
Handled: TypeAlias = Outcome | Awaitable[Outcome]


class BaseJob(Received[T]):
    __slots__ = ("_cancelled", "_number")

    def __init__(self, run: object, codec: Codec[T], row: list[Any], data: bytes, number: int) -> None:
        super().__init__(run, codec, row, data)
        self._number, self._cancelled = number, threading.Event()

    @property
    def cancelled(self) -> bool:
        """Whether the lease is lost or the time is up. The handler's result is then ignored."""
        return self._cancelled.is_set()

    def wait_cancelled(self, timeout: Duration | None = None) -> bool:
        """Blocks a plain handler until the job is cancelled or `timeout` is over. Returns `cancelled`."""
        limit = None if timeout is None else min(seconds("timeout", timeout), threading.TIMEOUT_MAX)
        return self._cancelled.wait(limit)

    def _held(self) -> object:
        return {"job": (self._source._id, self._number, self._row[0])}


def handler_codec(handler: Callable[..., object], codec: Codec[Any]) -> Codec[Any]:
    """The queue's codec; for an untyped queue, that of the handler's annotation `Job[...]`."""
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
        # `get_type_hints` would also need the names in the other annotations.
        function = inspect.unwrap(getattr(handler, "func", handler))
        scope = getattr(function if inspect.isroutine(function) else function.__call__, "__globals__", {})
        try:
            hint = eval(hint, scope)
        except (NameError, AttributeError) as error:
            raise ConfigError(f"cannot resolve {hint!r}: {error}; pass the type to client.queue()") from None
    kinds = get_args(hint)
    return codec_for(kinds[0]) if kinds else codec
