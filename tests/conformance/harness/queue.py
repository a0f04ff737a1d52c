"""A queue as the HTTP API shows it."""

import json
import uuid
from collections.abc import Iterable, Sequence
from typing import Any

from .common import HOUR_MS, until, with_query


class Queue:
    """Creates a queue that keeps acknowledged messages, and whose leases outlast the test.

    `cluster` is a `Layout`; for an unpartitioned queue, a `Cluster` will do.
    """

    def __init__(self, cluster, **settings):
        self.cluster, self.name = cluster, f"q{uuid.uuid4().hex[:12]}"
        self.settings = {"retain": {"until_done": True, "for_ms": HOUR_MS}, "lease_ms": HOUR_MS} | settings
        self.partitions: int = settings.get("partitions", 0)
        # The partition of all its messages, if they do not go by key.
        self.home: int | None = None
        self.create()

    def create(self) -> None:
        self.http("PUT", "", self.settings)

    def http(self, method, path, body=None):
        return self.cluster.http(method, f"queues/{self.name}{path}", body)

    def local(self, method: str, path: str, body: Any = None) -> Any:
        """A request to the home partition."""
        return self.http(method, with_query(path, partition=self.home), body)

    def live(self) -> Sequence[int | None]:
        """The available partitions."""
        return self.cluster.live(self.partitions) if self.partitions else [None]

    def in_each(self, path: str) -> list[str]:
        return [with_query(path, partition=it) for it in self.live()]

    def placed(self, fields: dict[str, Any]) -> dict[str, Any]:
        """Adds the home partition to a message, a command or an expected receipt."""
        return fields if self.home is None else {"partition": self.home} | fields

    def messages(self, values: Iterable[Any]) -> list[dict[str, Any]]:
        return [self.placed({"value": value}) for value in values]

    def receipts(self, positions: Iterable[int]) -> list[dict[str, Any]]:
        return [self.placed({"position": position, "duplicate": False}) for position in positions]

    def relayed(self, positions: Iterable[int]) -> list[int]:
        """The positions in receipts for messages that enter at partition 0. A relayed one has none."""
        return [0 if self.home else position for position in positions]

    def credit_for(self, count: int) -> int:
        """The credit with which a consumer holds `count` messages of one partition."""
        return count * max(self.partitions, 1)

    def transact(self, **parts: Any) -> Any:
        return self.cluster.transact(**self.placed(parts))

    def entries(self) -> dict[str, Any]:
        """The keys that start with the queue's name, in the home partition."""
        return self.cluster.entries(self.name, self.home)

    def add(self, *messages):
        self.transact(publish=[{"queue": self.name, "message": self.placed(it)} for it in messages])
        return self

    def fill(self, count, **fields):
        """In a new queue, each value equals its position."""
        return self.add(*({"json": number + 1} | fields for number in range(count)))

    def stored(self):
        return [message for partition in self.by_partition() for message in partition]

    def by_partition(self) -> list[list[dict[str, Any]]]:
        return [self.read(path) for path in self.in_each("/messages?count=1000")]

    def read(self, path: str) -> list[dict[str, Any]]:
        messages, page = [], {"next": "earliest", "more": True}
        while page["more"]:
            page = self.http("GET", f"{path}&from={page['next']}")
            messages += page["messages"]
        return messages

    def values(self):
        return [json.loads(message["body"]) for message in self.stored()]

    def progress(self, position):
        """The state, the attempt and the reasons of failures."""
        [found] = self.local("GET", f"/messages/{position}")["subscriptions"]
        return found["state"], found.get("attempt"), [it["reason"] for it in found.get("failures", [])]

    def keep_statuses(self):
        self.http("PUT", "/subscriptions/default/options", {"keep_status_ms": HOUR_MS})
        return self

    def status(self, id):
        return self.local("GET", f"/ids/{id}")

    def stats(self, subscription="default"):
        parts = [self.http("GET", it)["stats"] for it in self.in_each(f"/subscriptions/{subscription}")]
        return {name: sum(part.get(name, 0) for part in parts) for name in parts[0]}

    def has(self, **counts):
        stats = self.stats()
        assert {name: stats[name] for name in counts} == counts

    def reaches(self, **counts):
        try:
            until(counts, lambda: counts.items() <= self.stats().items())
        except TimeoutError:
            self.has(**counts)

    def revoke(self):
        """Ends every lease, and delivers all messages again."""
        self.local("POST", "/subscriptions/default/seek", {"to": "earliest"})
