"""Decides what a replay can compare: the data in arguments and decoded values."""

import copy
import inspect
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import is_dataclass
from datetime import date, time, timedelta, tzinfo
from numbers import Number
from pathlib import PurePath
from typing import Any

import msgspec

from .._codec import Codec, T, decode
from .._equal import fields, is_model
from ..errors import ConfigError, DecodeError

IMMUTABLE = {str, int, float, bool, bytes, type(None)}
# Immutable values that msgspec cannot encode. The text of pydantic's secrets is a mask.
AS_TEXT = (str, PurePath, Number, range, re.Pattern, tzinfo, date, time, timedelta)
AS_TEXT_MODULES = {"ipaddress", "pydantic.networks", "pydantic.types"}
# What decoders and validators raise for a wrong value. Anything else is a bug in the type.
INVALID_VALUE = (ValueError, msgspec.DecodeError, RecursionError)


def _text(value: object) -> str:
    if " at 0x" in (text := str(value)):  # an address differs in each process
        raise TypeError
    return text


def _dump(value: Any) -> Any:
    kind = type(value)
    is_url = kind.__module__.startswith("pydantic_core") and hasattr(kind, "unicode_string")
    if isinstance(value, AS_TEXT) or kind.__module__ in AS_TEXT_MODULES or is_url:
        return _text(value)
    if not is_model(kind):  # a mock has every attribute
        raise TypeError
    # Sets stay sets, so that they are sorted. Computed fields are left out.
    return value.model_dump(round_trip=True)


_stable = msgspec.json.Encoder(order="deterministic", enc_hook=_dump).encode


def _with_defaults(value: Any) -> Any:
    """msgspec omits the fields of a decoded dataclass that have taken their default."""
    if type(value) in IMMUTABLE:
        return hex(value) if type(value) is int and not -(2**63) <= value < 2**64 else value
    if is_dataclass(type(value)):
        value = fields(value)
    if isinstance(value, dict):
        return {name: _with_defaults(it) for name, it in value.items()}
    return [_with_defaults(it) for it in value] if isinstance(value, list | tuple) else value


def stable_json(value: object) -> bytes | None:
    """JSON that is the same in each process, or `None` for an object that is not data."""
    try:
        return _stable(_with_defaults(value))
    except Exception:  # a model's serializer can raise anything
        return None


def _holds_service(value: Any) -> bool:
    """Whether a value has state that its JSON does not show, such as a connection."""
    if type(value) in IMMUTABLE:
        return False
    if isinstance(value, dict | list | tuple):
        return any(map(_holds_service, value.values() if isinstance(value, dict) else value))
    if (declared := fields(value)) is None:
        return False
    if is_model(kind := type(value)) and (
        value.__pydantic_private__ or any(it.exclude for it in kind.model_fields.values())
    ):
        return True
    others = [it for name, it in getattr(value, "__dict__", {}).items() if name not in declared]
    return stable_json(others) is None or _holds_service(declared)


def argument_json(value: Any) -> bytes | None:
    if inspect.isasyncgen(value) or (isinstance(value, Iterator) and iter(value) is value):
        kind = type(value).__name__
        raise ConfigError(f"a step cannot take an iterator ({kind}), which one attempt uses up; pass a list")
    json = stable_json(value)
    return None if json is None or _holds_service(value) else json


def faithful_copy(value: Any, json: bytes | None) -> tuple[Any, bytes | None]:
    """A copy with its JSON, or else the value alone. Copying calls constructors, which may convert again."""
    if json and type(value) not in IMMUTABLE:
        with suppress(Exception):
            if stable_json(copied := copy.deepcopy(value)) == json:
                return copied, json
    return value, None


def bound_json(value: Any) -> bytes | None:
    """What a partial binds is shared with the step, so only an immutable value is the same in a replay."""
    json = argument_json(value)
    return json if _is_immutable(value) else None


def _is_immutable(value: object) -> bool:
    try:
        hash(value)
    except Exception:
        return False
    return value is None or inspect.getattr_static(type(value), "__hash__") is not object.__hash__


def visible_json(value: Any) -> bytes | None:
    """The immutable members of a container that is not all data. Steps share it, so may change the others."""

    def part(it: Any) -> bytes:
        if isinstance(it, tuple):
            return visible_json(it) or b""
        json = stable_json(it) if _is_immutable(it) else None
        return json if json and not _holds_service(it) else b'"?"'

    if not isinstance(value, dict | list | tuple):
        return None
    items = sorted(map(part, value.items())) if isinstance(value, dict) else map(part, value)
    return b"[%b]" % b",".join(items)


def _is_same(first: object, second: object) -> bool:
    with suppress(Exception):  # arrays have no truth value, and cycles no end
        return first is second or bool(first == second)
    return False


class OpaqueArguments:
    """Refuses repeats of a step that differ only in what the journal lacks: a replay could swap them."""

    def __init__(self) -> None:
        self._first: dict[tuple[str, int], list[object]] = {}

    def check(self, step: str, fingerprint: bytes, opaque: list[object]) -> None:
        if not opaque:
            return
        for first, value in zip(
            self._first.setdefault((step, hash(fingerprint)), opaque), opaque, strict=False
        ):
            if not _is_same(first, value):
                raise ConfigError(
                    f"the step {step!r} repeats with another {type(value).__name__}, which replays cannot "
                    "compare, because some part of it is not plain data; pass its id as a further argument, "
                    "or reuse the object if it is a service"
                )


def decode_repeatably(codec: Codec[T], body: bytes, what: str) -> T:
    """Refuses a value to which its type adds something new each time, such as a random default.

    Raises `DecodeError` only if the value is at fault, and `ConfigError` if its type is.
    """
    try:
        value = decode(codec, body, what)
    except DecodeError as error:
        if isinstance(error.__cause__, INVALID_VALUE):
            raise
        raise ConfigError(f"its type has raised {type(error.__cause__).__name__}, so {error}") from error
    if type(value) in IMMUTABLE:
        return value
    try:
        again = decode(codec, body, what)
    except DecodeError as error:
        raise ConfigError(f"its type accepts a value only once, so in a replay {error}") from error
    with suppress(Exception):  # arrays have no truth value
        if value == again:
            return value
    if stable_json(value) != stable_json(again):
        raise ConfigError(
            f"{what} would differ in each replay, because its type fills in a random or current value; "
            "give that field a constant default"
        )
    return value
