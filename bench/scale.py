"""The measurements of scale.sh, which creates the hosts `n1`, `n2`, … and their links."""

import argparse
import hashlib
import json
import os
import random
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from statistics import mean, median
from subprocess import PIPE, Popen
from typing import Any

CLIENT_PORT, PEER_PORT, HTTP_PORT = 23400, 23401, 23402
VOTERS = 3
PATIENCE = 180
WARM_UP = 5
# 48 KiB in flight for each leader. Less leaves its link idle, and much more delays heartbeats.
PIPELINE = "bench pipeline --producers 3 --consumers 1 --window 16 --size 1KiB"
KEYS_PER_PARTITION = 1000
BUSY_PERCENT = 85
# An invalid run is repeated, until there have been this many attempts for each wanted run.
ATTEMPTS = 3
BACKLOG_SHARDS = 12
BACKLOG_MESSAGE_BYTES = 16 << 10
GROWTH_PARTITIONS = 24
GROWTH_SECONDS = 120
MIB = 1 << 20


class RunError(Exception):
    """A command failed, or the cluster did not reach the wanted state."""


class Cluster:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.quorate: str = options.quorate
        self.directory: Path = options.scratch / "cluster"
        self.servers: dict[str, Popen[bytes]] = {}
        # No variable or saved context of the user's applies.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.directory)}

    def address(self, node: int, port: int) -> str:
        return f"{self.options.network}.{node}:{port}"

    def grow(self, size: int) -> None:
        for node in range(len(self.servers) + 1, size + 1):
            self.serve(node)
        self.until(f"{size} nodes", lambda: len(self.rows("cluster version")) == size)

    def serve(self, node: int) -> None:
        first = {f"n{node}": self.address(node, PEER_PORT) for node in range(1, VOTERS + 1)}
        name = f"n{node}"
        settings = {
            "name": name,
            "data-dir": self.directory / name,
            "client-addr": self.address(node, CLIENT_PORT),
            "peer-addr": self.address(node, PEER_PORT),
            "http-addr": self.address(node, HTTP_PORT),
            "voters-max": VOTERS,
            "threads": 1,
            # A heartbeat must be answered within its interval, and waits in the full links' buffers.
            # With the defaults, the idle shard 0 keeps electing.
            "heartbeat": "750ms",
            "election-timeout": "5s",
        }
        if name in first:
            settings["bootstrap"] = ",".join(map("=".join, first.items()))
        else:
            settings["join"] = ",".join(first.values())
        flags = [f"--{key}={value}" for key, value in settings.items()]
        command = ["ip", "netns", "exec", name, self.quorate, "serve", "--insecure", *flags]
        with (self.directory / f"{name}.log").open("ab") as log:
            self.servers[name] = Popen(command, env=self.environment, stdout=log, stderr=log)

    def upgrade(self) -> None:
        """Restarts the nodes one by one with the program under test, and finalizes."""

        def is_whole() -> bool:
            return all(row["role"] in ("leader", "follower") for row in self.rows("cluster status"))

        self.quorate = self.options.quorate
        for node, server in enumerate(list(self.servers.values()), 1):
            server.terminate()
            server.wait(PATIENCE)
            self.serve(node)
            self.until("all members", is_whole)
        self.until("the finalization", lambda: bool(self.run("cluster upgrade finalize")))

    def start(self, arguments: str) -> Popen[bytes]:
        endpoint = f"http://{self.address(1, CLIENT_PORT)}"
        command = [self.quorate, *arguments.split(), "--endpoint", endpoint]
        return Popen(command, env=self.environment, stdin=PIPE, stdout=PIPE, stderr=PIPE)

    def run(self, arguments: str, stdin: bytes = b"") -> bytes:
        return output_of(self.start(arguments), stdin)

    def rows(self, arguments: str) -> list[Any]:
        return [json.loads(line) for line in self.run(f"{arguments} --output json").splitlines()]

    def until(self, what: str, is_done: Callable[[], bool]) -> None:
        deadline, problem = time.monotonic() + PATIENCE, ""
        while time.monotonic() < deadline:
            if stopped := [name for name, server in self.servers.items() if server.poll() is not None]:
                raise RunError(f"{', '.join(stopped)} stopped")
            try:
                if is_done():
                    return
            except RunError as error:
                problem = f": {error}"
            time.sleep(0.5)
        raise RunError(f"waited {PATIENCE} s for {what}{problem}")

    def create_namespaces(self, count: int) -> list[str]:
        names = [f"space{number}" for number in range(count)]
        for name in names:
            self.run(f"namespace create {name} --partitions 1")
        if len(self.data_shards()) != count:
            raise RunError("namespaces share a shard")
        return names

    def data_shards(self) -> list[Any]:
        return [shard for shard in self.rows("shard list") if shard["shard"] != 0]

    def replicas(self) -> Counter[str]:
        return Counter(node for shard in self.data_shards() for node in shard["nodes"])

    def leaders(self) -> Counter[str]:
        return Counter(shard["leader"] for shard in self.data_shards())

    def balance(self) -> None:
        def is_even(counts: Counter[str]) -> bool:
            each = [counts[name] for name in self.servers]
            return max(each) - min(each) <= 1

        def is_balanced() -> bool:
            self.run("cluster rebalance --wait")
            return is_even(self.replicas()) and is_even(self.leaders())

        self.until("even replica and leader counts", is_balanced)

    def terms(self) -> dict[int, int]:
        """The highest term of each shard."""
        terms: dict[int, int] = {}
        for replica in self.rows("cluster status"):
            terms[replica["shard"]] = max(terms.get(replica["shard"], 0), replica["term"] or 0)
        return terms

    def link_bytes(self) -> list[tuple[int, int]]:
        """What the bridge has received from each node, and sent to it."""
        lines = (line.split(":") for line in Path("/proc/net/dev").read_text().splitlines()[2:])
        links = {link.strip(): counters.split() for link, counters in lines}
        return [(int(links[f"to-{name}"][0]), int(links[f"to-{name}"][8])) for name in self.servers]

    def stored_bytes(self) -> list[int]:
        """Allocated space, once the nodes have deleted the replicas that left them."""

        def on_disk(name: str) -> int:
            return sum(path.is_dir() for path in (self.directory / name).glob("shards/*"))

        wanted = self.replicas()
        self.until("deleted replicas", lambda: all(on_disk(name) == wanted[name] for name in self.servers))
        files = ((self.directory / name).rglob("*") for name in self.servers)
        return [sum(512 * file.stat().st_blocks for file in of_node) for of_node in files]

    def keep_logs(self) -> None:
        kept = Path(f"{self.options.results}-logs-{time.strftime('%H%M%S')}")
        kept.mkdir()
        for log in self.directory.glob("*.log"):
            shutil.copy(log, kept)
        say(f"the nodes' logs are in {kept}")


