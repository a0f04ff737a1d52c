"""Work on a million keyed messages at once, beside a publisher on another queue."""

import subprocess
import time
from functools import partial
from pathlib import Path

from nodes import Beside, Nodes, fill, until
from quorate.v1.message_pb2 import Message

MILLION = 1_000_000
# Seconds until the messages are due or expire: they all have to be published by then.
LEAD = 25


def keyed(number: int, **rest) -> Message:
    return Message(key=b"customer-%d" % number, body=b"run the nightly job", **rest)


def rest(nodes: Nodes) -> None:
    """Waits until the nodes use less than a fifth of a core each: what an entry leaves goes on in the next ones."""

    def ticks() -> int:
        fields = (Path(f"/proc/{process.pid}/stat").read_text().split() for process in nodes.processes.values())
        return sum(int(of[13]) + int(of[14]) for of in fields)

    def is_quiet() -> bool:
        before = ticks()
        time.sleep(0.5)
        return ticks() - before < 30

    until("the nodes to rest", 300, is_quiet)


def at_a_time(nodes: Nodes, time_of):
    at_ms = int(1000 * (time.time() + LEAD))
    fill(nodes, "jobs", MILLION, lambda number: keyed(number, **time_of(at_ms)))
    if (left := at_ms / 1000 - time.time()) < 1:
        raise TimeoutError(f"publishing took more than {LEAD - 1} s")
    time.sleep(left - 0.2)
    return lambda: time.sleep(0.3)


def due(nodes: Nodes):
    return at_a_time(nodes, lambda at_ms: {"deliver_at_ms": at_ms})


def expiring(nodes: Nodes):
    return at_a_time(nodes, lambda at_ms: {"ttl_ms": max(1, at_ms - int(1000 * time.time()))})


def asked(*command: str, parked: bool = False):
    def prepare(nodes: Nodes):
        fill(nodes, "jobs", MILLION, keyed)
        if parked:
            park = nodes.command("receive", "jobs", "--count", str(MILLION), "--credit", "4096", "--park")
            subprocess.run(park, stdout=subprocess.DEVNULL, check=True)
        rest(nodes)
        return lambda: nodes.quorate(*command, "--timeout", "120s")

    return prepare


def trial(prepare, afterwards: dict[str, int]):
    with Nodes() as nodes:
        nodes.quorate("queue", "create", "jobs", "--order", "key")
        term = nodes.leader()["term"]
        begin = prepare(nodes)
        with Beside(nodes) as beside:
            began = time.monotonic()
            begin()
            until(f"the figures {afterwards}", 300, lambda: not afterwards or afterwards.items() <= nodes.stat("jobs").items())
            rest(nodes)
            took = time.monotonic() - began
        yield f"done after {took:.0f} s, under one leader", nodes.leader()["term"] == term
        yield beside.p99_within(50)
        yield beside.growth_within(100)


CASES = [
    ("due", partial(trial, due, {"ready": MILLION, "delayed": 0})),
    ("expiring", partial(trial, expiring, {"length": 0})),
    ("redriven", partial(trial, asked("parked", "redrive", "jobs", parked=True), {"ready": MILLION, "parked": 0})),
    ("purge", partial(trial, asked("queue", "purge", "jobs"), {"length": 0})),
    ("seek", partial(trial, asked("sub", "seek", "jobs", "default", "--to", "latest"), {"length": 0})),
    ("delete", partial(trial, asked("queue", "delete", "jobs"), {})),
]
