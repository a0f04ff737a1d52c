"""STOMP 1.2."""

import re

from .base import Driver, Refused
from .link import Parts, first_half, forever


def frame(command: str, body: bytes = b"", /, **headers: object) -> Parts:
    lines = [f"{name}:{value}" for name, value in (headers | {"content-length": len(body)}).items()]
    return ["\n".join([command, *lines, "", ""]).encode(), memoryview(body), b"\0"]


class Stomp(Driver):
    name, streams = "stomp", 900

    async def connect(self) -> None:
        self.last_id = 0
        await self.link.connect(f"127.0.0.1:{self.node.stomp_port}")
        await self.link.send(*frame("CONNECT", b"", **{"accept-version": "1.2", "host": self.namespace}))
        await self.expect("CONNECTED")

    async def expect(self, command: str) -> tuple[str, bytes]:
        """Returns the head and the body of the next such frame."""
        while True:
            head = (await self.link.read_until(b"\n\n")).decode()
            length = re.search(r"^content-length:(\d+)", head, re.MULTILINE)
            body = (await self.link.read((int(length[1]) if length else 0) + 1))[:-1]
            if head.startswith("ERROR"):
                raise Refused(body.decode())
            if head.startswith(command):
                return head, body

    async def call(self, command: str, body: bytes = b"", /, **headers: object) -> None:
        await self.link.send(*frame(command, body, receipt=1, **headers))
        await self.expect("RECEIPT")

    def new_id(self) -> int:
        self.last_id += 1
        return self.last_id

    async def publish(self, queue: str, body: bytes) -> None:
        await self.call("SEND", body, destination=f"/amq/queue/{queue}")

    async def publish_half(self, queue: str, body: bytes) -> None:
        await self.link.send(*first_half(frame("SEND", body, destination=f"/amq/queue/{queue}")))
        await self.expect("RECEIPT")

    async def take(self, queue: str) -> bytes:
        options = {"destination": f"/amq/queue/{queue}", "ack": "client", "prefetch-count": 1}
        await self.link.send(*frame("SUBSCRIBE", id=(number := self.new_id()), **options))
        head, body = await self.expect("MESSAGE")
        await self.call("UNSUBSCRIBE", id=number)
        await self.call("ACK", id=re.findall(r"^ack:(.*)", head, re.MULTILINE)[0])
        return body

    async def consume(self, queue: str) -> None:
        await self.call("SUBSCRIBE", destination=f"/amq/queue/{queue}", id=self.new_id(), ack="client")
        self.hold(forever())

    async def begin(self, queue: str, body: bytes, count: int) -> None:
        await self.call("BEGIN", transaction=(number := self.new_id()))
        for _ in range(count):
            await self.call("SEND", body, destination=f"/amq/queue/{queue}", transaction=number)
