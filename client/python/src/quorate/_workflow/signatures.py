"""Reads the types of a workflow's or a step's values from its annotations."""

import inspect
from collections.abc import Callable
from functools import partial
from typing import Any

from .._codec import ANY, Codec, json_codec
from .._job import resolve
from ..errors import ConfigError


def unwrapped(function: Any) -> Any:
    """The function behind a partial or a callable object."""
    while isinstance(function, partial):
        function = function.func
    return function if inspect.isroutine(function) or inspect.isclass(function) else function.__call__


def _codec(function: Any, parameter: str, advice: str) -> Codec[Any]:
    hint = getattr(function, "__annotations__", {}).get(parameter)
    if isinstance(hint, str):
        hint = resolve(hint, function, advice)
    return ANY if hint is None else json_codec(hint)


def result_codec(function: Callable[..., object], advice: str) -> Codec[Any]:
    return _codec(unwrapped(function), "return", advice)


def unfilled(function: Callable[..., object], arguments: tuple[Any, ...]) -> dict[str, bool]:
    """The keyword parameters that neither these arguments nor a partial fill, and if each is required."""
    try:
        signature = inspect.signature(function)
        filled = {*signature.bind_partial(*arguments).arguments, *bound_keywords(function)}
    except (TypeError, ValueError):  # some built-in functions have no signature
        return {}
    named = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)
    left = (it for it in signature.parameters.values() if it.kind in named and it.name not in filled)
    return {it.name: it.default is it.empty for it in left}


def bound_keywords(function: object) -> dict[str, Any]:
    return function.keywords if isinstance(function, partial) else {}


def check_call(function: Callable[..., object], arguments: tuple[Any, ...], problem: str) -> None:
    try:
        # A decorator may supply arguments, so only its own signature counts.
        inspect.signature(function, follow_wrapped=False).bind(*arguments)
    except TypeError as error:
        raise ConfigError(f"{problem}: {error}") from None
    except ValueError:  # it has no signature
        pass


def input_parameter(function: Callable[..., object]) -> str | None:
    """The name of a workflow's second parameter, if it has one."""
    if not inspect.iscoroutinefunction(unwrapped(function)):
        raise ConfigError(f"a workflow must be an `async def` function, not {function!r}")
    signature = inspect.signature(function)
    try:
        return list(signature.bind(None, None).arguments)[-1]
    except TypeError:
        pass
    try:
        signature.bind(None)
    except TypeError as error:
        raise ConfigError(f"a workflow must take the run, and at most one input: {error}") from None
    return None


def input_codec(function: Callable[..., object], advice: str) -> Codec[Any]:
    return _codec(unwrapped(function), input_parameter(function) or "", advice)
