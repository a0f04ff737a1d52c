"""Turns the arguments of `run.step` into a request for the engine."""

import copy
import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from typing import Any

from .._codec import ANY, Codec, json_codec
from .._message import outgoing
from .._transaction import BaseQueue, BaseWorkflow
from .._wire import convert, integer, seconds, span, text
from .._worker import BaseWorker
from ..errors import ConfigError
from ..options import Duration, LocalStepOptions, QueueStepOptions
from .arguments import argument_json, bound_json, faithful_copy, stable_json, visible_json
from .guards import warn_once
from .signatures import bound_keywords, check_call, result_codec, unfilled, unwrapped

ATTEMPTS_MAX = 2**32 - 1
# An undo keeps the order, the limits and the filters of its step.
INHERITED = ("key", "headers", "subject")


@dataclass(slots=True)
class Body:
    """What a local step calls."""

    function: Callable[..., Any]
    # Each argument, with its JSON if it is data of which every attempt gets its own copy.
    arguments: list[tuple[Any, bytes | None]]
    # `None` if the result is discarded.
    codec: Codec[Any] | None
    timeout: float | None = None

    def copies(self) -> list[Any]:
        return [copy.deepcopy(it) if json else it for it, json in self.arguments]

    def warn_of_lost_changes(self, copies: list[Any], result: object) -> None:
        """A store that holds nothing but data looks like data. Other steps may well change their copy."""
        for used, (_, json) in zip(copies, self.arguments, strict=True):
            if json and used is not result and stable_json(used) != json:
                name = getattr(unwrapped(self.function), "__qualname__", "")
                warn_once(
                    f"the step {name} changed its copy of a {type(used).__name__}, and the change is lost; "
                    "return what the run needs, and reach a store through a method or a closure"
                )


@dataclass(slots=True)
class Prepared:
    name: str
    codec: Codec[Any]
    wire: dict[str, Any]
    data: bytearray = field(default_factory=bytearray)
    body: Body | None = None
    # What the journal records of a local step's arguments, and those that it does not record whole.
    fingerprint: bytes = b""
    opaque: list[object] = field(default_factory=list)


def time_left(name: str, duration: Duration) -> float:
    """In seconds. A deadline that has passed is no mistake, and each replay would compute it again."""
    number = duration.total_seconds() if isinstance(duration, timedelta) else duration
    return 0.0 if isinstance(number, int | float) and number < 0 else seconds(name, duration)


def _fingerprint(parts: list[bytes | None], data: bytearray) -> tuple[int, int] | None:
    known = [part or b'"?"' for part in parts]
    if not known:
        return None
    return span(known[0] if len(known) == 1 else b"[%b]" % b",".join(known), data)


def prepare(target: object, arguments: tuple[Any, ...], options: Mapping[str, Any]) -> Prepared:
    if isinstance(target, BaseQueue | str):
        return _on_queue(target, arguments, options)
    return _local(_function(target), arguments, options)


def prepare_undo(
    target: object, arguments: tuple[Any, ...], options: Mapping[str, Any], step: Prepared
) -> Prepared:
    if isinstance(target, BaseQueue | str):
        return _on_queue(target, arguments, {name: options[name] for name in INHERITED if name in options})
    function = _function(target)
    if step.body and (bound := bound_keywords(step.body.function)):
        wanted = unfilled(function, arguments)
        function = partial(function, **{name: value for name, value in bound.items() if wanted.get(name)})
    check_call(function, arguments, "the undo must accept the step's arguments")
    kept = step.body.arguments if step.body else _snapshot(arguments)[0]
    return Prepared("undo", ANY, {}, body=Body(function, kept, None))


def _function(target: object) -> Callable[..., Any]:
    if isinstance(target, BaseWorker):
        raise ConfigError("a step takes the worker's queue, not the worker")
    if inspect.iscoroutine(target):
        target.close()
    if not callable(target):
        raise ConfigError(f"expected a function, a queue or its name, not {target!r}; pass it uncalled")
    if inspect.isgeneratorfunction(target) or inspect.isasyncgenfunction(target):
        raise ConfigError("a step must not yield: its body would never run")
    return target


