"""A namespace in a running cluster, in which scenarios create their queues."""

import itertools
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from .cluster import Cluster, HttpError, Node, running
from .common import until, with_query
from .entries import Entry, Same
from .queue import Queue

if TYPE_CHECKING:
    from .driver import Driver

Json = dict[str, Any]

PARTITIONS = 4
# A key for each partition, by Kafka's hash.
KEYS = ["fay", "ivan", "bob", "anna"]


class Layout:
    """The layout `plain`: the default namespace of a cluster with one shard."""

    namespace = "default"
    # Of a queue that does not ask for a count. 0 is unpartitioned.
    partitions = 0

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.entry: Entry = Same()
        self.is_healthy = False
        self.queues: list[Queue] = []
        self.turns = itertools.count()

    @classmethod
    @contextmanager
    def running(cls, size: int) -> Iterator["Layout"]:
        with running(size) as cluster:
            layout = cls(cluster)
            layout.set_up()
            yield layout

    def set_up(self) -> None:
        self.shards: list[int] = self.usage()["partition_shards"]

    def impose(self) -> None:
        """Puts the layout's obstacle in place. Every command of a driver starts with this."""

    def lift(self) -> None:
        """Removes the obstacle until the next command of a driver."""

    def freeze(self) -> None:
        """Leaves the obstacle in a state that needs no further request in this scenario."""
        self.impose()

    def is_obstructed(self, method: str, path: str, body: Json | None) -> bool:
        """Whether the obstacle would stop this request of the harness."""
        return False

    def begin(self, driver: "Driver", command: Json) -> None:
        self.impose()
        driver.write(command)

    def call(self, driver: "Driver", command: Json) -> Any:
        self.begin(driver, command)
        return driver.answer()

    @contextmanager
    def scenario(self, entry: Entry) -> Iterator[None]:
        self.entry = entry
        self.turns = itertools.count()
        self.cluster.heal()
        yield
        self.cluster.heal()
        while self.queues:
            try:
                self.queues.pop().http("DELETE", "")
            except HttpError as error:
                if error.reason != "UNKNOWN_QUEUE":
                    raise

    def check(self) -> None:
        """Runs after a scenario has passed."""

    @contextmanager
    def healthy(self) -> Iterator[None]:
        """Lifts the obstacle and waits for what it held up. Meanwhile every partition is available."""
        self.lift()
        self.await_arrivals()
        self.is_healthy = True
        try:
            yield
        finally:
            self.is_healthy = False

    def live(self, partitions: int) -> range:
        """The partitions of a queue that stay available."""
        return range(partitions)

    @property
    def keys(self) -> list[str]:
        """A message key for each available partition."""
        return KEYS[: len(self.live(PARTITIONS))]

    def queue(self, beside: Queue | None = None, **settings: Any) -> Queue:
        """All its messages go to one partition, so they have consecutive positions.

        That is never partition 0, and unless it is `beside` that one, not that of the previous queue.
        """
        queue = self.spread(**settings)
        if queue.partitions:
            others = self.live(queue.partitions)[1:]
            queue.home = beside.home if beside else others[next(self.turns) % len(others)]
        return queue

    def spread(self, partitions: int | None = None, **settings: Any) -> Queue:
        """Its messages go to the partitions of their keys."""
        if count := self.partitions if partitions is None else partitions:
            settings |= {"partitions": count, "shards": 1}
        self.queues.append(Queue(self, **settings))
        return self.queues[-1]

    def http(self, method: str, path: str, body: Json | None = None, headers: Any = ()) -> Any:
        if self.is_obstructed(method, path, body):
            self.lift()
        answer = self.cluster.http(method, with_query(path, namespace=self.namespace), body, headers)
        if answer and answer.get("reason") == "IN_TRANSIT":  # a slow machine
            self.await_arrivals()
        return answer

    def await_arrivals(self) -> None:
        until("messages in transit", lambda: not self.http("GET", "overview")["totals"].get("in_transit"))

    def transact(self, partition: int | None = None, **parts: Any) -> Json:
        path = with_query("transact", partition=partition)
        return self.http("POST", path, parts, {"Idempotency-Key": uuid.uuid4().hex})

    def entries(self, prefix: str, partition: int | None = None) -> Json:
        page = self.http("GET", with_query("kv", prefix=prefix, limit=1000, partition=partition))
        assert not page["more"]
        return {entry["key"]: entry for entry in page["entries"]}

    def usage(self) -> Json:
        [found] = [
            it for it in self.cluster.http("GET", "namespaces")["namespaces"] if it["name"] == self.namespace
        ]
        return found

    def shard(self, number: int) -> Json:
        [found] = [it for it in self.cluster.http("GET", "shards")["shards"] if it["id"] == number]
        return found

    def leader(self, queue: Queue) -> Node:
        """The node that serves the queue's messages."""
        return self.cluster.leader()

    @contextmanager
    def without_quorum(self, queue: Queue) -> Iterator[Node]:
        self.freeze()
        with self.cluster.without_quorum(self.leader(queue)) as leader:
            yield leader

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Kills every member, and starts them again afterwards."""
        self.freeze()
        for node in self.cluster.nodes:
            node.kill()
        yield
        self.cluster.heal()
