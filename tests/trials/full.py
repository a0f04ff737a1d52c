"""Volumes of different sizes that publishers fill, and consumers empty again."""

import os
import re
import subprocess
from contextlib import ExitStack, contextmanager
from functools import partial

from client import Producer
from cluster import Refused
from nodes import MB, NAMES, Nodes, until
from quorate.v1.message_pb2 import Message

# MiB of n1, which leads at first, and of the other two.
ORDERS = {
    "the leader first": [250, 450, 700],
    "a follower, then the leader": [450, 250, 700],
    "one follower alone": [1200, 250, 1200],
    "both followers": [700, 250, 450],
    "all at once": [350, 350, 350],
}
BODY_BYTES, BATCH, PUBLISHED_BYTES_MAX = 100_000, 10, 600 * MB


@contextmanager
def volume(kind: str, name: str, mib: int):
    place, image = Nodes.scratch / f"volume-{name}", Nodes.scratch / f"{name}.img"
    place.mkdir(exist_ok=True)
    if kind == "tmpfs":
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={mib}m", "tmpfs", place], check=True)
    else:
        subprocess.run(["mkfs.ext4", "-q", "-m", "0", image, f"{mib}m"], check=True, stdout=subprocess.DEVNULL)
        subprocess.run(["mount", "-o", "loop", image, place], check=True)
    try:
        yield place / "data"
    finally:
        subprocess.run(["umount", place], check=True)
        image.unlink(missing_ok=True)


def publish(nodes: Nodes) -> tuple[int, Refused | None]:
    """Returns how many messages were confirmed, and the refusal that ended it."""
    producer, batch = Producer(nodes.cluster, "q", "filler", window=4), [Message(body=os.urandom(BODY_BYTES))] * BATCH
    try:
        for _ in range(PUBLISHED_BYTES_MAX // BODY_BYTES // BATCH):
            producer.send(batch)
        producer.flush()
    except Refused as refused:
        return len(producer.receipts), refused
    finally:
        producer.stream.close()
    return len(producer.receipts), None


def trial(kind: str, sizes: list[int]):
    with ExitStack() as held:
        dirs = {name: held.enter_context(volume(kind, name, mib)) for name, mib in zip(NAMES, sizes)}
        nodes = held.enter_context(Nodes("--disk-reserve", "64MiB", dirs=dirs))
        nodes.lead("n1")
        # This message stays, so the oldest part of the log is needed to the end.
        for command in (["queue", "create", "old"], ["publish", "old", "stays"], ["queue", "create", "q"]):
            nodes.quorate(*command)
        confirmed, refused = publish(nodes)
        disks = [replica["disk"] for replica in nodes.status()]
        if sorted(sizes)[1] << 20 > PUBLISHED_BYTES_MAX:
            yield f"{confirmed} messages confirmed, disks {disks}, refused: {refused}", not refused
        else:
            has_figures = re.search(r"^NO_SPACE: .*n\d has \d.* free \(reserve: \d", str(refused))
            yield f"{confirmed} messages confirmed, disks {disks}, then {refused}", bool(has_figures)
        length = nodes.stat("q")["length"]
        drain = nodes.command("receive", "q", "--count", str(length), "--body")
        subprocess.run(drain, stdout=subprocess.DEVNULL, check=True, timeout=120)
        yield f"{length} messages drained", length >= confirmed and nodes.stat("q")["length"] == 0
        until("room for a publish", 60, lambda: nodes.attempt("publish", "q", "again").returncode == 0)
        until("all nodes to catch up", 45, lambda: all(nodes.has_caught_up(name) for name in NAMES))
        yield "publishing goes on, all nodes have caught up, and no process has ended", nodes.are_running()


CASES = [(f"{kind}, {name}", partial(trial, kind, sizes)) for kind in ("tmpfs", "ext4") for name, sizes in ORDERS.items()]
