"""The layouts with data shards."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from threading import Lock

from .cluster import Cluster, Node, running
from .common import until
from .entries import Apart
from .layout import PARTITIONS, Json, Layout
from .queue import Queue


class InShard(Layout):
    """The namespace is in a data shard."""

    namespace = "shop"

    def set_up(self) -> None:
        self.cluster.http("PUT", "cluster/balancing", {"paused": True})  # it would move leaders
        self.cluster.http("PUT", f"namespaces/{self.namespace}?partitions=1", {})
        super().set_up()

    def extend(self, partitions: int, shards: int) -> None:
        path, body = f"namespaces/{self.namespace}/partitions", {"partitions": partitions, "shards": shards}
        until("partitions", lambda: self.cluster.http("PUT", path, body)["partitions"] == partitions)
        self.shards = self.usage()["partition_shards"]

    def leader(self, queue: Queue) -> Node:
        def look() -> Node | None:
            name = self.shard(self.shards[queue.home or 0]).get("leader")
            return next((node for node in self.cluster.nodes if node.name == name and node.is_up), None)

        return until("a leader", look)


class Partitioned(InShard):
    """Queues have four partitions, in two data shards."""

    partitions = PARTITIONS

    def set_up(self) -> None:
        super().set_up()
        self.extend(PARTITIONS, shards=2)


class ShardDown(InShard):
    """Queues have four partitions, and the last is in a shard without a quorum.

    That shard is on one of the three members and two data nodes. One data node stays dead. The other runs
    only while the harness changes definitions, which need every partition.
    """

    FLAGS = ("--voters-max", "3", "--replace-after", "24h")

    def __init__(self, cluster: Cluster, data_node: Node) -> None:
        super().__init__(cluster)
        self.data_node = data_node
        self.lock = Lock()

    @classmethod
    @contextmanager
    def running(cls, size: int) -> Iterator[Layout]:
        with running(3, partial(Node, flags=cls.FLAGS)) as cluster, ExitStack() as stack:
            first = cluster.nodes[0]
            flags = (*cls.FLAGS, "--join", first.peer)
            added = [Node(first.data.parent, name, flags) for name in ("n4", "n5")]
            layout = cls(cluster, added[0])
            layout.set_up()
            layout.extend(PARTITIONS - 1, shards=2)
            for node in added:
                node.start(cluster.nodes)
                stack.callback(node.kill)
            until("the data nodes", lambda: all(node.request("GET", "/readyz") for node in added))
            until("their reports", lambda: sum(it["reachable"] for it in layout.nodes()) == 5)
            layout.extend(PARTITIONS, shards=PARTITIONS)  # a new shard goes to the emptiest nodes
            until("three voters", lambda: layout.lost_shard()["tolerance"] == 1)
            assert {"n4", "n5"} < set(layout.lost_shard()["nodes"])
            added[1].kill()
            cluster.probe = "/startupz"  # a restarted member is not ready while its shard has no leader
            yield layout
            for node in added:
                node.check_log()

    def nodes(self) -> list[Json]:
        return self.cluster.http("GET", "shards")["nodes"]

    def lost_shard(self) -> Json:
        return self.shard(self.shards[-1])

    def is_last_readable(self) -> bool:
        node = next(it for it in self.cluster.nodes if it.is_up)
        path = f"/v1/kv?namespace={self.namespace}&partition={PARTITIONS - 1}&limit=1"
        return node.request("GET", path, headers=self.cluster.headers) is not None

    @property
    def partitions(self) -> int:
        return PARTITIONS - 1 if isinstance(self.entry, Apart) else PARTITIONS

    def live(self, partitions: int) -> range:
        return range(partitions if self.is_healthy else min(partitions, PARTITIONS - 1))

    def impose(self) -> None:
        with self.lock:
            if self.data_node.is_up and not self.is_healthy:
                self.data_node.kill()
                until("the loss of the shard", lambda: not self.is_last_readable())

    def lift(self) -> None:
        with self.lock:
            if not self.data_node.is_up:
                self.data_node.start(self.cluster.nodes)
                try:
                    until("the return of the shard", self.is_last_readable)
                except TimeoutError:
                    for node in [*self.cluster.nodes, self.data_node]:
                        print(f"the log of {node.name} ends with:\n{node.log.read_text()[-5000:]}")
                    raise

    def is_obstructed(self, method: str, path: str, body: Json | None) -> bool:
        is_local = method == "GET" or path.startswith("transact") or "partition=" in path
        return not is_local and not isinstance(self.entry, Apart)

    def await_arrivals(self) -> None:
        self.lift()
        super().await_arrivals()
