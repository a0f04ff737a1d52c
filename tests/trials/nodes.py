"""Three processes on loopback, and what is measured of them."""

from __future__ import annotations

import json
import os
import resource
import shutil
import subprocess
import threading
import time
from pathlib import Path

from client import Producer
from cluster import Cluster
from quorate.v1.message_pb2 import Message

MB = 1_000_000
NAMES = ["n1", "n2", "n3"]
PORTS = {name: 21000 + 10 * number for number, name in enumerate(NAMES, 1)}


def until(what: str, seconds: float, look):
    """Returns the first true result of `look`."""
    deadline = time.monotonic() + seconds
    while not (found := look()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {seconds} s for {what}")
        time.sleep(0.2)
    return found


class Nodes:
    """A new cluster for the time of a `with`. `dirs` has the data directories that are not in the usual place.

    `slow` has variables of stall.c.
    """

    @classmethod
    def prepare(cls, program: Path, scratch: Path, stall_source: Path) -> None:
        cls.program, cls.scratch, cls.stall_library = program, scratch, scratch / "stall.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", cls.stall_library, stall_source], check=True)

    def __init__(self, *flags: str, dirs: dict[str, Path] | None = None, slow: dict[str, str] | None = None):
        self.home, self.flags, self.slow = self.scratch / "cluster", flags, slow or {}
        self.dirs = {name: self.home / name for name in NAMES} | (dirs or {})
        self.addresses = [f"127.0.0.1:{PORTS[name]}" for name in NAMES]
        self.cluster = Cluster(self.addresses)
        self.processes: dict[str, subprocess.Popen] = {}

    def __enter__(self) -> Nodes:
        self.home.mkdir()
        try:
            for name in NAMES:
                self.start(name)
            until("three voters", 60, lambda: [replica["role"] for replica in self.status()].count("follower") == 2)
        except BaseException as error:
            self.__exit__(error)
            raise
        return self

    def __exit__(self, failure, *_) -> None:
        for name in self.processes:
            self.kill(name)
            if failure:
                print(f"the log of {name} ends with:\n{(self.home / f'{name}.log').read_text()[-3000:]}")
        shutil.rmtree(self.home)

    def start(self, name: str, data_bytes_max: int = resource.RLIM_INFINITY) -> None:
        client, peer, http = (f"127.0.0.1:{PORTS[name] + offset}" for offset in range(3))
        peers = ",".join(f"{other}=127.0.0.1:{PORTS[other] + 1}" for other in NAMES)
        command = [self.program, "serve", "--name", name, "--data-dir", self.dirs[name], "--bootstrap", peers]
        command += ["--client-addr", client, "--peer-addr", peer, "--http-addr", http, *self.flags]
        disk = {"LD_PRELOAD": str(self.stall_library), "STALL_FILE": str(self.stall_file(name))} | self.slow
        with open(self.home / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | disk)
        resource.prlimit(self.processes[name].pid, resource.RLIMIT_DATA, (data_bytes_max, data_bytes_max))

    def kill(self, name: str) -> None:
        self.processes[name].kill()
        self.processes[name].wait()

    def are_running(self) -> bool:
        return all(process.poll() is None for process in self.processes.values())

    def stall_file(self, name: str) -> Path:
        """The syncs of the node hang while this file exists."""
        return self.home / f"{name}.stall"

    def command(self, *args: str) -> list:
        return [self.program, *args, "--endpoint", ",".join(f"http://{address}" for address in self.addresses)]

    def attempt(self, *args: str) -> subprocess.CompletedProcess:
        return subprocess.run(self.command(*args), capture_output=True, text=True, stdin=subprocess.DEVNULL)

    def quorate(self, *args: str) -> str:
        done = self.attempt(*args)
        if done.returncode != 0:
            raise RuntimeError(f"quorate {' '.join(args)}: {done.stderr}")
        return done.stdout

    def status(self) -> list[dict]:
        return [json.loads(line) for line in self.attempt("cluster", "status", "-o", "json").stdout.splitlines()]

    def leader(self) -> dict:
        return until("a leader", 30, lambda: next((replica for replica in self.status() if replica["role"] == "leader"), None))

    def lead(self, name: str) -> None:
        if self.leader()["name"] != name:
            self.quorate("cluster", "transfer-leader", name)

    def stat(self, queue: str) -> dict:
        return json.loads(self.quorate("stat", queue, "-o", "json"))

    def has_caught_up(self, name: str) -> bool:
        """Whether the node is a voter, is listed once, and has applied what the leader had a moment before."""
        committed = self.leader()["committed"]
        listed = [replica for replica in self.status() if replica["name"] == name]
        return len(listed) == 1 and listed[0]["role"] in ("leader", "follower") and listed[0]["applied"] >= committed

    def anonymous(self, name: str) -> int:
        """Bytes of memory that the process has for itself. Mapped files are the system's cache."""
        lines = Path(f"/proc/{self.processes[name].pid}/status").read_text().splitlines()
        return next((int(line.split()[1]) * 1024 for line in lines if line.startswith("RssAnon:")), 0)

    def file_bytes(self, name: str) -> int:
        return sum(path.stat().st_blocks * 512 for path in self.dirs[name].rglob("*"))


class Beside:
    """For the time of a `with`: publishes one short message after the other to a queue of its own, and looks at memory."""

    def __init__(self, nodes: Nodes):
        nodes.quorate("queue", "create", "beside")
        self.nodes, self.producer = nodes, Producer(nodes.cluster, "beside", os.urandom(8).hex())
        self.waits_ms: list[float] = []
        self.before = {name: nodes.anonymous(name) for name in NAMES}
        self.peak = dict(self.before)
        self.over, self.failure = threading.Event(), None
        self.threads = [threading.Thread(target=self.repeat, args=[step], daemon=True) for step in (self.publish, self.look)]

    def __enter__(self) -> Beside:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_) -> None:
        self.over.set()
        for thread in self.threads:
            thread.join(60)
        if self.failure or any(thread.is_alive() for thread in self.threads):
            raise self.failure or TimeoutError("a publish to another queue gets no answer")

    def repeat(self, step) -> None:
        try:
            while not self.over.wait(0.01):
                step()
        except Exception as error:
            self.failure = error

    def publish(self) -> None:
        began = time.monotonic()
        self.producer.send([Message(body=b"x")])
        self.producer.flush()
        self.waits_ms.append(1000 * (time.monotonic() - began))

    def look(self) -> None:
        self.peak = {name: max(peak, self.nodes.anonymous(name)) for name, peak in self.peak.items()}

    def p99_within(self, ms: int) -> tuple[str, bool]:
        p99 = sorted(self.waits_ms)[len(self.waits_ms) * 99 // 100]
        return f"{len(self.waits_ms)} publishes beside it: p99 {p99:.0f} ms, longest {max(self.waits_ms):.0f} ms", p99 < ms

    def longest_within(self, ms: int) -> tuple[str, bool]:
        return f"{len(self.waits_ms)} publishes beside it: longest {max(self.waits_ms):.0f} ms", max(self.waits_ms) <= ms

    def growth_within(self, mb: int) -> tuple[str, bool]:
        grown = [(self.peak[name] - self.before[name]) // MB for name in NAMES]
        return f"memory grew by {grown} MB", max(grown) < mb


def fill(nodes: Nodes, queue: str, count: int, message, batch: int = 4000) -> None:
    """Publishes `message(number)` for so many numbers."""
    producer = Producer(nodes.cluster, queue, os.urandom(8).hex(), window=4)
    for first in range(0, count, batch):
        producer.send([message(number) for number in range(first, min(first + batch, count))])
    producer.close()
