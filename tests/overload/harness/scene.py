"""One node, the hostile namespace's connections, and the checks that every load shares."""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from conformance.harness.cluster import Cluster, running
from conformance.harness.common import PATIENCE

from drivers.base import Driver
from drivers.grpc import Grpc
from drivers.mqtt import Mqtt, topic
from drivers.server import Server
from quorate.v1.topology_pb2 import Binding, BindRequest

from . import neighbour
from .watchdog import CAP_MIB, Watchdog

HOSTILE = "hostile"
Load = Callable[["Scene"], Coroutine[Any, Any, None]]


class Scene:
    def __init__(self, cluster: Cluster, kind: type[Driver]) -> None:
        self.cluster, self.kind = cluster, kind
        self.node: Server = cluster.nodes[0]
        self.watchdog = Watchdog(self.node.process)
        self.clients: set[Driver] = set()
        self.tasks: list[asyncio.Task[None]] = []
        # Messages that the node has confirmed, by queue. The hostile client never acknowledges one.
        self.confirmed: Counter[str] = Counter()
        self.refusals: Counter[str] = Counter()
        self.notes: list[str] = []
        self.slowest_round = 0.0

    async def admin(self, method: str, path: str, body: object = None) -> Any:
        return await asyncio.to_thread(self.cluster.http, method, path, body)

    async def create(self, queues: Sequence[str], namespace: str = HOSTILE) -> None:
        await asyncio.gather(*(self.admin("PUT", f"queues/{name}?namespace={namespace}") for name in queues))
        if self.kind is Mqtt or namespace != HOSTILE:
            await self.bind_topics(queues, namespace)

    async def bind_topics(self, queues: Sequence[str], namespace: str) -> None:
        client = Grpc(self.node, namespace)
        try:
            await client.connect()
            for name in queues:
                binding = Binding(source="amq.topic", target=name, key=topic(name))
                await client.call("Topology/Bind", BindRequest(namespace=namespace, binding=binding))
        finally:
            await client.link.close()

    async def connect(self, kind: type[Driver] | None = None) -> Driver:
        """The connection stays open to the end, even after a refusal."""
        self.clients.add(client := (kind or self.kind)(self.node, HOSTILE))
        client.on_refusal = self.count_refusal
        await client.connect()
        return client

    @asynccontextmanager
    async def visit(self, kind: type[Driver] | None = None) -> AsyncIterator[Driver]:
        client = (kind or self.kind)(self.node, HOSTILE)
        try:
            await client.connect()
            yield client
        finally:
            await client.link.close()

    async def publish(self, client: Driver, queue: str, body: bytes) -> None:
        await client.publish(queue, body)
        self.confirmed[queue] += 1

    async def attempt(self, work: Awaitable[None]) -> None:
        """The node may refuse anything that the hostile namespace does."""
        try:
            await work
        except OSError as refusal:
            self.count_refusal(refusal)

    def count_refusal(self, refusal: OSError) -> None:
        self.refusals[f"{type(refusal).__name__} {refusal}"[:200]] += 1

    def spawn(self, work: Awaitable[None]) -> asyncio.Task[None]:
        self.tasks.append(task := asyncio.create_task(self.attempt(work)))
        return task

    def held(self) -> int:
        return sum(client.held() for client in self.clients)

    async def close_unused(self) -> None:
        for client in [client for client in self.clients if not client.held()]:
            self.clients.remove(client)
            await client.link.close()

    async def neighbour_works(self) -> None:
        began = time.monotonic()
        await neighbour.works(self.node)
        self.slowest_round = max(self.slowest_round, time.monotonic() - began)

    async def neighbour_works_during(self, tasks: list[asyncio.Task[None]]) -> None:
        await asyncio.wait(tasks, timeout=0.5)
        await self.neighbour_works()
        while (await asyncio.wait(tasks, timeout=1))[1]:
            await self.neighbour_works()

    async def prepare(self) -> None:
        for name in (HOSTILE, neighbour.NAMESPACE):
            await self.admin("PUT", f"namespaces/{name}")
        await self.create(neighbour.queues(), neighbour.NAMESPACE)
        # Every load has a confirmed message to lose, and a driver that cannot publish fails here.
        await self.create(["earlier"])
        async with self.visit() as client:
            await self.publish(client, "earlier", b"x")

    async def disconnect(self) -> None:
        tasks, clients, self.tasks, self.clients = self.tasks, self.clients, [], set()
        for task in tasks:
            task.cancel()
        results = await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.gather(*(client.link.close() for client in clients))
        for result in results:
            if isinstance(result, Exception):
                raise result

    async def check_stored(self) -> None:
        """Publishers do not share queues, so one's unconfirmed message cannot hide the loss of another's."""
        page = await self.admin("GET", f"queues?namespace={HOSTILE}&limit=1000")
        lengths = {queue["name"]: queue["stats"]["length"] for queue in page["queues"]}
        for queue, confirmed in self.confirmed.items():
            stored = lengths[queue]
            assert stored >= confirmed, f"{queue} has {stored} of {confirmed} confirmed messages"

    async def play(self, load: Load) -> None:
        try:
            await self.prepare()
            await load(self)
        finally:
            await self.disconnect()
        await self.check_stored()

    async def supervise(self, load: Load, seconds: float) -> None:
        """Ends the load as soon as the node is gone, and reports that instead of its consequences."""
        task, deadline = asyncio.create_task(self.play(load)), time.monotonic() + seconds
        while not task.done() and self.node.process.poll() is None and time.monotonic() < deadline:
            await asyncio.wait([task], timeout=0.1)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        assert self.watchdog.peak_mib < CAP_MIB, f"the node was killed at {self.watchdog.peak_mib} MiB"
        assert self.node.process.poll() is None, f"the node exited:\n{self.node.log.read_text()[-2000:]}"
        assert not task.cancelled(), f"the load did not end within {seconds} s"
        task.result()

    def summary(self) -> str:
        facts = [f"peak {self.watchdog.peak_mib} MiB", *self.notes]
        facts.append(f"{self.confirmed.total()} confirmed, {self.refusals.total()} refused")
        if self.slowest_round:
            facts.append(f"slowest neighbour round {self.slowest_round:.1f} s")
        return "; ".join(facts)


def run(
    load: Load,
    kind: type[Driver],
    *flags: str,
    report: Callable[[Scene], None],
    seconds: float = 4 * PATIENCE,
) -> None:
    """Each load gets a new node, so that the peak is its own."""
    with running(1, partial(Server, flags=flags)) as cluster:
        scene = Scene(cluster, kind)
        try:
            asyncio.run(scene.supervise(load, seconds))
        finally:
            report(scene)
