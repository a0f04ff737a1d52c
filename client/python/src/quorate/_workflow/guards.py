"""Stops a workflow's code from doing what a replay would skip or repeat."""

import asyncio
import functools
import logging
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import FrameType
from typing import Any, TypeVar, cast

from ..errors import ConfigError, EncodeError

F = TypeVar("F", bound=Callable[..., Any])

SCHEDULER = f"{__package__}.scheduler"
# The modules that call logging handlers and sinks.
LOGGERS = ("logging", "loguru._handler")
# Their timers would cancel the worker's own task, and only until the run suspends.
TIMEOUTS = ("asyncio.timeouts", "async_timeout")

# While a workflow's code runs: the list of its misuses.
_misuses: ContextVar["list[Misuse] | None"] = ContextVar("quorate_misuses", default=None)


class Misuse(BaseException):
    """A bug in the use of a workflow. It is no `Exception`, so that the code's handlers do not hide it."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        # A bare `except` can still catch it.
        if (misuses := _misuses.get()) is not None and not misuses:
            misuses.append(self)


def guarded(function: F) -> F:
    """Makes a refused argument a `Misuse`."""

    @functools.wraps(function)
    def call(*arguments: Any, **options: Any) -> Any:
        try:
            return function(*arguments, **options)
        except (ConfigError, EncodeError) as error:
            raise Misuse(str(error)) from None

    return cast(F, call)


@functools.lru_cache(maxsize=1024)
def warn_once(message: str) -> None:
    """For code that may be correct."""
    logging.getLogger("quorate").warning(message)


def callers() -> Iterator[FrameType]:
    """The stack from the innermost frame outwards."""
    frame: FrameType | None = sys._getframe(1)
    while frame:
        yield frame
        frame = frame.f_back


def _is_own_code() -> bool:
    """False for a logging handler, which may repeat its work, and for the tasks that inherit its context."""
    modules = (frame.f_globals.get("__name__") for frame in callers())
    return next((name for name in modules if name == SCHEDULER or name in LOGGERS), None) == SCHEDULER


def refuse_client_call() -> None:
    if _misuses.get() is not None and _is_own_code():
        raise Misuse(
            "the workflow's code calls the client, which each replay would repeat; "
            "move the call into a step, or use run.step or run.child"
        )


def _create_task(factory: Any, loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> Any:
    if not _is_own_code():
        if factory:
            return factory(loop, coroutine, **options)
        return asyncio.Task(coroutine, loop=loop, **options)
    coroutine.close()
    raise Misuse("the workflow's code starts an asyncio task; use run.all or run.any, or move it into a step")


def _call_at(call_at: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
    if sys._getframe(1).f_globals.get("__name__") in TIMEOUTS and _is_own_code():
        raise Misuse(
            "the workflow's code uses asyncio.timeout; "
            "use the `timeout` of the event or the step, or run.any with run.sleep"
        )
    return call_at(*arguments, **options)


@contextmanager
def workflow_code(misuses: list[Misuse]) -> Iterator[None]:
    """Surrounds a turn of the code. Nothing else runs on the event loop meanwhile."""
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        loop = None
    # A native loop may have no attributes to override.
    attributes = getattr(loop, "__dict__", {})
    overridden = attributes.get("call_at")
    if loop:
        attributes["call_at"] = functools.partial(_call_at, loop.call_at)
        factory = loop.get_task_factory()
        loop.set_task_factory(functools.partial(_create_task, factory))
    token = _misuses.set(misuses)
    try:
        yield
    finally:
        _misuses.reset(token)
        if loop:
            loop.set_task_factory(factory)
            del attributes["call_at"]
            if overridden:
                attributes["call_at"] = overridden
