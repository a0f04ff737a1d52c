"""A STOMP client that exposes every frame."""

import itertools
import re
import socket
from collections import deque
from typing import NamedTuple

from conformance.harness.common import PATIENCE

ESCAPES = {"\\": "\\\\", ":": "\\c", "\n": "\\n", "\r": "\\r"}
PLAIN = {escape: text for text, escape in ESCAPES.items()}


class Frame(NamedTuple):
    command: str
    headers: dict[str, str]
    body: bytes


class RefusedError(Exception):
    """The broker has sent `ERROR`."""

    def __init__(self, frame: Frame) -> None:
        super().__init__(f"{frame.headers['message']}: {frame.body.decode(errors='replace')}")
        self.frame = frame


class Stomp:
    """Keyword arguments are headers, with `_` for `-`."""

    def __init__(self, port: int, version: str = "1.2", **headers: object) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.inbox: deque[Frame] = deque()
        self.receipts = itertools.count()
        self.version = "1.0"
        self.write("CONNECT", b"", accept_version=version, **headers)
        try:
            self.connected = self.read()
        except RefusedError:
            self.close()
            raise
        self.version = self.connected.headers["version"]

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def write(self, command: str, body: bytes = b"", /, **headers: object) -> None:
        def escaped(text: str) -> str:
            return text if self.version == "1.0" else text.translate(str.maketrans(ESCAPES))

        if b"\0" in body:
            headers["content_length"] = len(body)
        lines = [f"{escaped(name.replace('_', '-'))}:{escaped(str(it))}" for name, it in headers.items()]
        self.socket.sendall("\n".join([command, *lines, "", ""]).encode() + body + b"\0")

    def line(self) -> str:
        if not (line := self.input.readline()):
            raise ConnectionError("the broker has closed the connection")
        return line.decode().removesuffix("\n")

    def read(self) -> Frame:
        def plain(text: str) -> str:
            return text if self.version == "1.0" else re.sub(r"\\.", lambda it: PLAIN[it[0]], text)

        command = next(filter(None, iter(self.line, None)))
        headers: dict[str, str] = {}
        for line in iter(self.line, ""):
            name, value = line.split(":", 1)
            headers.setdefault(plain(name), plain(value))
        body = self.input.read(int(headers.get("content-length", 0)))
        frame = Frame(command, headers, body + b"".join(iter(lambda: self.input.read(1) or b"\0", b"\0")))
        if command == "ERROR":
            raise RefusedError(frame)
        return frame

    def call(self, command: str, body: bytes = b"", /, **headers: object) -> None:
        """Sends a frame, and waits for its receipt."""
        self.write(command, body, receipt=(receipt := str(next(self.receipts))), **headers)
        while (frame := self.read()).command == "MESSAGE":
            self.inbox.append(frame)
        assert frame.headers["receipt-id"] == receipt, frame

    def send(self, destination: str, letters: str, **headers: object) -> None:
        """Sends one message for each letter."""
        for letter in letters:
            self.call("SEND", letter.encode(), destination=destination, **headers)

    def subscribe(self, destination: str, **headers: object) -> None:
        self.call("SUBSCRIBE", destination=destination, **{"id": destination} | headers)

    def receive(self, count: int = 1) -> list[Frame]:
        return [self.inbox.popleft() if self.inbox else self.read() for _ in range(count)]

    def settle(self, command: str, message: Frame, **headers: object) -> None:
        name = "id" if self.version == "1.2" else "message_id"
        self.call(command, **{name: message.headers["message-id"]}, **headers)


def letters(messages: list[Frame]) -> str:
    return "".join(message.body.decode() for message in messages)
