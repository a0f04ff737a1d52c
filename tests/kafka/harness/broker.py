"""The conformance suite's nodes, with the gateway switched on."""

import os
import socket
import subprocess
import uuid
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from conformance.harness.cluster import ADDRESSES, Cluster, Node, started
from conformance.harness.common import ENVIRONMENT, PATIENCE, until


def unique(prefix: str = "t") -> str:
    return f"{prefix}-{uuid.uuid4().hex[:12]}"


def quorate(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    command = [os.environ["QUORATE_BIN"], *arguments]
    # Without HOME, the developer's saved context is not found.
    environment = ENVIRONMENT | {"HOME": "/nonexistent"}
    return subprocess.run(command, env=environment, text=True, capture_output=True, timeout=PATIENCE)


def output(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Broker(Node):
    def __init__(self, home: Path, name: str, flags: Sequence[str] = ()) -> None:
        self.address: str = next(ADDRESSES)
        self.port = int(self.address.split(":")[1])
        super().__init__(home, name, ["--kafka-addr", self.address, *flags])  # type: ignore[no-untyped-call]

    def run(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        return quorate(*arguments, "--endpoint", f"http://{self.client}")

    def cli(self, *arguments: str | Path) -> str:
        return output(self.run(*arguments))


class Brokers(Cluster):
    nodes: list[Broker]

    @property
    def bootstrap(self) -> str:
        return ",".join(node.address for node in self.nodes)

    def run(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        """Runs the CLI against a node that is up."""
        return next(node for node in self.nodes if node.is_up).run(*arguments)

    def cli(self, *arguments: str | Path) -> str:
        return output(self.run(*arguments))

    def kill_leader(self) -> Broker:
        """Kills the leader of shard 0. `heal` starts it again."""
        leader: Broker = self.leader()  # type: ignore[no-untyped-call]
        leader.kill()  # type: ignore[no-untyped-call]
        return leader

    def restart_leader(self) -> None:
        """Kills the leader of shard 0, and starts it again once another node leads."""
        self.kill_leader()
        self.leader()  # type: ignore[no-untyped-call]
        self.heal()

    def restart_all(self) -> None:
        for node in self.nodes:
            node.kill()  # type: ignore[no-untyped-call]
        self.heal()

    def heal(self) -> None:
        super().heal()  # type: ignore[no-untyped-call]
        until("the Kafka ports", lambda: all(listens(node.port) for node in self.nodes))


@contextmanager
def running(size: int, *flags: str, parent: Path | None = None) -> Iterator[Brokers]:
    """Every node gets the flags, such as `"--kafka-partitions", "4"`."""
    with started(size, partial(Broker, flags=flags), parent) as nodes:
        cluster = Brokers(nodes)  # type: ignore[no-untyped-call]
        cluster.heal()
        yield cluster