def _snapshot(arguments: tuple[Any, ...]) -> tuple[list[tuple[Any, bytes | None]], list[bytes | None]]:
    """Copies data, because a replay would not repeat the changes that a step makes to it."""
    parts = [argument_json(argument) for argument in arguments]
    kept = list(map(faithful_copy, arguments, parts))
    return kept, [json or visible_json(argument) for argument, json in zip(arguments, parts, strict=True)]


def _name_of(function: Callable[..., Any]) -> str:
    inner = unwrapped(function)
    name = str(getattr(inner, "__name__", "<lambda>"))
    if name == "<lambda>":
        raise ConfigError("a lambda needs a `name`, by which replays find its result")
    return type(inner.__self__).__name__ if name == "__call__" else name


def _check_options(options: Mapping[str, Any], schema: type, other: type, advice: str) -> None:
    for name in options:
        if name not in schema.__annotations__:
            if name in other.__annotations__:
                raise ConfigError(f"{name} {advice}")
            advice = "pass the function's keyword arguments with functools.partial"
            raise ConfigError(f"unknown option {name!r} of a step; {advice}")


def _local(function: Callable[..., Any], arguments: tuple[Any, ...], options: Mapping[str, Any]) -> Prepared:
    _check_options(options, LocalStepOptions, QueueStepOptions, "applies only to a step that a queue serves")
    name = text("name", options.get("name") or _name_of(function))
    if options and (both := unfilled(function, arguments).keys() & options.keys()):
        problem = (
            f"{min(both)} is an option of the step {name!r}, so its function's parameter of that name does "
            "not get it; pass that by position, or with functools.partial"
        )
        check_call(function, arguments, problem)
        warn_once(problem)
    if (kind := options.get("returns")) is None:
        codec = result_codec(function, "pass the type as `returns`")
    else:
        codec = json_codec(kind)
    kept, parts = _snapshot(arguments)
    if isinstance(function, partial):
        parts[:0] = map(bound_json, function.args)
        parts += (bound_json(it) and stable_json({key: it}) for key, it in sorted(function.keywords.items()))
    step = Prepared(name, codec, {}, body=(body := Body(function, kept, codec)))
    step.wire["argument"] = _fingerprint(parts, step.data)
    if opaque := [it for it, json in kept if json is None and argument_json(it) is None]:
        step.fingerprint, step.opaque = bytes(step.data), opaque
    if (attempts := options.get("attempts")) is not None:
        step.wire["attempts"] = integer("attempts", attempts, 1, ATTEMPTS_MAX)
    if (backoff := options.get("backoff")) is not None:
        step.wire |= convert({"backoff": backoff}, LocalStepOptions, step.data)
    if (timeout := options.get("timeout")) is not None:
        body.timeout = time_left("timeout", timeout)
    return step


def _on_queue(
    target: BaseQueue[Any] | str, arguments: tuple[Any, ...], options: Mapping[str, Any]
) -> Prepared:
    queue = BaseQueue(target, ANY, None) if isinstance(target, str) else target
    _check_options(options, QueueStepOptions, LocalStepOptions, f"is a setting of the queue {queue.name!r}")
    if len(arguments) > 1:
        raise ConfigError(f"a step on the queue {queue.name!r} takes one value, not {len(arguments)}")
    value = arguments[0] if arguments else None
    own = dict(options)
    name, kind, subscription = (own.pop(name, None) for name in ("name", "returns", "subscription"))
    timeout = own.pop("timeout", None)
    own["ttl"] = None if timeout is None else time_left("timeout", timeout)
    is_child = isinstance(queue, BaseWorkflow)
    codec = queue._result_codec if isinstance(queue, BaseWorkflow) else ANY
    step = Prepared(text("name", name or queue.name), codec if kind is None else json_codec(kind), {})
    message = outgoing(queue._codec, value, own, step.data)
    step.wire["argument"] = _fingerprint([stable_json(value) or visible_json(value)], step.data)
    step.wire["call"] = {
        "queue": queue.name,
        "subscription": subscription and text("subscription", subscription),
        "content_type": queue._codec.content_type,
        "message": message,
        "is_child": is_child,
    }
    return step
