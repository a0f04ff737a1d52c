"""Converts values to bytes and back, by their type."""

import functools
import json
from typing import Any, Protocol, TypeVar, runtime_checkable

import msgspec

from .errors import ConfigError, DecodeError, EncodeError

T = TypeVar("T")
BINARY = (bytes, bytearray, memoryview)


@runtime_checkable
class Codec(Protocol[T]):
    """A custom format, for `Client.queue`. Bodies that name another content type are not decoded."""

    @property
    def content_type(self) -> str: ...
    def encode(self, value: T, /) -> bytes: ...
    def decode(self, body: bytes, /) -> T: ...


class Raw:
    content_type = ""

    def encode(self, value: bytes) -> bytes:
        return value

    decode = encode


class Text:
    content_type = "text/plain; charset=utf-8"

    def encode(self, value: str) -> bytes:
        if not isinstance(value, str):
            raise TypeError(f"expected str, got {type(value).__name__}")
        return value.encode()

    def decode(self, body: bytes) -> str:
        return body.decode()


class Json:
    content_type = "application/json"
    # msgspec's own encoder would turn NaN into null.
    _dump = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode

    def __init__(self, kind: Any) -> None:
        # This visits every nested type. An unsupported one must fail now, and not park each message.
        msgspec.json.schema(kind, schema_hook=_model_schema)
        self._kind = kind
        self.decode = msgspec.json.Decoder(kind, dec_hook=_load_model).decode

    def encode(self, value: Any) -> bytes:
        if isinstance(value, BINARY):
            raise TypeError("bytes are not JSON; for a queue of bytes, use client.queue(name, bytes)")
        body = self._dump(msgspec.to_builtins(value, str_keys=True, enc_hook=_dump_model)).encode()
        if self._kind is not Any and not (type(value) is self._kind and _is_model(value)):
            self.decode(body)  # only pydantic checks its own fields
        return body


def _is_model(kind: object) -> bool:
    return hasattr(kind, "model_validate_json")


def _model_schema(kind: type) -> dict[str, Any]:
    if kind is not object and not _is_model(kind):
        raise TypeError(f"{kind.__name__} has no JSON form; use a dataclass, a pydantic model or a Codec")
    return {"type": "object"}


def _load_model(kind: Any, value: Any) -> Any:
    return value if kind is object else kind.model_validate_json(msgspec.json.encode(value))


def _dump_model(value: Any) -> Any:
    if not _is_model(value):
        raise TypeError(f"{type(value).__name__} has no JSON form")
    return value.model_dump(mode="json", by_alias=True, round_trip=True)


ANY: Codec[Any] = Json(Any)
_cached_json = functools.lru_cache(maxsize=1024)(Json)


def json_codec(kind: Any) -> Codec[Any]:
    try:
        return ANY if kind is Any else _cached_json(kind)
    except (TypeError, NameError, AttributeError) as error:
        raise ConfigError(f"unsupported type {kind!r}: {error}") from error


def codec_for(kind: Any) -> Codec[Any]:
    if kind is bytes:
        return Raw()
    if kind is str:
        return Text()
    return kind if not isinstance(kind, type) and isinstance(kind, Codec) else json_codec(kind)


def encode(codec: Codec[T], value: T) -> bytes:
    try:
        body = codec.encode(value)
    except Exception as error:
        raise EncodeError(f"the value cannot be encoded: {error}") from error
    if type(body) is bytes:
        return body
    if not isinstance(body, BINARY):
        raise EncodeError(f"the value cannot be encoded: expected bytes, got {type(body).__name__}")
    return bytes(body)


def decode(codec: Codec[T], body: bytes, what: str, content_type: str = "") -> T:
    try:
        if content_type and codec.content_type not in ("", content_type):
            codec = _reader(codec, content_type)
        return codec.decode(body)
    except Exception as error:
        raise DecodeError(f"{what} cannot be decoded: {error}") from error


def _reader(codec: Codec[Any], content_type: str) -> Codec[Any]:
    found, own = (name.partition(";")[0].strip().lower() for name in (content_type, codec.content_type))
    is_json = found == Json.content_type or found.endswith("+json")
    if found == own or (is_json and own == Json.content_type):
        return codec
    if is_json and isinstance(codec, Text):
        return json_codec(str)  # untyped queues and the Rust client publish strings as JSON
    raise ValueError(f"its content type is {content_type!r}, not {codec.content_type!r}")
