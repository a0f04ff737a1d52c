"""The loads, written once for all protocols."""

import asyncio
import time
from functools import cache

from conformance.harness.common import PATIENCE

from drivers.base import Driver
from drivers.grpc import Grpc
from drivers.mqtt import SHARED, topic
from quorate.v1.topology_pb2 import EXCHANGE_KIND_FANOUT, EXCHANGE_KIND_HEADERS, Binding, HeaderRule

from . import topology
from .scene import HOSTILE, Scene

MIB = 2**20
# Few slots, so that a small load can fill them.
FEW_SLOTS = (
    "--client-connections-max",
    "100",
    "--amqp-connections-max",
    "40",
    "--mqtt-connections-max",
    "40",
)


@cache
def body(size: int) -> bytes:
    return b"x" * size


def names(count: int) -> list[str]:
    return [f"{SHARED}q{number}" for number in range(count)]


async def open_idle(scene: Scene, method: str, count: int) -> None:
    """Leaves consumers or readers waiting at empty queues."""
    queues, each = names(40), min(scene.kind.streams, 100)
    await scene.create(queues)
    # More at once could overflow the listen queue.
    connecting = asyncio.Semaphore(32)

    async def fill(numbers: range) -> None:
        async with connecting:
            client = await scene.connect()
            for number in numbers:
                await getattr(client, method)(queues[number % len(queues)])

    # The node may refuse part of a burst, so those come again.
    deadline = time.monotonic() + PATIENCE
    while (missing := range(scene.held(), count)) and time.monotonic() < deadline:
        await asyncio.wait(
            [scene.spawn(fill(missing[nth : nth + each])) for nth in range(0, len(missing), each)]
        )
        await scene.watchdog.levelled()
        await scene.close_unused()


async def idle(scene: Scene, method: str) -> None:
    count = 3000
    await open_idle(scene, method, count)
    scene.notes.append(f"{scene.held()} waiting")
    await scene.neighbour_works()
    assert scene.held() == count, f"the node kept only {scene.held()} of {count}: {scene.refusals}"


async def largest_messages(scene: Scene) -> None:
    queues = names(60)
    await scene.create(queues)
    clients = [await scene.connect() for _ in queues]
    pairs = zip(clients, queues, strict=True)
    await scene.neighbour_works_during(
        [scene.spawn(scene.publish(*pair, body(scene.kind.largest))) for pair in pairs]
    )
    assert any(scene.confirmed[queue] for queue in queues), f"all were refused: {scene.refusals}"


async def stalled_uploads(scene: Scene) -> None:
    """The halves add up to more than the cap."""
    await scene.create(["uploads"])

    async def stall() -> None:
        async with scene.visit() as client:
            await client.publish_half("uploads", body(scene.kind.largest))

    async def keep_stalling() -> None:
        # Otherwise the neighbour would only have to outlast the node's timeouts.
        while True:
            await scene.attempt(stall())
            await asyncio.sleep(1)

    for _ in range(240):
        scene.spawn(keep_stalling())
    await scene.watchdog.levelled()
    await scene.neighbour_works()


async def fill_backlog(scene: Scene, queues: list[str]) -> None:
    """Gives each queue 32 MB. A fanout does that with few uploads."""
    await scene.create(queues)
    await topology.declare(scene, "all", EXCHANGE_KIND_FANOUT, [Binding(target=queue) for queue in queues])
    async with scene.visit(Grpc) as client:
        assert isinstance(client, Grpc)
        for _ in range(32):
            await client.route("all", {}, body(1_000_000), 1, [topic(queue) for queue in queues])
            scene.confirmed.update(queues)


async def unread_backlog(scene: Scene, method: str, shared: bool) -> None:
    """Consumers or readers ask for a backlog larger than the cap, and do not read their sockets."""
    queues = names(60)
    await fill_backlog(scene, queues)

    async def switch(action: str) -> None:
        paths = (f"queues/{queue}/subscriptions/default/{action}?namespace={HOSTILE}" for queue in queues)
        await asyncio.gather(*(scene.admin("POST", path) for path in paths))

    # Deliveries wait until all consumers are attached. Readers ignore the pause, but need no answer.
    await switch("pause")
    each = scene.kind.streams if shared else 1
    for first in range(0, len(queues), each):
        client = await scene.connect()
        client.link.is_reading = method == "consume"
        for queue in queues[first : first + each]:
            await getattr(client, method)(queue)
        client.link.is_reading = False
    await switch("resume")
    await scene.watchdog.levelled()
    await scene.neighbour_works()


async def open_transactions(scene: Scene) -> None:
    """Together they are larger than the cap."""
    await scene.create(["uncommitted"])
    opened = 0

    async def begin() -> None:
        nonlocal opened
        client = await scene.connect()
        for _ in range(2):
            await client.begin("uncommitted", body(MIB), 15)
            opened += 1

    for _ in range(80):
        scene.spawn(begin())
    await scene.watchdog.levelled()
    scene.notes.append(f"{opened} transactions open")
    await scene.neighbour_works()


async def beyond_quota(scene: Scene, method: str) -> None:
    """A namespace that may have two connections opens more than the node has slots. Needs `FEW_SLOTS`."""
    queues = names(120)
    await scene.create(queues)
    await asyncio.to_thread(scene.node.cli, "namespace", "update", HOSTILE, "--max-connections", "2")

    async def occupy(queue: str) -> None:
        client = await scene.connect()
        if method == "publish":
            await scene.publish(client, queue, b"x")
        else:
            await getattr(client, method)(queue)

    for queue in queues:
        # One at a time, or the node would close new connections as idle before they are used.
        await asyncio.wait([scene.spawn(occupy(queue))], timeout=0.25)
        await asyncio.sleep(0.01)
    await asyncio.sleep(0.5)  # for the last refusals
    if method != "publish":
        scene.notes.append(f"{scene.held()} waiting")
    await scene.neighbour_works()


async def costly_routing(scene: Scene, batch: int = 30) -> None:
    """Each message is compared with 30 headers of 960 bindings, and matches only its publisher's own."""
    queues = names(32)
    await scene.create([*queues, "unmatched"])
    own = [Binding(target=queue, headers=[HeaderRule(name="to", value=queue)]) for queue in queues]
    rules = ([HeaderRule(name=f"attribute-{n:02}", value=f"v{nth}") for n in range(30)] for nth in range(960))
    costly = [Binding(target="unmatched", headers=headers, match_any=True) for headers in rules]
    await topology.declare(scene, "rules", EXCHANGE_KIND_HEADERS, own + costly)
    headers = {f"attribute-{n:02}": "other" for n in range(50)}

    async def send(client: Driver, queue: str, count: int) -> None:
        await client.route("rules", headers | {"to": queue}, b"x", count)
        scene.confirmed[queue] += count

    clients = [await scene.connect() for _ in queues]
    # The node may refuse a costly batch, but one message must get through.
    await send(clients[0], queues[0], 1)
    tasks = [scene.spawn(send(*pair, batch)) for pair in zip(clients, queues, strict=True)]
    # An unoptimised node needs minutes for all of them, so the load ends after a few rounds.
    await asyncio.wait(tasks, timeout=1)
    for _ in range(3):
        await scene.neighbour_works()
