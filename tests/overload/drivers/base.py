"""What the loads need from a protocol."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, ClassVar

from .link import Link
from .server import Server


class Refused(ConnectionError):
    """The node said no. Like a closed socket, this is a correct answer to overload."""


class Driver(ABC):
    """One connection to one namespace. Methods raise `OSError` if the node refuses or disconnects.

    Bodies are ASCII and shared between connections, so a driver must not copy a whole one.
    """

    name: ClassVar[str]
    # Consumers, readers or watches that one connection can carry.
    streams: ClassVar[int]
    # The largest body that the node accepts.
    largest: ClassVar[int] = 16 * 2**20

    def __init__(self, node: Server, namespace: str) -> None:
        self.node, self.namespace, self.link = node, namespace, Link()
        self.holds: list[asyncio.Task[None]] = []
        # Told why the node ended a hold.
        self.on_refusal: Callable[[OSError], None] = lambda _: None

    @classmethod
    def supports(cls, method: str) -> bool:
        return getattr(cls, method) is not getattr(Driver, method)

    @abstractmethod
    async def connect(self) -> None: ...

    @abstractmethod
    async def publish(self, queue: str, body: bytes) -> None:
        """Returns once the node has confirmed the message."""

    @abstractmethod
    async def publish_half(self, queue: str, body: bytes) -> None:
        """Announces the whole body, sends half, and waits until the node gives up."""

    @abstractmethod
    async def take(self, queue: str) -> bytes:
        """Waits for a message, acknowledges it and returns its body."""

    @abstractmethod
    async def consume(self, queue: str) -> None:
        """Adds a consumer to `holds` that asks for as much as it may, and acknowledges nothing."""

    # A protocol overrides those of the following that it has.

    async def follow(self, queue: str) -> None:
        """Adds a reader to `holds` that starts at the first message. Does not wait for an answer."""
        raise NotImplementedError

    async def watch(self, key: str) -> None:
        """Adds a wait for a key to `holds`."""
        raise NotImplementedError

    async def begin(self, queue: str, body: bytes, count: int) -> None:
        """Publishes in a new transaction, and leaves it open."""
        raise NotImplementedError

    async def route(self, exchange: str, headers: Mapping[str, str], body: bytes, count: int) -> None:
        """Publishes to an exchange, and returns once the node has confirmed every message."""
        raise NotImplementedError

    def hold(self, until_ended: Coroutine[Any, Any, None]) -> None:
        async def run() -> None:
            try:
                await until_ended
            except OSError as refusal:
                self.on_refusal(refusal)

        self.holds.append(self.link.spawn(run()))

    def held(self) -> int:
        """Counts the holds that the node has not ended."""
        return sum(not hold.done() for hold in self.holds)
