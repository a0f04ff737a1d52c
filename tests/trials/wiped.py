"""A member loses its disk while the cluster holds a long backlog."""

import os
import shutil
import time

from nodes import MB, NAMES, Beside, Nodes, fill, until
from quorate.v1.cluster_pb2 import StatusRequest
from quorate.v1.cluster_pb2_grpc import ClusterStub
from quorate.v1.message_pb2 import Message

BODY_BYTES, BACKLOG_BYTES, DATA_BYTES_MAX = 16 << 10, 2 << 30, 400 * MB


def has_purged(nodes: Nodes) -> bool:
    replicas = ClusterStub(nodes.cluster.channel(nodes.addresses[0])).Status(StatusRequest(), timeout=10).replicas
    return all(replica.purged > 0 for replica in replicas)


def trial():
    with Nodes() as nodes:
        nodes.lead("n1")
        # Once the log has lost its beginning, a new member needs a snapshot.
        passing = ["bench", "pipeline", "--size", "16KiB", "--seconds", "3", "--warmup", "0s"]
        until("the log to lose its beginning", 300, lambda: nodes.quorate(*passing) and has_purged(nodes))
        nodes.quorate("queue", "create", "backlog")
        message = Message(body=os.urandom(BODY_BYTES))
        fill(nodes, "backlog", BACKLOG_BYTES // BODY_BYTES, lambda _: message, batch=64)
        for _ in range(3):
            nodes.kill("n2")
            shutil.rmtree(nodes.dirs["n2"])
            nodes.start("n2", DATA_BYTES_MAX)
            began = time.monotonic()
            with Beside(nodes) as beside:
                until("n2 to come back", 300, lambda: nodes.has_caught_up("n2"))
            n1, n2, n3 = (beside.peak[name] // MB for name in NAMES)
            yield f"back after {time.monotonic() - began:.0f} s with at most {n2} MB, the others {n1} and {n3}", n2 <= min(n1, n3) + 100
        length = nodes.stat("backlog")["length"]
        yield f"{length} messages are there", length == BACKLOG_BYTES // BODY_BYTES and nodes.are_running()


CASES = [("a backlog of 2 GiB, three times, with 400 MB of memory", trial)]
