"""A pytest plugin, which pytest loads by itself, and the cluster behind it."""

import os
import select
import shutil
import subprocess
import uuid
from collections.abc import Iterator

import pytest

from . import Client

__all__ = ["Cluster", "quorate_client", "quorate_cluster", "quorate_namespace"]

_TIMEOUT = 120


class Cluster:
    """Runs `quorate dev` on free loopback ports, with temporary data, until it is closed.

    The program is `$QUORATE_BIN`, or else `quorate` on the `PATH`.
    """

    endpoints: list[str]

    def __init__(self, *, nodes: int = 1) -> None:
        name = os.environ.get("QUORATE_BIN") or "quorate"
        if not (program := shutil.which(name)):
            raise FileNotFoundError(f"cannot find {name}: put the server on the PATH, or set QUORATE_BIN")
        self._program = os.path.abspath(program)
        # The developer's own endpoints and credentials must not reach this cluster.
        self._env = {key: value for key, value in os.environ.items() if not key.startswith("QUORATE_")}
        command = [self._program, "dev", "--ephemeral", "--port-base=0", f"--nodes={nodes}"]
        self._process = subprocess.Popen(command, env=self._env, stdout=subprocess.PIPE, text=True)
        try:
            output = self._process.stdout
            line = output.readline() if output and select.select([output], [], [], _TIMEOUT)[0] else ""
            if not line.startswith("ready "):
                raise RuntimeError("`quorate dev` did not start; see its standard error")
        except BaseException:
            self.close()
            raise
        self.endpoints = line.split()[1].split(",")

    def create_namespace(self) -> str:
        """Creates an empty namespace, and returns its name."""
        name = f"test-{uuid.uuid4().hex}"
        command = [self._program, "namespace", "create", name, "--endpoint", self.endpoints[0]]
        subprocess.run(command, env=self._env, stdout=subprocess.DEVNULL, check=True, timeout=_TIMEOUT)
        return name

    def close(self) -> None:
        """Stops the cluster, which deletes its data."""
        with self._process:
            self._process.terminate()
            try:
                self._process.wait(_TIMEOUT)
            finally:
                self._process.kill()

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


@pytest.fixture(scope="session")
def quorate_cluster() -> Iterator[Cluster]:
    """A cluster of one node, shared by all tests."""
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def quorate_namespace(quorate_cluster: Cluster) -> str:
    """The name of an empty namespace for this test."""
    return quorate_cluster.create_namespace()


@pytest.fixture
def quorate_client(quorate_cluster: Cluster, quorate_namespace: str) -> Iterator[Client]:
    """A client that sees only this test's queues and keys."""
    with Client(quorate_cluster.endpoints, namespace=quorate_namespace) as client:
        yield client
