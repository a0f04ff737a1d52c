"""A socket that sends shared buffers without copying them, and that can stop reading."""

import asyncio
import socket
from collections.abc import Coroutine, Iterator, Sequence
from typing import Any

Parts = Sequence[bytes | memoryview]


def size(parts: Parts) -> int:
    return sum(map(len, parts))


def first_half(parts: Parts) -> Iterator[memoryview]:
    left = size(parts) // 2
    for part in parts:
        yield memoryview(part)[: max(left, 0)]
        left -= len(part)


async def forever() -> None:
    await asyncio.Event().wait()


class Link:
    def __init__(self) -> None:
        self.socket = socket.socket()
        self.socket.setblocking(False)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.unread = bytearray()
        self.is_reading = True
        self.tasks: list[asyncio.Task[None]] = []

    async def connect(self, address: str) -> None:
        host, port = address.split(":")
        await asyncio.get_running_loop().sock_connect(self.socket, (host, int(port)))

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Runs `work` until the link closes."""
        self.tasks.append(task := asyncio.create_task(work))
        return task

    async def close(self) -> None:
        for task in self.tasks:
            task.cancel()
        results = await asyncio.gather(*self.tasks, return_exceptions=True)
        self.socket.close()
        # A bug in a driver must not pass for a refusal.
        for result in results:
            if isinstance(result, Exception):
                raise result

    async def send(self, *parts: bytes | memoryview) -> None:
        for part in filter(None, parts):
            await asyncio.get_running_loop().sock_sendall(self.socket, part)
            # A socket that is never full would keep the other connections from running.
            await asyncio.sleep(0)

    async def receive(self) -> bytes:
        if not self.is_reading:
            await forever()
        if not (data := await asyncio.get_running_loop().sock_recv(self.socket, 65_536)):
            raise ConnectionResetError("the node closed the connection")
        return data

    async def read(self, count: int) -> bytes:
        while len(self.unread) < count:
            self.unread += await self.receive()
        data = bytes(self.unread[:count])
        del self.unread[:count]
        return data

    async def read_until(self, end: bytes) -> bytes:
        while end not in self.unread:
            self.unread += await self.receive()
        return await self.read(self.unread.index(end) + len(end))
