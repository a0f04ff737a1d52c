"""Loads that only Kafka's protocol can apply: its small requests can stand for much memory."""

import asyncio
import uuid

from conformance.harness.common import PATIENCE

from drivers.kafka import Kafka
from drivers.kafka_wire import batch

from . import neighbour
from .loads import body, names
from .scene import Scene

# Below 64 KiB, a request does not wait for the gateway's budget.
SMALL = 60_000


async def connect(scene: Scene, count: int) -> list[Kafka]:
    clients = [await scene.connect() for _ in range(count)]
    return [client for client in clients if isinstance(client, Kafka)]


async def compressed_batches(scene: Scene) -> None:
    """Each request has 16 KiB. Decompressed, they add up to more than the cap."""
    queues, records = names(120), batch(body(Kafka.largest), compressed=True)
    await scene.create(queues)

    async def send(client: Kafka, queue: str) -> None:
        await client.publish_batch(queue, records)
        scene.confirmed[queue] += 1

    pairs = zip(await connect(scene, len(queues)), queues, strict=True)
    await scene.neighbour_works_during([scene.spawn(send(*pair)) for pair in pairs])
    assert any(scene.confirmed[queue] for queue in queues), f"all were refused: {scene.refusals}"


async def wide_fetches(scene: Scene) -> None:
    """Each waiting request names 3,750 partitions, and takes much more memory once it is decoded."""
    await scene.create(["empty"])
    for client in await connect(scene, 200):
        scene.spawn(client.follow("empty", partitions=SMALL // 16))
    await scene.watchdog.levelled()
    scene.notes.append(f"{scene.held()} waiting")
    await scene.neighbour_works()


async def neighbour_joins(scene: Scene) -> None:
    """Groups have a budget of their own, which the usual round does not need."""
    error = "none"

    async def persist() -> None:
        nonlocal error
        while True:
            client = Kafka(scene.node, neighbour.NAMESPACE)
            try:
                await client.connect()
                return await client.assign(await client.join(uuid.uuid4().hex, b"x"), b"x")
            except OSError as refusal:
                error = repr(refusal)
                await asyncio.sleep(0.5)
            finally:
                await client.link.close()

    try:
        await asyncio.wait_for(persist(), PATIENCE)
    except asyncio.TimeoutError:
        raise AssertionError(f"the neighbour cannot join a group; last error: {error}") from None


async def large_groups(scene: Scene) -> None:
    """The groups fit in memory when their members join. Their assignments then exceed the cap."""
    clients = await connect(scene, 200)
    joined: dict[Kafka, list[bytes]] = {client: [] for client in clients}
    assigned = 0

    async def join(client: Kafka) -> None:
        for _ in range(10):
            joined[client].append(await client.join(uuid.uuid4().hex, body(SMALL)))

    async def assign(client: Kafka) -> None:
        nonlocal assigned
        for group in joined[client]:
            await client.assign(group, body(1_000_000))
            assigned += 1

    await scene.neighbour_works_during([scene.spawn(join(client)) for client in clients])
    assert any(joined.values()), f"all were refused: {scene.refusals}"
    for client in clients:
        scene.spawn(assign(client))
    await scene.watchdog.levelled()
    scene.notes.append(f"{sum(map(len, joined.values()))} groups, {assigned} assigned")
    await scene.neighbour_works()
    await neighbour_joins(scene)
