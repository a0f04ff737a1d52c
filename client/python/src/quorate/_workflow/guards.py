"""Stops a workflow's code from doing what a replay would skip or repeat."""

import asyncio
import functools
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, NoReturn, TypeVar, cast

from ..errors import ConfigError, EncodeError

F = TypeVar("F", bound=Callable[..., Any])

_in_workflow = ContextVar("quorate_in_workflow", default=False)


class Misuse(BaseException):
    """A bug in the use of a workflow. It is no `Exception`, so that the code's handlers do not hide it."""


def guarded(function: F) -> F:
    """Makes a refused argument a `Misuse`."""

    @functools.wraps(function)
    def call(*arguments: Any, **options: Any) -> Any:
        try:
            return function(*arguments, **options)
        except (ConfigError, EncodeError) as error:
            raise Misuse(str(error)) from None

    return cast(F, call)


def refuse_client_call() -> None:
    if _in_workflow.get():
        raise Misuse(
            "the workflow's code calls the client, which each replay would repeat; "
            "move the call into a step, or use run.step or run.child"
        )


def _refuse_task(_loop: object, coroutine: Any, **_options: object) -> NoReturn:
    coroutine.close()
    raise Misuse("the workflow's code starts an asyncio task; use run.all or run.any, or move it into a step")


@contextmanager
def workflow_code() -> Iterator[None]:
    """Surrounds a turn of the code. Nothing else runs on the event loop meanwhile."""
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        loop = None
    if loop:
        factory = loop.get_task_factory()
        loop.set_task_factory(_refuse_task)
    token = _in_workflow.set(True)
    try:
        yield
    finally:
        _in_workflow.reset(token)
        if loop:
            loop.set_task_factory(factory)