@contextmanager
def new_cluster(options: argparse.Namespace) -> Iterator[Cluster]:
    cluster = Cluster(options)
    cluster.directory.mkdir()
    try:
        yield cluster
    except RunError:
        cluster.keep_logs()
        raise
    finally:
        for server in cluster.servers.values():
            server.kill()
            server.wait()
        shutil.rmtree(cluster.directory)


def output_of(process: Popen[bytes], stdin: bytes = b"") -> bytes:
    try:
        output, errors = process.communicate(stdin, timeout=PATIENCE)
    except subprocess.TimeoutExpired as error:
        process.kill()
        process.wait()
        raise RunError(str(error)) from error
    if process.returncode:
        raise RunError(f"{process.args!r} exited with {process.returncode}: {errors.decode().strip()}")
    return output


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def record(options: argparse.Namespace, result: dict[str, Any]) -> None:
    line = json.dumps({"measurement": options.measurement, **result})
    say(line)
    with Path(f"{options.results}.jsonl").open("a") as results:
        print(line, file=results)


def print_table(columns: list[str], rows: list[list[str]]) -> None:
    for row in (columns, ["---"] * len(columns), *rows):
        print(f"| {' | '.join(row)} |")
    print(flush=True)


@dataclass
class Run:
    nodes: int
    msgs_per_second: int
    verified: bool
    shards_with_elections: list[int]
    link_percent: list[int]
    load_average: float

    def is_valid(self) -> bool:
        is_limited_by_links = max(self.link_percent) >= BUSY_PERCENT
        return self.verified and not self.shards_with_elections and is_limited_by_links


def pipelines(cluster: Cluster, size: int) -> list[str]:
    """One namespace and one pipeline for each node."""
    return [f"{PIPELINE} --namespace {space}" for space in cluster.create_namespaces(size)]


def partitioned(cluster: Cluster, size: int) -> str:
    """Options for one queue that is ordered by key, with one partition for each node."""
    cluster.run(f"namespace create wide --partitions {size}")
    if len(cluster.data_shards()) != size:
        raise RunError("partitions share a shard")
    return f"--namespace wide --partitions {size} --keys {KEYS_PER_PARTITION * size} --size 1KiB"


def one_queue(cluster: Cluster, size: int) -> list[str]:
    """The window applies to each partition, so each leader has as much in flight as in `pipelines`."""
    shape = f"--producers 3 --window 16 --consumers {size}"
    return [f"bench pipeline {shape} {partitioned(cluster, size)}"]


def transactions(cluster: Cluster, size: int) -> list[str]:
    """Each leader's 48 KiB in flight are half publishes, and half transactions that keep their key."""
    shape = f"--producers 3 --window 8 --consumers {3 * size} --depth 8"
    return [f"bench transact {shape} {partitioned(cluster, size)}"]


