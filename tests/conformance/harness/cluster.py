"""Server processes on loopback, their HTTP API, and faults."""

import http.client
import json
import os
import random
import signal
import socket
import subprocess
import tempfile
import uuid
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from .common import ENVIRONMENT, PATIENCE, until


def free_addresses():
    # Below the ephemeral ports, so that no outgoing connection takes the port of a killed node.
    first = int(os.environ.get("TEST_FIRST_PORT", "10000"))
    for port in random.sample(range(first, first + 10_000), 1000):
        with suppress(OSError):
            socket.create_server(("127.0.0.1", port)).close()
            yield f"127.0.0.1:{port}"


ADDRESSES = free_addresses()


class HttpError(RuntimeError):
    def __init__(self, request: str, status: int, answer: bytes) -> None:
        super().__init__(f"{request}: {status} {answer!r}")
        problem = json.loads(answer) if answer.startswith(b"{") else {}
        self.reason = problem.get("reason")
        self.details = problem.get("details", {})


class Node:
    def __init__(self, home, name, flags=()):
        self.name, self.data, self.log = name, home / name, home / f"{name}.log"
        self.client, self.peer, self.http = (next(ADDRESSES) for _ in range(3))
        self.flags = flags
        self.is_up = False

    def start(self, members):
        command = [os.environ.get("QUORATE_BIN", "quorate"), "serve", "--name", self.name]
        command += [
            "--data-dir",
            self.data,
            "--bootstrap",
            ",".join(f"{it.name}={it.peer}" for it in members),
        ]
        command += ["--client-addr", self.client, "--peer-addr", self.peer, "--http-addr", self.http]
        with self.log.open("a") as log:
            self.process = subprocess.Popen([*command, *self.flags], stdout=log, stderr=log, env=ENVIRONMENT)
        self.is_up = True

    def kill(self):
        self.is_up = False
        self.process.kill()
        self.process.wait()

    def pause(self):
        self.is_up = False
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)
        self.is_up = True

    def check_log(self) -> None:
        """A panic may end only one connection, which a test can mistake for a refusal."""
        _, panic, rest = self.log.read_text().partition("panicked")
        assert not panic, rest[:2000]

    def request(self, method, path, body=None, headers=()):
        """Returns the status and the body, or None if the request should be repeated."""
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.name} has exited:\n{self.log.read_text()[-3000:]}")
        with closing(http.client.HTTPConnection(self.http, timeout=PATIENCE)) as link, suppress(OSError):
            link.request(method, path, body, dict(headers))
            response = link.getresponse()
            if response.status not in (429, 503, 504):
                return response.status, response.read()
        return None


class Cluster:
    def __init__(self, nodes):
        self.probe = "/readyz"
        self.nodes, self.headers = nodes, {}

    def http(self, method, path, body=None, headers=()):
        def attempt():
            node = random.choice([node for node in self.nodes if node.is_up])
            data = None if body is None else json.dumps(body)
            return node.request(method, f"/v1/{path}", data, self.headers | dict(headers))

        status, answer = until(f"{method} {path}", attempt)
        if status >= 300:
            raise HttpError(f"{method} {path}", status, answer)
        return json.loads(answer) if answer else None

    def transact(self, **parts):
        return self.http("POST", "transact", parts, {"Idempotency-Key": uuid.uuid4().hex})

    def entries(self, prefix):
        page = self.http("GET", f"kv?prefix={prefix}&limit=1000")
        assert not page["more"]
        return {entry["key"]: entry for entry in page["entries"]}

    def leader(self):
        def look():
            name = self.http("GET", "cluster").get("leader")
            return next((node for node in self.nodes if node.name == name and node.is_up), None)

        return until("a leader", look)

    def heal(self):
        for node in self.nodes:
            if node.process.poll() is None:
                node.resume()
            elif not node.is_up:
                node.start(self.nodes)
        until("ready nodes", lambda: all(node.request("GET", self.probe) for node in self.nodes))
        until(
            "voters",
            lambda: sum(it["voter"] for it in self.http("GET", "cluster")["members"]) == len(self.nodes),
        )

    @contextmanager
    def without_quorum(self, leader=None):
        """Pauses the followers and yields the leader. What it sends them waits in their sockets."""
        leader = leader or self.leader()
        followers = [node for node in self.nodes if node is not leader]
        for node in followers:
            node.pause()
        try:
            yield leader
        finally:
            for node in followers:
                node.resume()


@contextmanager
def started(size, make_node=Node, parent=None):
    """Yields the nodes without waiting until they are ready."""
    with tempfile.TemporaryDirectory(prefix="quorate-test-", dir=parent) as home, ExitStack() as stack:
        nodes = [make_node(Path(home), f"n{number + 1}") for number in range(size)]
        for node in nodes:
            node.start(nodes)
            stack.callback(node.kill)
        yield nodes
        for node in nodes:
            node.check_log()


@contextmanager
def running(size, make_node=Node, parent=None):
    with started(size, make_node, parent) as nodes:
        cluster = Cluster(nodes)
        cluster.heal()
        yield cluster
