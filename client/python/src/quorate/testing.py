"""A pytest plugin, which pytest loads by itself, and the cluster behind it."""

import json
import os
import selectors
import shutil
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

import pytest

from . import Client
from ._wire import seconds
from .errors import ConfigError
from .options import ClientOptions, Duration

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = [
    "Cluster",
    "quorate_chaos_cluster",
    "quorate_client",
    "quorate_cluster",
    "quorate_namespace",
    "quorate_own_cluster",
]

_TIMEOUT = 120


class Cluster:
    """Runs 1 to 9 nodes on free loopback ports, with temporary data, until it is closed.

    The program is `$QUORATE_BIN`, or else `quorate` on the `PATH`. The nodes are named `n1`, `n2` and so on.
    Threads can share it. A call raises `RuntimeError` if the server has ended, or has no leader for 20 s.
    """

    endpoints: list[str]
    http_url: str
    """The URL of the HTTP API."""
    amqp_url: str
    """The URL of an AMQP 0-9-1 gateway, with credentials."""

    def __init__(self, *, nodes: int = 1) -> None:
        name = os.environ.get("QUORATE_BIN") or "quorate"
        if not (program := shutil.which(name)):
            raise FileNotFoundError(f"cannot find {name}: put the server on the PATH, or set QUORATE_BIN")
        self._program = os.path.abspath(program)
        # The developer's own endpoints and credentials must not reach this cluster.
        self._env = {key: value for key, value in os.environ.items() if not key.startswith("QUORATE_")}
        command, pipe = [self._program, "test-cluster", f"--nodes={nodes}"], subprocess.PIPE
        self._process = subprocess.Popen(command, env=self._env, stdin=pipe, stdout=pipe, bufsize=0)
        assert self._process.stdin
        assert self._process.stdout
        self._input, self._output = self._process.stdin, self._process.stdout
        self._lock = threading.Lock()
        self._unread = 1  # answers, including those to calls that were interrupted
        try:
            ready = self._answer(time.monotonic() + _TIMEOUT)
        except BaseException:
            self.close()
            raise
        self.endpoints, self.http_url, self.amqp_url = (
            ready["endpoints"],
            ready["http_url"],
            ready["amqp_url"],
        )

    def client(self, **options: "Unpack[ClientOptions]") -> Client:
        """Returns a new client. Close it before the cluster."""
        return Client(self.endpoints, **options)

    def create_namespace(self) -> str:
        """Creates an empty namespace, and returns its name."""
        name = f"test-{uuid.uuid4().hex}"
        command = [self._program, "namespace", "create", name, "--endpoint", ",".join(self.endpoints)]
        subprocess.run(command, env=self._env, stdout=subprocess.DEVNULL, check=True, timeout=_TIMEOUT)
        return name

    def leader(self) -> str:
        """Returns the name of the leader, and waits for one if necessary."""
        return str(self._call("leader")["node"])

    def kill_leader(self) -> str:
        """Kills the leader without warning, waits until another node leads, and restarts it.

        A single node is restarted at once. Returns the name of the killed node.
        """
        return str(self._call("kill-leader")["node"])

    def partition(self, *nodes: str) -> None:
        """Separates these nodes from the others until `heal` or the next partition. Clients reach all."""
        names = [f"n{number + 1}" for number in range(len(self.endpoints))]
        for node in nodes:
            if node not in names:
                raise ConfigError(f"there is no node {node!r}; the nodes are {', '.join(names)}")
        self._call(" ".join(["partition", *set(nodes)]) if nodes else "heal")

    def heal(self) -> None:
        """Ends a partition."""
        self._call("heal")

    def expire_leases(self) -> None:
        """Ends every lease. That counts as a failed attempt, so the message returns after its backoff."""
        self._call("expire-leases")

    def advance(self, by: Duration) -> None:
        """Advances the cluster's clock by up to 100 years, and waits until the new time applies.

        Delays, retries, leases, sessions, expiry and schedules behave as if that much time had passed.
        """
        self._call(f"advance {round(seconds('the duration', by) * 1000)}ms")

    @contextmanager
    def skipping_time(self) -> Iterator[None]:
        """Whenever no worker holds a message, jumps to the end of the next sleep, timeout or backoff.

        Send the signals that a run needs before entering it, or the run times out.
        """
        self._call("skip-time on")
        try:
            yield
        finally:
            self._call("skip-time off")

    def _call(self, command: str) -> dict[str, Any]:
        deadline = time.monotonic() + _TIMEOUT
        with self._lock:  # whoever holds it has a deadline too
            if self._input.closed:
                raise RuntimeError("the test cluster is closed")
            self._unread += 1
            with suppress(BrokenPipeError):  # reading reports it
                self._input.write(f"{command}\n".encode())
            answer = self._answer(deadline)
        if "error" in answer:
            raise RuntimeError(answer["error"])
        return answer

    def _answer(self, deadline: float) -> dict[str, Any]:
        """Returns the answer to the last command."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._output, selectors.EVENT_READ)
            while self._unread:
                if not selector.select(deadline - time.monotonic()):
                    raise TimeoutError(f"`quorate test-cluster` did not answer in {_TIMEOUT} s")
                if not (line := self._output.readline()):
                    raise RuntimeError("`quorate test-cluster` has ended; see its standard error")
                self._unread -= 1
        return dict(json.loads(line))

    def close(self) -> None:
        """Stops the cluster, which deletes its data."""
        # Closing its input is not enough: a forked child may hold the pipe.
        self._process.terminate()
        try:
            self._process.wait(_TIMEOUT)
        finally:
            self._process.kill()
            with self._lock, self._process:  # closes the pipes
                pass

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
    with quorate_cluster.client(namespace=quorate_namespace) as client:
        yield client


@pytest.fixture
def quorate_chaos_cluster() -> Iterator[Cluster]:
    """A cluster of three nodes for this test alone, because faults and the clock affect all namespaces."""
    with Cluster(nodes=3) as cluster:
        yield cluster


@pytest.fixture
def quorate_own_cluster() -> Iterator[Cluster]:
    """A cluster of one node for this test alone, which can therefore skip time."""
    with Cluster() as cluster:
        yield cluster