# Each creates one data shard for each node, and returns the commands that load them.
LOADS = {"rate": pipelines, "queue": one_queue, "transact": transactions}


def run_load(options: argparse.Namespace, size: int) -> Run:
    """A new cluster in which each node leads one data shard."""
    with new_cluster(options) as cluster:
        cluster.grow(size)
        commands = LOADS[options.measurement](cluster, size)
        cluster.balance()
        before = cluster.terms()
        timing = f"--warmup {WARM_UP}s --seconds {options.seconds} --output json"
        loads = [cluster.start(f"{command} {timing}") for command in commands]
        try:
            time.sleep(WARM_UP)
            start, first = time.monotonic(), cluster.link_bytes()
            time.sleep(options.seconds)
            capacity = (time.monotonic() - start) * options.mbit * 1e6 / 8
            # The busier direction: transactions bring a node more bytes than it delivers.
            pairs = zip(first, cluster.link_bytes(), strict=True)
            used = [round(100 * max(b[0] - a[0], b[1] - a[1]) / capacity) for a, b in pairs]
            reports = [json.loads(output_of(load).splitlines()[-1]) for load in loads]
        finally:
            for load in loads:
                load.kill()
                load.wait()
        run = Run(
            nodes=size,
            msgs_per_second=round(sum(report["msgs_per_second"] for report in reports)),
            verified=all(report["verified"] for report in reports),
            shards_with_elections=[shard for shard, term in cluster.terms().items() if term != before[shard]],
            link_percent=used,
            load_average=round(os.getloadavg()[0], 1),
        )
        if not run.is_valid():
            cluster.keep_logs()
        return run


def rate(options: argparse.Namespace) -> None:
    runs: dict[int, list[Run]] = {size: [] for size in options.sizes}

    def valid(size: int) -> list[Run]:
        return [run for run in runs[size] if run.is_valid()]

    # The sizes take turns, so that other load on the machine affects all of them.
    for size in options.sizes * options.runs * ATTEMPTS:
        if len(valid(size)) < options.runs:
            run = run_load(options, size)
            runs[size].append(run)
            record(options, {**asdict(run), "mbit": options.mbit, "valid": run.is_valid()})
            if not run.verified:
                raise RunError("what arrived is not what was sent")
    if short := [size for size in runs if len(valid(size)) < options.runs]:
        raise RunError(f"too few valid runs with {short} nodes: stop other load, or lower --mbit")

    smallest, rows = options.sizes[0], []
    base = median(run.msgs_per_second for run in valid(smallest))
    for size in runs:
        rates = [run.msgs_per_second for run in valid(size)]
        links = [percent for run in valid(size) for percent in run.link_percent]
        ratio = median(rates) / base
        rows.append(
            [
                str(size),
                f"{median(rates):,.0f} ({min(rates):,} to {max(rates):,})",
                f"{ratio:.2f}",
                f"{ratio * smallest / size:.2f}",
                f"{mean(links):.0f} ({min(links)} to {max(links)})",
                f"{len(rates)} of {len(runs[size])}",
            ]
        )
    unit = {"rate": "messages/s", "queue": "messages/s in one queue", "transact": "transactions/s"}
    columns = ["nodes", unit[options.measurement], "ratio", "of linear", "link use, %", "valid runs"]
    print_table(columns, rows)


