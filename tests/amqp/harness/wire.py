"""Frames on a socket, for what a client library hides or would not send."""

import socket
import struct
from typing import Any

from conformance.harness.common import PATIENCE
from pika import frame
from pika.spec import Basic, BasicProperties, Channel, Connection

PROTOCOL = b"AMQP\0\0\x09\x01"
FRAME_MAX = 131_072


def framed(kind: int, payload: bytes, channel: int = 1) -> bytes:
    return struct.pack(">BHI", kind, channel, len(payload)) + payload + b"\xce"


def method(value: Any, channel: int = 1) -> bytes:
    return frame.Method(channel, value).marshal()


def header(size: int, **properties: Any) -> bytes:
    return frame.Header(1, size, BasicProperties(**properties)).marshal()


def publish(key: str, body: bytes, **fields: Any) -> bytes:
    step = FRAME_MAX - 8
    parts = (framed(3, body[start : start + step]) for start in range(0, len(body), step))
    return method(Basic.Publish(routing_key=key, **fields)) + header(len(body)) + b"".join(parts)


class Wire:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input, self.send = self.socket.makefile("rb"), self.socket.sendall

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def login(self, mechanism: str = "PLAIN", response: Any = b"\0guest\0guest") -> None:
        self.send(PROTOCOL)
        self.start = self.expect(Connection.Start)
        properties = {"capabilities": {"authentication_failure_close": True, "connection.blocked": True}}
        self.send(method(Connection.StartOk(properties, mechanism, response), 0))

    def open(self, channel_max: int = 8, frame_max: int = FRAME_MAX, heartbeat: int = 0) -> "Wire":
        """Logs in as the guest, and opens channel 1."""
        self.login()
        self.expect(Connection.Tune)
        self.send(method(Connection.TuneOk(channel_max, frame_max, heartbeat), 0))
        self.call(Connection.Open(), 0)
        self.call(Channel.Open())
        return self

    def read(self, size: int) -> bytes:
        if len(data := self.input.read(size)) < size:
            raise ConnectionResetError("the server closed the socket")
        return data

    def frame(self) -> bytes:
        head = self.read(7)
        return head + self.read(int.from_bytes(head[3:], "big") + 1)

    def expect(self, kind: Any) -> Any:
        found: Any = frame.decode_frame(self.frame())[1]
        found = getattr(found, "method", found)
        assert isinstance(found, kind), found
        return found

    def call(self, request: Any, channel: int = 1) -> Any:
        self.send(method(request, channel))
        reply = self.expect(object)
        assert reply.NAME.startswith(f"{request.NAME}Ok"), reply
        return reply

    def body(self) -> bytes:
        size, body = self.expect(frame.Header).body_size, b""
        while len(body) < size:
            body += self.expect(frame.Body).fragment
        return body
