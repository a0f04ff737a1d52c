"""Measures what requests cost a node with two threads, while another namespace works on it."""

import pathlib
import re
import shutil
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack
from dataclasses import dataclass

from conformance.harness.common import PATIENCE

from harness.broker import Brokers
from protocol.tenants import Tenant, add_root
from protocol.wire import Code, batch, records

from .shapes import Path, Shape, label
from .stage import Request, Stage

# Seconds are the node's CPU time, which a busy machine hardly changes. A debug build takes up to half of
# this for the steps that the gateway allows a request.
SECONDS_MAX = 20
# For ten times the size. Quadratic work takes 100 times as long.
RATIO_MAX, NOISE_SECONDS = 30, 0.5
# What the node may compute while the neighbour waits for one write and one read.
STALL_SECONDS_MAX = 3
GROWTH_MIB_MAX = 300
# The node is killed beyond this. A limit on its address space would also count its mapped files.
CAP_MIB = 1024
ROUND_PAUSE = 0.1


@dataclass
class Cost:
    count: int
    size: int
    seconds: float = 0
    growth_mib: int = 0
    stall_seconds: float = 0
    refusal: str = ""
    failure: str = ""

    def __str__(self) -> str:
        used = f"{self.seconds:.2f} s, +{self.growth_mib} MiB, stall {self.stall_seconds:.2f} s"
        return f"{self.count} items in {self.size >> 10} KiB: {used} {self.refusal}".strip()

    def fault(self, copies: int = 1) -> str:
        if self.growth_mib > copies * GROWTH_MIB_MAX:
            return "too much memory"
        return "the neighbour stalled" if self.stall_seconds > STALL_SECONDS_MAX else self.failure


class Bench(ExitStack):
    def __init__(self, cluster: Brokers) -> None:
        super().__init__()
        self.cluster = cluster
        self.begin()

    def restart(self) -> None:
        """An empty node on the same ports, because a full run would use up the free ones."""
        self.close()
        node = self.neighbour.node
        node.kill()  # type: ignore[no-untyped-call]
        shutil.rmtree(node.data)
        self.cluster.headers = {}
        self.cluster.heal()
        self.begin()

    def begin(self) -> None:
        add_root(self.cluster)
        self.neighbour = self.enter_context(Tenant(self.cluster))
        self.neighbour.create("t")
        self.idle_mib, self.stages, self.is_worn = self.memory_mib(), 0, False

    def memory_mib(self) -> int:
        status = pathlib.Path(f"/proc/{self.neighbour.node.process.pid}/status").read_text()
        found = re.search(r"RssAnon:\s+(\d+)", status)
        return int(found[1]) >> 10 if found else 0

    def stage(self, shape: Shape) -> Stage:
        self.stages += 1
        return Stage(self.cluster, shape)

    def refresh(self) -> None:
        """Leftover work would count for the next request, and leftover memory would hide its growth."""
        if self.is_worn or self.stages > 200 or self.memory_mib() > self.idle_mib + 100:
            self.restart()

    def work(self, sent: list[Future[str]], cost: Cost) -> None:
        """The neighbour's rounds. The last begins after the answers."""
        link, is_last = self.neighbour.link, False
        while not is_last:
            is_last = not wait(sent, ROUND_PAUSE).not_done
            before = self.neighbour.cpu_seconds()
            try:
                code, offset = link.produce("t", batch(b"value"))
                assert code == Code.NONE, f"error {code}"
                assert records(link.fetch("t", offset)) == [(offset, b"value")]
            finally:
                cost.stall_seconds = max(cost.stall_seconds, self.neighbour.cpu_seconds() - before)

    def measure(self, request: Request, target: Path, shape: Shape, count: int, copies: int = 1) -> Cost:
        self.refresh()
        with ExitStack() as stack, ThreadPoolExecutor() as pool:
            stages = [stack.enter_context(self.stage(shape)) for _ in range(copies)]
            bodies = [request.build(it, target, count) for it in stages]
            cost, deadline = Cost(count, len(bodies[0])), time.monotonic() + 10 * PATIENCE
            assert cost.size < request.bytes_max
            seconds, mib = self.neighbour.cpu_seconds(), self.memory_mib()
            sent = [pool.submit(request.send, *it) for it in zip(stages, bodies, strict=True)]
            neighbour, is_done = pool.submit(self.work, sent, cost), False
            try:
                while not is_done and not cost.failure:
                    is_done = not wait([neighbour], 0.01).not_done
                    cost.seconds = self.neighbour.cpu_seconds() - seconds
                    cost.growth_mib = max(cost.growth_mib, self.memory_mib() - mib)
                    if cost.seconds > copies * SECONDS_MAX or mib + cost.growth_mib > CAP_MIB:
                        cost.failure = "killed at the cap"
                    elif time.monotonic() > deadline:
                        cost.failure = "no answer"
                    elif is_done and neighbour.exception():
                        cost.failure = f"the neighbour failed with {neighbour.exception()!r}"
            finally:
                self.is_worn = not is_done or bool(cost.failure) or cost.seconds > 1
                if self.is_worn:
                    # This also ends the threads that still wait.
                    self.neighbour.node.process.kill()
                # The next request must not meet a running split, or a cluster with data shards.
                self.is_worn |= request.root.name == "Cluster.SplitShard"
            cost.refusal = "" if cost.failure else sent[0].result()
        return cost

    def largest_count(self, request: Request, target: Path, shape: Shape) -> int:
        self.refresh()
        with self.stage(shape) as stage:
            one, other = (len(request.build(stage, target, it)) for it in (200, 300))
        return int((0.95 * request.bytes_max - one) * 100 / (other - one))

    def judge(self, request: Request, target: Path, shape: Shape, count: int) -> tuple[str, list[Cost]]:
        large = self.measure(request, target, shape, count)
        if count <= 1:
            return large.fault() or ("refused" if count and large.refusal else ""), [large]
        if count in request.counts and large.seconds <= NOISE_SECONDS:
            # The ratio cannot fail, and the lower counts were tried before.
            return large.fault(), [large]
        small = self.measure(request, target, shape, count // 10)
        is_steep = large.seconds > RATIO_MAX * small.seconds + NOISE_SECONDS
        fault = large.fault() or small.fault() or ("worse than linear" if is_steep else "")
        if fault or 2 * large.seconds < STALL_SECONDS_MAX:
            return fault, [small, large]
        # One request that never yields would leave the other thread to the neighbour.
        both = self.measure(request, target, shape, count, copies=2)
        return both.fault(2), [small, large, both]

    def offences(self, request: Request, target: Path, shape: Shape) -> Iterator[str]:
        if shape in (Shape.ONE, Shape.EMPTY):
            counts = [int(shape is Shape.ONE)]
        else:
            largest = self.largest_count(request, target, shape)
            counts = [*(it for it in request.counts if it < largest), largest]
        while counts:
            fault, costs = self.judge(request, target, shape, counts.pop(0))
            line = f"{request} {label(target)} {shape.name}: {fault or 'ok'}: {' | '.join(map(str, costs))}"
            print(line, flush=True)
            if fault:
                yield line
            if costs[-1].refusal:
                del counts[:-1]
