"""The conformance suite's nodes, with the gateway switched on."""

import os
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path

from conformance.harness import cluster
from conformance.harness.cluster import ADDRESSES, Cluster, Node
from conformance.harness.common import ENVIRONMENT, PATIENCE, until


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
        amqp, mqtt, stomp = (next(ADDRESSES) for _ in range(3))
        flags = ["--amqp-addr", amqp, "--mqtt-addr", mqtt, "--stomp-addr", stomp, *flags]
        super().__init__(home, name, flags)  # type: ignore[no-untyped-call]
        self.port = int(amqp.split(":")[1])
        self.mqtt_port = int(mqtt.split(":")[1])
        self.stomp_port = int(stomp.split(":")[1])
        self.url = f"amqp://guest:guest@127.0.0.1:{self.port}/"

    def run(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        return quorate(*arguments, "--endpoint", f"http://{self.client}")

    def cli(self, *arguments: str | Path) -> str:
        return output(self.run(*arguments))


def running(size: int, *flags: str, parent: Path | None = None) -> AbstractContextManager[Cluster]:
    return cluster.running(size, partial(Gateway, flags=flags), parent)


@contextmanager
def running_with_tls() -> Iterator[tuple[Gateway, str]]:
    """Yields a node and the file of its CA."""
    with tempfile.TemporaryDirectory(prefix="quorate-amqp-") as tls:
        output(quorate("tls", "init", "--dir", tls))
        output(quorate("tls", "issue", "n1", "--host", "127.0.0.1", "--dir", tls))
        ca = f"{tls}/ca.crt"
        flags = ["--tls-cert", f"{tls}/n1.crt", "--tls-key", f"{tls}/n1.key", "--tls-peer-ca", ca]
        with cluster.started(1, partial(Gateway, flags=flags)) as [node]:
            until("the AMQP port", lambda: listens(node.port))
            output(quorate("queue", "list", "--endpoint", f"https://{node.client}", "--ca-cert", ca))
            yield node, ca
