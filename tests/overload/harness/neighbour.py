"""The namespace that must keep working."""

import asyncio
import uuid

from conformance.harness.common import PATIENCE

from drivers import DRIVERS
from drivers.base import Driver
from drivers.mqtt import SHARED
from drivers.server import Server

NAMESPACE = "neighbour"
# Small and large messages use different budgets.
SIZES = (100, 1_200_000)


async def round_trip(node: Server, kind: type[Driver], size: int) -> str | None:
    """Publishes, receives and acknowledges a message on a new connection. Returns what went wrong."""
    queue, body = queue_name(kind, size), uuid.uuid4().hex.encode().ljust(size, b"x")
    step, error = "connect", "none"
    is_published = False

    async def attempt() -> None:
        nonlocal step, is_published
        client = kind(node, NAMESPACE)
        try:
            step = "connect"
            await client.connect()
            if not is_published:
                step = "publish"
                await client.publish(queue, body)
                is_published = True
            step = "receive"
            # A repeated publish may have left a duplicate of an earlier message.
            while await client.take(queue) != body:
                pass
        finally:
            await client.link.close()

    async def persist() -> None:
        nonlocal error
        while True:
            try:
                return await attempt()
            except OSError as refusal:
                error = f"{step}: {refusal!r}"
                await asyncio.sleep(0.5)

    try:
        await asyncio.wait_for(persist(), PATIENCE)
    except asyncio.TimeoutError:
        return f"{kind.name}, {size} bytes: still at {step} after {PATIENCE} s; last error: {error}"
    return None


def queue_name(kind: type[Driver], size: int) -> str:
    return f"{SHARED}{kind.name}-{size}"


def queues() -> list[str]:
    return [queue_name(kind, size) for kind in DRIVERS for size in SIZES]


async def works(node: Server) -> None:
    results = await asyncio.gather(*(round_trip(node, kind, size) for kind in DRIVERS for size in SIZES))
    if failures := [result for result in results if result]:
        raise AssertionError("\n".join(["the neighbour is stuck:", *failures]))