def storage(options: argparse.Namespace) -> None:
    """One cluster with a fixed backlog grows through the sizes."""
    count = max(1, options.backlog * MIB // BACKLOG_SHARDS // BACKLOG_MESSAGE_BYTES)
    digests, rows = {}, []
    with new_cluster(options) as cluster:
        cluster.grow(options.sizes[0])
        for space in cluster.create_namespaces(BACKLOG_SHARDS):
            bodies = (random.randbytes(BACKLOG_MESSAGE_BYTES // 2).hex() for _ in range(count))
            lines = "".join(f"{body}\n" for body in bodies).encode()
            digests[space] = hashlib.sha256(lines).digest()
            cluster.run(f"queue create backlog --namespace {space}")
            cluster.run(f"publish backlog --file - --namespace {space}", lines)
        for size in options.sizes:
            cluster.grow(size)
            cluster.balance()
            stored, replicas = cluster.stored_bytes(), sorted(set(cluster.replicas().values()))
            for space, digest in digests.items():
                if hashlib.sha256(cluster.run(f"read backlog --body --namespace {space}")).digest() != digest:
                    raise RunError(f"the backlog of {space} has changed")
            record(options, {"nodes": size, "backlog_mib": options.backlog, "stored_bytes": stored})
            each = f"{mean(stored) / MIB:,.0f} ({min(stored) / MIB:,.0f} to {max(stored) / MIB:,.0f})"
            rows.append([str(size), " to ".join(map(str, replicas)), each, f"{sum(stored) / MIB:,.0f}"])
    print_table(["nodes", "data replicas per node", "MiB per node", "MiB in total"], rows)


def growth(options: argparse.Namespace) -> None:
    """Three nodes with a partitioned queue in shard 0 grow to six, while its clients keep running."""
    shape = f"--partitions {GROWTH_PARTITIONS} --shards 1 --keys 24000 --producers 1 --consumers 2 --window 8"

    def pipeline(seconds: int) -> Popen[bytes]:
        return cluster.start(f"bench pipeline {shape} --warmup {WARM_UP}s --seconds {seconds} --output json")

    def report_of(load: Popen[bytes]) -> Any:
        report = json.loads(output_of(load).splitlines()[-1])
        if not report["verified"]:
            raise RunError("what arrived is not what was sent")
        return report

    with new_cluster(options) as cluster:
        cluster.quorate = options.released or options.quorate
        cluster.grow(VOTERS)
        backlog = "".join(f"{number}\n" for number in range(10_000)).encode()
        cluster.run("queue create backlog")
        cluster.run("publish backlog --file -", backlog)
        before = report_of(pipeline(options.seconds))
        load = pipeline(GROWTH_SECONDS)
        try:
            time.sleep(WARM_UP)
            if options.released:
                cluster.upgrade()
            cluster.grow(2 * VOTERS)
            cluster.until("a proposal", lambda: bool(cluster.rows("cluster rebalance")[0]["load"]["splits"]))
            new_shards = cluster.rows("cluster rebalance --split")[0]["new_shards"]
            cluster.run("cluster rebalance --wait")
            if load.poll() is not None:
                raise RunError(f"the growth took longer than {GROWTH_SECONDS} s")
            during = report_of(load)
        finally:
            load.kill()
            load.wait()
        after = report_of(pipeline(options.seconds))
        if cluster.run("read backlog --body") != backlog:
            raise RunError("the backlog has changed")
    record(options, {"before": before, "during": during, "after": after, "mbit": options.mbit})
    rates = [report["msgs_per_second"] for report in (before, after)]
    delays = [f"{report['end_to_end_us']['max'] / 1e6:.1f}" for report in (before, during)]
    row = [*(f"{rate:,.0f}" for rate in rates), f"{rates[1] / rates[0]:.2f}", str(len(new_shards)), *delays]
    columns = ["messages/s before", "after", "ratio", "new shards", "longest delay before, s", "during, s"]
    print_table(columns, [row])


def publish(options: argparse.Namespace, body: str, setting: str) -> tuple[float, float]:
    """The rate of confirmed publishes, and the bytes that a follower receives for each."""
    with new_cluster(options) as cluster:
        cluster.grow(VOTERS)
        before = cluster.link_bytes()
        shape = f"--producers 3 --window 256 --body {body} --compression {setting}"
        report = cluster.rows(f"bench publish {shape} --warmup 0s --seconds {options.seconds}")[-1]
        # Two of the three nodes are followers.
        received = median(b[1] - a[1] for a, b in zip(before, cluster.link_bytes(), strict=True))
    if not report["verified"]:
        raise RunError("what is stored is not what was sent")
    record(options, {**report, "body": body, "compression": setting, "follower_bytes": received})
    return report["msgs_per_second"], received / report["messages"]


def compression(options: argparse.Namespace) -> None:
    """Three nodes, with each kind of body and compression."""
    cases = [(body, setting) for body in ("json", "random") for setting in ("none", "lz4", "zstd")]
    runs = [[publish(options, *case) for case in cases] for _ in range(options.runs)]
    rows = [
        [*case, f"{median(rate for rate, _ in results):,.0f}", f"{median(size for _, size in results):,.0f}"]
        for case, results in zip(cases, zip(*runs, strict=True), strict=True)
    ]
    print_table(["body", "compression", "messages/s", "bytes per message and follower"], rows)


def main() -> None:
    measurements = {**dict.fromkeys(LOADS, rate), "storage": storage, "compression": compression}
    measurements["growth"] = growth
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("measurement", choices=measurements)
    for name in ("quorate", "network", "results"):
        parser.add_argument(f"--{name}", required=True)
    parser.add_argument("--released")
    parser.add_argument("--scratch", type=Path, required=True)
    parser.add_argument("--sizes", type=int, nargs="+", required=True)
    for name in ("runs", "seconds", "mbit", "backlog"):
        parser.add_argument(f"--{name}", type=int)
    options = parser.parse_args()
    try:
        measurements[options.measurement](options)
    except RunError as error:
        sys.exit(f"{options.measurement}: {error}")


if __name__ == "__main__":
    main()
