"""Checks arguments, and converts them to what the native module takes."""

import difflib
import functools
import os
from collections.abc import Mapping
from datetime import datetime, timedelta, timezone
from typing import Any, get_args, is_typeddict

import msgspec

from ._codec import BINARY
from .errors import ConfigError
from .options import Duration, Selector, Start

SECONDS_MAX = 1000 * 365 * 86_400
PRIORITY_MAX = 127
PARTITIONS_MAX = 1024
MOST = {"priority": PRIORITY_MAX, "partition": PARTITIONS_MAX - 1, "partitions": PARTITIONS_MAX}
UNSET_IF_EMPTY = {
    "keep_status_ms",
    "rate",
    "rate_period_ms",
    "burst",
    "max_concurrency",
    "limit_per",
    "subject",
}

_members = functools.cache(get_args)


def seconds(name: str, value: Duration) -> float:
    number = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(number, bool) or not isinstance(number, int | float) or not 0 <= number <= SECONDS_MAX:
        raise ConfigError(f"{name} must be seconds or a timedelta, from 0 to 1000 years, not {value!r}")
    return float(number)


def millis(name: str, value: Duration | None) -> float | None:
    return None if value is None else seconds(name, value) * 1000


def instant(name: str, value: datetime) -> float:
    if not isinstance(value, datetime) or value.tzinfo is None or not 0 <= value.timestamp() <= SECONDS_MAX:
        raise ConfigError(f"{name} must be a datetime with a time zone, from 1970 to 2968, not {value!r}")
    return value.timestamp() * 1000


def moment(ms: int) -> datetime:
    return datetime.fromtimestamp(ms / 1000, timezone.utc)


def optional_moment(ms: int | None) -> datetime | None:
    return moment(ms) if ms else None


def boolean(name: str, value: bool) -> bool:
    if not isinstance(value, bool):
        raise ConfigError(f"{name} must be bool, not {type(value).__name__}")
    return value


def text(name: str, value: object) -> str:
    if not isinstance(value, str):
        raise ConfigError(f"{name} must be str, not {type(value).__name__}")
    try:
        return value.encode().decode()  # also turns a subclass into plain str
    except UnicodeEncodeError:
        raise ConfigError(f"{name} contains a lone surrogate") from None


def integer(name: str, value: int, least: int = 0, most: int = 2**64 - 1) -> int:
    if isinstance(value, bool) or not isinstance(value, int) or not least <= value <= most:
        raise ConfigError(f"{name} must be an integer from {least} to {most}, not {value!r}")
    return int(value)


def span(value: bytes | bytearray | memoryview, data: bytearray) -> tuple[int, int]:
    first = len(data)
    data += value
    return first, len(data)


def blob(name: str, value: object, data: bytearray) -> tuple[int, int]:
    return span(bytes(value) if isinstance(value, BINARY) else text(name, value).encode(), data)


def start(value: Start) -> object:
    if isinstance(value, datetime):
        return {"time_ms": instant("start", value)}
    return value if isinstance(value, str) else {"position": str(integer("position", value))}


def convert(given: Mapping[str, Any], schema: type, data: bytearray) -> dict[str, Any]:
    """Converts options by the annotations of `schema`. Their bytes are appended to `data`."""
    hints, wire = schema.__annotations__, {}
    for name, value in given.items():
        if name not in hints:
            known = difflib.get_close_matches(str(name), hints) or hints
            raise ConfigError(f"unknown option {name!r}; did you mean {' or '.join(known)}?")
        if value is not None:
            field, converted = _option(name, value, hints[name], data)
            wire[field] = converted
    return wire


def changes(given: Mapping[str, Any], schema: type, data: bytearray) -> dict[str, Any]:
    """Like `convert`, but keeps `None`, which restores a default."""
    wire = convert(given, schema, data)
    for name, value in given.items():
        if value is None:
            is_time = name == "backoff" or timedelta in _members(schema.__annotations__[name])
            wire[f"{name}_ms" if is_time else name] = None
    if "rate" in wire:
        wire.setdefault("rate_period_ms", None)
    return wire


def settings(wire: Mapping[str, Any], data: bytes) -> Any:
    """The reverse of `convert`."""
    return {name.removesuffix("_ms"): _setting(name, value, data) for name, value in wire.items()}


def _setting(name: str, value: Any, data: bytes) -> object:
    if value is None or (name in UNSET_IF_EMPTY and not value):
        return None
    if name == "backoff_ms":
        return tuple(timedelta(milliseconds=one) for one in value)
    if name.endswith("_ms"):
        return timedelta(milliseconds=value)
    if name == "headers":
        return {key: it.encode() if isinstance(it, str) else data[it[0] : it[1]] for key, it in value}
    return settings(value, data) if isinstance(value, dict) else value


def selector(given: Mapping[str, Any], data: bytearray) -> dict[str, Any]:
    wire = convert(given, Selector, data)
    # A variable that was never filled in must not widen the selection.
    if empty := [name for name, value in given.items() if not value]:
        raise ConfigError(f"{empty[0]} cannot be {given[empty[0]]!r}; give a value, or leave it out")
    if "position" in wire:
        if "from_position" in wire or "to_position" in wire:
            raise ConfigError("give either position, or from_position and to_position")
        wire["from_position"] = wire["to_position"] = wire.pop("position")
    if matching := {name: wire.pop(name) for name in ("subject", "headers") if name in wire}:
        wire["filter"] = matching
    return {name: str(value) if name.endswith("_position") else value for name, value in wire.items()}


def _option(name: str, value: Any, hint: Any, data: bytearray) -> tuple[str, Any]:
    kinds = _members(hint)
    if bytes in kinds:
        return name, blob(name, value, data)
    if str in kinds:
        return name, text(name, os.fspath(value) if isinstance(value, os.PathLike) else value)
    if int in kinds:
        return name, integer(name, value, most=MOST[name]) if name in MOST else integer(name, value)
    if timedelta in kinds:
        return f"{name}_ms", millis(name, value)
    if datetime in kinds:
        return f"{name}_ms", instant(name, value)
    if name == "backoff":
        if not isinstance(value, tuple | list) or len(value) != 2:
            raise ConfigError(f"backoff must be a pair: the first and the longest delay, not {value!r}")
        return "backoff_ms", [seconds(name, one) * 1000 for one in value]
    if name == "headers" or is_typeddict(kinds[0]):
        if not isinstance(value, Mapping):
            raise ConfigError(f"{name} must be a mapping, not {type(value).__name__}")
        if name != "headers":
            return name, convert(value, kinds[0], data)
        return name, [(text("a header's name", k), blob(f"header {k!r}", v, data)) for k, v in value.items()]
    try:
        return name, msgspec.convert(value, hint)
    except (ValueError, msgspec.ValidationError):
        raise ConfigError(f"{name} must be {kinds[0]}, not {value!r}") from None


def dump(arguments: object) -> str:
    try:
        return msgspec.json.encode(arguments).decode()
    except (TypeError, ValueError) as error:
        raise ConfigError(f"invalid argument: {error}") from None
