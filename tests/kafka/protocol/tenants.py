"""One node with users, on which each test gets a namespace of its own."""

import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from uuid import UUID

from conformance.harness.common import b64, with_query
from kafka.record.default_records import DefaultRecordBatchBuilder

from harness.broker import Brokers, output, running, unique

from .secured import PASSWORD, User
from .wire import Code, Link, batches, settled


@contextmanager
def with_users(*flags: str) -> Iterator[Brokers]:
    with running(1, "--threads", "2", *flags) as cluster:
        add_root(cluster)
        yield cluster


def add_root(cluster: Brokers) -> None:
    grants = [{"namespace": "*", "pattern": "*", "permissions": ["admin"]}]
    cluster.http("PUT", "users/root", {"password": PASSWORD, "grants": grants})
    cluster.headers = {"Authorization": "Basic " + b64(f"root:{PASSWORD}")}
    cluster.headers = bearing(with_token(cluster, "root"))


def with_token(cluster: Brokers, name: str) -> User:
    return User(name, cluster.http("POST", f"users/{name}/tokens", {"name": "first"})["token"])


def bearing(user: User) -> dict[str, str]:
    return {"Authorization": f"Bearer {user.token}"}


def keyed(pairs: Sequence[tuple[bytes, bytes | None]], headers: Sequence[tuple[str, bytes]] = ()) -> bytes:
    builder = DefaultRecordBatchBuilder(2, 0, False, -1, -1, -1, 1 << 30)
    for nth, (key, value) in enumerate(pairs):
        builder.append(nth, int(time.time() * 1000), key, value, list(headers))
    return bytes(builder.build())


def creation(link: Link, name: str, partitions: int = 1, config: dict[str, Any] | None = None) -> Any:
    configs = [{"name": key, "value": str(value)} for key, value in (config or {}).items()]
    topic = {"name": name, "num_partitions": partitions, "replication_factor": -1, "configs": configs}
    return link.call("CreateTopics", 7, topics=[topic], timeout_ms=30_000).topics[0]


def join_share(link: Link, group: str, topic: str, member: str = "member", epoch: int = 0) -> Any:
    """Returns the error code. Epoch -1 leaves."""
    fields = {"group_id": group, "member_id": member, "member_epoch": epoch}
    return link.call("ShareGroupHeartbeat", 1, subscribed_topic_names=[topic], **fields).error_code


def send_share_fetch(
    link: Link, group: str, topic: UUID, partitions: int = 1, member: str = "member"
) -> None:
    """Opens a session with the Java client's limits."""
    topics = [{"topic_id": topic, "partitions": [{"partition_index": it} for it in range(partitions)]}]
    limits = {"max_wait_ms": 20_000, "min_bytes": 1, "max_bytes": 50 << 20, "max_records": 500}
    link.send("ShareFetch", 1, group_id=group, member_id=member, topics=topics, **limits)


def join_classic(link: Link, group: str) -> Any:
    fields = {"protocol_type": "other", "protocols": [{"name": "range", "metadata": b""}]}
    answer = link.call(
        "JoinGroup", 1, group_id=group, session_timeout_ms=600_000, rebalance_timeout_ms=60_000, **fields
    )
    assert answer.error_code == Code.NONE
    return answer


class Tenant(ExitStack):
    """A new namespace. Its connections close with it."""

    def __init__(self, cluster: Brokers) -> None:
        super().__init__()
        self.cluster, self.node, self.name = cluster, cluster.nodes[0], unique("n")
        self.root = User("root", cluster.headers["Authorization"].split()[1])
        cluster.http("PUT", f"namespaces/{self.name}", {})
        self.link = self.connect()

    def set_quotas(self, **quotas: int) -> None:
        flags = [f"--max-{name.replace('_', '-')}={value}" for name, value in quotas.items()]
        output(self.run("namespace", "update", self.name, *flags))

    def stored_bytes(self) -> int:
        listed = self.cluster.http("GET", "namespaces")["namespaces"]
        return next(int(it["bytes"]) for it in listed if it["name"] == self.name)

    def cpu_seconds(self) -> float:
        """Of the whole node."""
        fields = Path(f"/proc/{self.node.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def user(self, *grants: tuple[str, str, str]) -> User:
        """Each grant is a permission, a kind of resource and a pattern."""
        name = unique("u")
        listed = [
            {"namespace": self.name, "permissions": [permission], "resource": resource, "pattern": pattern}
            for permission, resource, pattern in grants
        ]
        self.cluster.http("PUT", f"users/{name}", {"grants": listed})
        return with_token(self.cluster, name)

    def connect(self, user: User | None = None) -> Link:
        link: Link = self.enter_context(Link(self.node.address))
        name, token = user or self.root
        assert link.login(f"{self.name}:{name}", token).error_code == Code.NONE
        return link

    def http(self, method: str, path: str, body: object = None, user: User | None = None) -> Any:
        headers = bearing(user or self.root) | ({"Idempotency-Key": unique()} if "transact" in path else {})
        return self.cluster.http(method, with_query(path, namespace=self.name), body, headers)

    def run(self, *arguments: str, user: User | None = None) -> subprocess.CompletedProcess[str]:
        file = self.node.log.with_name(unique())
        file.touch(0o600)
        file.write_text((user or self.root).token)
        return self.node.run(*arguments, "--namespace", self.name, "--token-file", file)

    def create(self, name: str, partitions: int = 1, config: dict[str, Any] | None = None) -> UUID:
        answer = creation(self.link, name, partitions, config)
        assert answer.error_code == Code.NONE, answer.error_message
        return UUID(str(answer.topic_id))

    def share(self, group: str, topic: str) -> None:
        assert settled(lambda: join_share(self.link, group, topic)) == Code.NONE

    def write(self, topic: str, data: bytes, partitions: int = 1) -> None:
        """Appends a batch to each partition."""
        topics = [
            {"name": topic, "partition_data": [{"index": it, "records": data} for it in range(partitions)]}
        ]
        [answer] = self.link.call("Produce", 8, acks=-1, timeout_ms=30_000, topic_data=topics).responses
        assert {it.error_code for it in answer.partition_responses} == {Code.NONE}

    def offsets(self, topic: str) -> list[int]:
        """Of the records that are left in partition 0."""
        found: list[int] = []
        start = self.link.offset_at(topic, -2).offset
        while some := batches(self.link.fetch(topic, start)):
            found += [it.offset for one in some if not one.is_control_batch for it in one]
            start = some[-1].last_offset + 1
        return found
