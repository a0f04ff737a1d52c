"""MQTT's packets, written independently of the gateway."""

import io
import struct
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any, NamedTuple

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = range(1, 8)
SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK, PINGREQ, PINGRESP, DISCONNECT = range(8, 15)
# The identifier and the type of each property: a `struct` format, or a name.
PROPERTIES = {
    "utf8": (0x01, "B"),
    "expiry": (0x02, "I"),
    "content_type": (0x03, "text"),
    "response_topic": (0x08, "text"),
    "correlation": (0x09, "binary"),
    "identifiers": (0x0B, "variable"),
    "session_expiry": (0x11, "I"),
    "assigned_id": (0x12, "text"),
    "method": (0x15, "text"),
    "delay": (0x18, "I"),
    "reason": (0x1F, "text"),
    "receive_max": (0x21, "H"),
    "alias_max": (0x22, "H"),
    "alias": (0x23, "H"),
    "user": (0x26, "pair"),
    "size_max": (0x27, "I"),
}
REPEATED = "identifiers", "user"
Properties = Mapping[str, Any]


class Message(NamedTuple):
    topic: str
    payload: bytes = b""
    qos: int = 0
    retain: bool = False
    properties: Properties = MappingProxyType({})
    id: int = 0
    dup: bool = False


def variable(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number % 128 + 128]) + variable(number // 128)


def binary(value: str | bytes) -> bytes:
    data = value.encode() if isinstance(value, str) else value
    return struct.pack(">H", len(data)) + data


def packet(kind: int, body: bytes = b"", flags: int = 0) -> bytes:
    flags |= 2 * (kind in (PUBREL, SUBSCRIBE, UNSUBSCRIBE))
    return bytes([kind << 4 | flags]) + variable(len(body)) + body


def encode_properties(version: int, properties: Properties) -> bytes:
    encoders: dict[str, Callable[[Any], bytes]] = {"text": binary, "binary": binary, "variable": variable}
    encoders["pair"] = lambda pair: binary(pair[0]) + binary(pair[1])
    data = b""
    for name, given in properties.items():
        identifier, kind = PROPERTIES[name]
        for value in given if name in REPEATED else [given]:
            data += bytes([identifier])
            data += encoders[kind](value) if kind in encoders else struct.pack(f">{kind}", value)
    return variable(len(data)) + data if version == 5 else b""


def encode_connect(
    client_id: str,
    version: int = 5,
    clean: bool = True,
    keep_alive: int = 0,
    will: Message | None = None,
    login: tuple[str, ...] = (),
    **properties: Any,
) -> bytes:
    flags, payload = 2 * clean | [0, 0x80, 0xC0][len(login)], binary(client_id)
    if will:
        flags |= 4 | will.qos << 3 | will.retain << 5
        payload += encode_properties(version, will.properties) + binary(will.topic) + binary(will.payload)
    head = binary("MQIsdp" if version == 3 else "MQTT") + struct.pack(">BBH", version, flags, keep_alive)
    head += encode_properties(version, properties)
    return packet(CONNECT, head + payload + b"".join(map(binary, login)))


def publish_head(version: int, message: Message) -> bytes:
    """All of a PUBLISH but its payload."""
    head = binary(message.topic) + struct.pack(">H", message.id) * (message.qos > 0)
    head += encode_properties(version, message.properties)
    first = PUBLISH << 4 | message.dup << 3 | message.qos << 1 | message.retain
    return bytes([first]) + variable(len(head) + len(message.payload)) + head


class Fields(io.BytesIO):
    def number(self, kind: str) -> int:
        return int.from_bytes(self.read(struct.calcsize(kind)), "big")

    def variable(self) -> int:
        byte = self.number("B")
        return byte if byte < 128 else byte - 128 + 128 * self.variable()

    def binary(self) -> bytes:
        return self.read(self.number("H"))

    def text(self) -> str:
        return self.binary().decode()

    def pair(self) -> tuple[str, str]:
        return self.text(), self.text()

    def properties(self, version: int) -> dict[str, Any]:
        found: dict[str, Any] = {}
        fields = Fields(self.read(self.variable()) if version == 5 else b"")
        while identifier := fields.number("B"):
            name, kind = next((name, it[1]) for name, it in PROPERTIES.items() if it[0] == identifier)
            value = fields.number(kind) if len(kind) == 1 else getattr(fields, kind)()
            found[name] = [*found.get(name, []), value] if name in REPEATED else value
        return found

    def message(self, version: int, flags: int) -> Message:
        topic, qos = self.text(), flags >> 1 & 3
        number, properties = self.number("H") if qos else 0, self.properties(version)
        return Message(topic, self.read(), qos, bool(flags & 1), properties, number, bool(flags & 8))
