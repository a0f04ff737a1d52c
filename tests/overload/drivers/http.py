"""The HTTP API, over HTTP/1.1 and over HTTP/2."""

import json
import re
from abc import abstractmethod
from collections.abc import Awaitable, Callable
from typing import Any

from .base import Driver, Refused
from .link import first_half
from .streams import Session

# Waits for the status and the body. A successful event stream has no end.
Response = Callable[[], Awaitable[tuple[int, bytes]]]


async def result(response: Response) -> Any:
    status, body = await response()
    if status >= 300:
        raise Refused(f"{status} {body[:300].decode()}")
    return json.loads(body)


class Http(Driver):
    @abstractmethod
    async def send(self, method: str, target: str, body: bytes, half: bool) -> Response: ...

    async def start(self, method: str, path: str, body: bytes = b"", *, half: bool = False) -> Response:
        target = f"/v1/{path}{'&' if '?' in path else '?'}namespace={self.namespace}"
        return await self.send(method, target, body, half)

    async def post(self, path: str, value: object) -> Any:
        return await result(await self.start("POST", path, json.dumps(value).encode()))

    async def publish(self, queue: str, body: bytes) -> None:
        await result(await self.start("POST", f"queues/{queue}/messages", body))

    async def publish_half(self, queue: str, body: bytes) -> None:
        await result(await self.start("POST", f"queues/{queue}/messages", body, half=True))

    async def take(self, queue: str) -> bytes:
        while not (found := (await self.post(f"queues/{queue}/receive", {"wait_ms": 60_000}))["messages"]):
            pass
        settled = await self.post(f"queues/{queue}/settle", [{"lease": found[0]["lease"], "outcome": "ack"}])
        if not settled["results"][0]["settled"]:
            raise Refused(str(settled))
        return str(found[0]["body"]).encode()

    async def consume(self, queue: str) -> None:
        request = ("POST", f"queues/{queue}/receive", b'{"count":512,"wait_ms":60000}')

        async def poll(response: Response) -> None:
            while True:
                await result(response)
                response = await self.start(*request)

        self.hold(poll(await self.start(*request)))

    async def follow(self, queue: str) -> None:
        self.hold(result(await self.start("GET", f"queues/{queue}/messages?from=earliest&follow=true")))

    async def watch(self, key: str) -> None:
        async def poll() -> None:
            status = 404  # the answer when the wait ends and the key is still absent
            while status == 404:
                status, _ = await (await self.start("GET", f"kv/{key}?version=0&wait_ms=60000"))()

        self.hold(poll())


class Http1(Http):
    name, streams = "http1", 1

    async def connect(self) -> None:
        await self.link.connect(self.node.http)

    async def send(self, method: str, target: str, body: bytes, half: bool) -> Response:
        head = f"{method} {target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
        await self.link.send(head.encode(), *(first_half([body]) if half else [body]))
        return self.response

    async def response(self) -> tuple[int, bytes]:
        head = await self.link.read_until(b"\r\n\r\n")
        status, body = int(head.split()[1]), b""
        if length := re.search(rb"(?im)^content-length: *(\d+)", head):
            return status, await self.link.read(int(length[1]))
        while count := int(await self.link.read_until(b"\r\n"), 16):
            body += (await self.link.read(count + 2))[:-2]
        await self.link.read(2)
        return status, body


class Http2(Http):
    name, streams = "http2", 16

    async def connect(self) -> None:
        self.session = Session(self.link)
        await self.session.connect(self.node.http)

    async def send(self, method: str, target: str, body: bytes, half: bool) -> Response:
        stream = self.session.open(method, target, {"content-length": str(len(body))})
        await stream.send(first_half([body]) if half else [body], last=not half)

        async def response() -> tuple[int, bytes]:
            data = await stream.read_all()
            if stream.ended != "StreamEnded":
                raise Refused(stream.ended)
            return int(stream.headers[":status"]), data

        return response
