"""The conformance suite's nodes, with the gateway switched on."""

import os
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from conformance.harness.cluster import Cluster, Node, free_addresses
from conformance.harness.common import ENVIRONMENT, PATIENCE, until

ADDRESSES = free_addresses()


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


class Gateway(Node):
    def __init__(self, home: Path, name: str, flags: Sequence[str]) -> None:
        super().__init__(home, name, ADDRESSES)  # type: ignore[no-untyped-call]
        self.flags, self.port = flags, int(next(ADDRESSES).split(":")[1])
        self.url = f"amqp://guest:guest@127.0.0.1:{self.port}/"

    def start(self, members: Sequence[Node]) -> None:
        command = [os.environ["QUORATE_BIN"], "serve", "--name", self.name, "--data-dir", self.data]
        command += ["--bootstrap", ",".join(f"{it.name}={it.peer}" for it in members)]
        command += ["--client-addr", self.client, "--peer-addr", self.peer, "--http-addr", self.http]
        command += ["--amqp-addr", f"127.0.0.1:{self.port}", *self.flags]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=ENVIRONMENT)
        self.is_up = True

    def cli(self, *arguments: str | Path) -> str:
        return output(quorate(*arguments, "--endpoint", f"http://{self.client}"))


@contextmanager
def started(size: int, *flags: str, parent: Path | None = None) -> Iterator[list[Gateway]]:
    with tempfile.TemporaryDirectory(prefix="quorate-amqp-", dir=parent) as home, ExitStack() as stack:
        nodes = [Gateway(Path(home), f"n{number + 1}", flags) for number in range(size)]
        for node in nodes:
            node.start(nodes)
            stack.callback(node.kill)
        yield nodes
        # A panic may end only one connection, which a test can mistake for a refusal.
        for node in nodes:
            _, panic, rest = node.log.read_text().partition("panicked")
            assert not panic, rest[:2000]


@contextmanager
def running(size: int, *flags: str, parent: Path | None = None) -> Iterator[Cluster]:
    with started(size, *flags, parent=parent) as nodes:
        cluster = Cluster(nodes)
        cluster.heal()
        yield cluster


@contextmanager
def running_with_tls() -> Iterator[tuple[Gateway, str]]:
    """Yields a node and the file of its CA."""
    with tempfile.TemporaryDirectory(prefix="quorate-amqp-") as tls:
        output(quorate("tls", "init", "--dir", tls))
        output(quorate("tls", "issue", "n1", "--host", "127.0.0.1", "--dir", tls))
        ca = f"{tls}/ca.crt"
        flags = ["--tls-cert", f"{tls}/n1.crt", "--tls-key", f"{tls}/n1.key", "--tls-peer-ca", ca]
        with started(1, *flags) as [node]:
            until("the AMQP port", lambda: listens(node.port))
            output(quorate("queue", "list", "--endpoint", f"https://{node.client}", "--ca-cert", ca))
            yield node, ca
