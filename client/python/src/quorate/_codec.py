"""Converts values to bytes and back, by their type."""

from typing import Any, Protocol, TypeVar, runtime_checkable

from ._json import BINARY as BINARY
from ._json import UNSUPPORTED, Json, json_for
from .errors import ConfigError, DecodeError, EncodeError

T = TypeVar("T")
# The second is what `curl -d` sends by default.
UNSPECIFIED = ("", "application/x-www-form-urlencoded")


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


ANY: Codec[Any] = Json(Any)


def json_codec(kind: Any) -> Codec[Any]:
    try:
        return ANY if kind is Any else json_for(kind)
    except UNSUPPORTED as error:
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


def schema_text(codec: Codec[Any], schema: object) -> str:
    """The text of `schema`, or of the JSON Schema of the codec's type if that is `None`."""
    if schema is None:
        if codec is ANY or not isinstance(codec, Json):
            raise ConfigError("the queue has no JSON type; pass a JSON Schema")
        schema = codec.schema()
    return encode(ANY, schema).decode()


def json_text(value: object, what: str, bytes_max: int) -> str:
    if len(body := encode(ANY, value)) > bytes_max:
        raise EncodeError(f"{what} is longer than {bytes_max} bytes")
    return body.decode()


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
    if found == own or found in UNSPECIFIED or (is_json and own == Json.content_type):
        return codec
    if is_json and isinstance(codec, Text):
        return json_codec(str)  # untyped queues and the Rust client publish strings as JSON
    raise ValueError(f"its content type is {content_type!r}, not {codec.content_type!r}")
