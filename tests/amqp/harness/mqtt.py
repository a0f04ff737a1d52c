"""An MQTT client that does nothing by itself."""

import itertools
import socket
import struct
from collections import deque
from collections.abc import Sequence
from typing import Any

from conformance.harness.common import PATIENCE

from . import mqtt_packets as packets
from .mqtt_packets import Fields, Message, Properties, binary, encode_properties, packet


class RefusedError(ConnectionError):
    """The broker has refused the connection, or has sent DISCONNECT."""

    def __init__(self, code: int, properties: Properties) -> None:
        super().__init__(f"{code:#x} {properties.get('reason', '')}")
        self.code = code


class Mqtt:
    """The options are those of `encode_connect`."""

    def __init__(self, port: int, client_id: str = "", version: int = 5, **options: Any) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.version, self.ids = version, itertools.cycle(range(1, 65_536))
        # The packets that arrived while another kind was awaited.
        self.inbox: deque[tuple[int, int, Fields]] = deque()
        try:
            self.socket.sendall(packets.encode_connect(client_id, version, **options))
            fields = self.expect(packets.CONNACK)[1]
            self.present, code = fields.read(2)
            self.properties = fields.properties(version)
            if code:
                raise RefusedError(code, self.properties)
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def take(self, count: int) -> bytes:
        if len(data := self.input.read(count)) < count:
            raise ConnectionError("the broker has closed the connection")
        return data

    def read(self) -> tuple[int, int, Fields]:
        """Returns the kind, the flags and the rest of the next packet."""
        head = self.take(2)
        while head[-1] >= 128:
            head += self.take(1)
        fields = Fields(self.take(Fields(head[1:]).variable()))
        if head[0] >> 4 == packets.DISCONNECT:
            raise RefusedError(fields.number("B"), fields.properties(5))
        return head[0] >> 4, head[0] & 15, fields

    def expect(self, kind: int) -> tuple[int, Fields]:
        while not (found := next((it for it in self.inbox if it[0] == kind), None)):
            self.inbox.append(self.read())
        self.inbox.remove(found)
        return found[1:]

    def ack(self, kind: int, number: int) -> None:
        self.socket.sendall(packet(kind, struct.pack(">H", number)))

    def acked(self, kind: int, number: int) -> int:
        """Waits for an acknowledgement, and returns its code."""
        fields = self.expect(kind)[1]
        assert fields.number("H") == number
        return fields.number("B")

    def send(self, message: Message) -> None:
        self.socket.sendall(packets.publish_head(self.version, message) + message.payload)

    def publish(
        self, topic: str, payload: bytes = b"", qos: int = 1, retain: bool = False, **properties: Any
    ) -> int:
        """Completes the exchange, and returns the code of its first acknowledgement."""
        self.send(Message(topic, payload, qos, retain, properties, number := next(self.ids)))
        code = qos and self.acked(packets.PUBACK if qos == 1 else packets.PUBREC, number)
        if qos == 2 and code < 0x80:
            self.ack(packets.PUBREL, number)
            self.acked(packets.PUBCOMP, number)
        return code

    def subscribe(self, topics: str, options: int = 1, **properties: Any) -> int:
        return self.request(packets.SUBSCRIBE, properties, binary(topics) + bytes([options]))[0]

    def unsubscribe(self, topics: str) -> bytes:
        return self.request(packets.UNSUBSCRIBE, {}, binary(topics))

    def request(self, kind: int, properties: Properties, filters: bytes) -> bytes:
        head = struct.pack(">H", number := next(self.ids)) + encode_properties(self.version, properties)
        self.socket.sendall(packet(kind, head + filters))
        fields = self.expect(kind + 1)[1]
        assert fields.number("H") == number
        fields.properties(self.version)
        return fields.read()

    def peek(self) -> Message:
        """Waits for a message, and does not acknowledge it."""
        flags, fields = self.expect(packets.PUBLISH)
        return fields.message(self.version, flags)

    def settle(self, message: Message) -> Message:
        if message.qos == 1:
            self.ack(packets.PUBACK, message.id)
        if message.qos == 2:
            self.ack(packets.PUBREC, message.id)
            self.acked(packets.PUBREL, message.id)
            self.ack(packets.PUBCOMP, message.id)
        return message

    def receive(self, count: int = 1) -> list[Message]:
        return [self.settle(self.peek()) for _ in range(count)]

    def ping(self) -> None:
        self.socket.sendall(packet(packets.PINGREQ))
        self.expect(packets.PINGRESP)

    def disconnect(self, code: int = 0, **properties: Any) -> None:
        """Returns once the broker has closed the connection."""
        body = bytes([code]) + encode_properties(5, properties) if self.version == 5 else b""
        self.socket.sendall(packet(packets.DISCONNECT, body))
        self.input.read()
        self.close()

    def ending(self) -> int | None:
        """Waits until the broker ends the connection, and returns its code."""
        try:
            while True:
                self.inbox.append(self.read())
        except RefusedError as refusal:
            return refusal.code
        except ConnectionError:
            return None


def letters(messages: Sequence[Message]) -> str:
    return "".join(message.payload.decode() for message in messages)
