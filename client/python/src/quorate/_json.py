"""JSON by annotation. A value is written only if it can be read back with the same meaning."""

import dataclasses
import functools
import json
import re
from collections.abc import Callable, Mapping
from typing import Any, get_args, get_type_hints, is_typeddict

import msgspec

from ._equal import COLLECTIONS, fields, is_model, require_equal
from ._numbers import require_exact

BINARY = (bytes, bytearray, memoryview)
UNSUPPORTED = (TypeError, NameError, AttributeError)
_SCALARS = {str, int, float, bool, type(None)}

# msgspec's own encoder would turn NaN into null.
_dump = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class Json:
    content_type = "application/json"

    def __init__(self, kind: Any) -> None:
        self._kind = kind
        self._parse = _decoder(kind)

    def decode(self, body: bytes) -> Any:
        require_exact(body, value := self._parse(body))
        return value

    def encode(self, value: Any) -> bytes:
        if isinstance(value, BINARY):
            raise TypeError(
                "bytes are not JSON; convert them to text, such as base64, "
                "or for a queue of bytes, use client.queue(name, bytes)"
            )
        return self._checked(value)

    def schema(self) -> dict[str, Any]:
        """The JSON Schema of the bodies that `encode` writes."""
        if not _has_model(self._kind, []):
            return _portable(msgspec.json.schema(self._kind, schema_hook=_model_schema))
        import pydantic

        return _portable(pydantic.TypeAdapter(self._kind).json_schema(mode="serialization"))

    def _checked(self, value: Any) -> bytes:
        body = _dump(_plain(value)).encode()
        if self._kind is not Any:
            require_equal(value, self._parse(body), _plain)
        elif type(value) not in _SCALARS and not (type(value) in (dict, list) and self._parse(body) == value):
            _check_untyped(value)
        return body


_cached = functools.lru_cache(maxsize=1024)(Json)


def json_for(kind: Any) -> Json:
    try:
        hash(kind)
    except TypeError:  # `Annotated` with a list, for example
        return Json(kind)
    return _cached(kind)


def _check_untyped(value: Any) -> None:
    """The reader chooses the type, so each part must come back when it is read as its own."""
    if type(value) in _SCALARS:
        return
    if isinstance(value, Mapping):
        if any(type(key) is not str for key in value) and len(_plain(dict.fromkeys(value))) < len(value):
            raise ValueError("two keys of a dict have the same JSON form")
        parts = [*value, *value.values()]
    elif isinstance(value, COLLECTIONS):
        parts = list(value)
    elif codec := _own_codec(value.__class__):
        codec._checked(value)
        return
    else:
        parts = list((fields(value) or {}).values())
    for part in parts:
        _check_untyped(part)


@functools.lru_cache(maxsize=1024)
def _own_codec(kind: type) -> Json | None:
    if getattr(kind, "__parameters__", ()) and not is_model(kind):  # only the reader knows the arguments
        return None
    try:
        return json_for(kind)
    except UNSUPPORTED:
        return None


def _decoder(kind: Any) -> Callable[[bytes], Any]:
    if isinstance(kind, type) and is_model(kind):
        return kind.model_validate_json  # type: ignore[attr-defined,no-any-return]
    try:
        # This visits every nested type. An unsupported one must fail now, and not park each message.
        msgspec.json.schema(kind, schema_hook=_model_schema)
        return msgspec.json.Decoder(kind, dec_hook=_load_model).decode
    except TypeError:
        if not _has_model(kind, []):
            raise
    import pydantic  # only it can choose among a union of models

    try:
        return pydantic.TypeAdapter(kind).validate_json
    except pydantic.PydanticUserError as error:
        raise TypeError(error.message) from error


def _has_model(kind: Any, seen: list[Any]) -> bool:
    if kind in seen:
        return False
    seen.append(kind)
    inner = [*get_args(kind), getattr(kind, "__value__", None)]  # the latter is of a `type` statement
    if dataclasses.is_dataclass(kind) or is_typeddict(kind):
        inner += get_type_hints(kind).values()
    return is_model(kind) or any(_has_model(one, seen) for one in inner)


def _model_schema(kind: type) -> dict[str, Any]:
    if kind is not object and not is_model(kind):
        raise TypeError(f"{kind.__name__} has no JSON form; use a dataclass, a pydantic model or a Codec")
    return {"type": "object"}


def _portable(schema: dict[str, Any]) -> dict[str, Any]:
    """Removes the constraints that would refuse the type's own values."""
    for value in schema.values():
        for child in value if isinstance(value, list) else [value]:
            if isinstance(child, dict):
                _portable(child)
    # In JSON Schema, these classes match only ASCII.
    if isinstance(pattern := schema.get("pattern"), str) and re.search(r"\\[wWbB]", pattern):
        del schema["pattern"]
    # Computed fields are not written.
    known = schema.get("properties")
    if isinstance(required := schema.get("required"), list) and isinstance(known, dict):
        schema["required"] = [name for name in required if not known.get(name, {}).get("readOnly")]
    return schema


def _load_model(kind: Any, value: Any) -> Any:
    return value if kind is object else kind.model_validate_json(msgspec.json.encode(value))


def _dump_model(value: Any) -> Any:
    if not is_model(value):
        raise TypeError(f"{type(value).__name__} has no JSON form")
    return value.model_dump(mode="json", by_alias=True, round_trip=True)


def _plain(value: Any) -> Any:
    return msgspec.to_builtins(value, str_keys=True, enc_hook=_dump_model)
