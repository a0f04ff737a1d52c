"""A queue as the HTTP API shows it."""

import json
import uuid

from .common import HOUR_MS, until


class Queue:
    """Creates a queue that keeps acknowledged messages, and whose leases outlast the test."""

    def __init__(self, cluster, **settings):
        self.cluster, self.name = cluster, f"q{uuid.uuid4().hex[:12]}"
        self.http(
            "PUT", "", {"retain": {"until_done": True, "for_ms": HOUR_MS}, "lease_ms": HOUR_MS} | settings
        )

    def http(self, method, path, body=None):
        return self.cluster.http(method, f"queues/{self.name}{path}", body)

    def add(self, *messages):
        self.cluster.transact(publish=[{"queue": self.name, "message": message} for message in messages])
        return self

    def fill(self, count, **fields):
        """In a new queue, each value equals its position."""
        return self.add(*({"json": number + 1} | fields for number in range(count)))

    def stored(self):
        messages, page = [], {"next": "earliest", "more": True}
        while page["more"]:
            page = self.http("GET", f"/messages?from={page['next']}&count=1000")
            messages += page["messages"]
        return messages

    def values(self):
        return [json.loads(message["body"]) for message in self.stored()]

    def progress(self, position):
        """The state, the attempt and the reasons of failures."""
        [found] = self.http("GET", f"/messages/{position}")["subscriptions"]
        return found["state"], found.get("attempt"), [it["reason"] for it in found.get("failures", [])]

    def keep_statuses(self):
        self.http("PUT", "/subscriptions/default/options", {"keep_status_ms": HOUR_MS})
        return self

    def status(self, id):
        return self.http("GET", f"/ids/{id}")

    def stats(self):
        return self.http("GET", "/subscriptions/default")["stats"]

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
        self.http("POST", "/subscriptions/default/seek", {"to": "earliest"})
