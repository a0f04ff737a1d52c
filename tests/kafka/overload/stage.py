"""What a generated request refers to, and the interface of the three protocols."""

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any
from uuid import UUID

from harness.broker import Brokers
from protocol.tenants import Tenant, join_classic, send_share_fetch
from protocol.wire import Code, Transaction, batch, settled

from .shapes import Builder, Encoding, Field, Names, Path, Shape

PARTITIONS = 4
RECORDS = batch(*[bytes(100)] * 100)


class Stage(Tenant):
    """A namespace for one request. Its contents are created when the request first names them."""

    def __init__(self, cluster: Brokers, shape: Shape) -> None:
        super().__init__(cluster)
        self.shape = shape

    def named(self, start: str, longest: int) -> str:
        return start.ljust(longest if self.shape is Shape.LONG else 0, "x")

    @cached_property
    def topics(self) -> dict[str, UUID]:
        names = [self.named(it, 240) for it in ("tuvw" if self.shape is Shape.DISTINCT else "t")]
        created = {it: self.create(it, PARTITIONS) for it in names}
        self.write(names[0], RECORDS, PARTITIONS)
        return created

    @property
    def topic(self) -> str:
        return next(iter(self.topics))

    @cached_property
    def group(self) -> str:
        """It has an offset with the largest metadata, and no members."""
        name, one = self.named("g", 1024), {"committed_offset": 1, "committed_metadata": "m" * 4096}
        fields = {"group_id": name, "topics": [{"name": self.topic, "partitions": [one]}]}
        code = settled(lambda: self.link.call("OffsetCommit", 7, **fields).topics[0].partitions[0].error_code)
        assert code == Code.NONE
        return name

    @cached_property
    def member(self) -> Any:
        return join_classic(self.link, self.group)

    @cached_property
    def consumer_group(self) -> str:
        fields = {"group_id": self.group, "member_id": "member", "rebalance_timeout_ms": 60_000}
        fields |= {"subscribed_topic_names": list(self.topics), "topic_partitions": []}
        answer = self.link.call("ConsumerGroupHeartbeat", 1, **fields)
        assert answer.error_code == Code.NONE
        self.member_epoch = answer.member_epoch
        return self.group

    @cached_property
    def share_group(self) -> str:
        """Its session holds the offsets from 100 on."""
        name = self.named("s", 1024)
        self.share(name, self.topic)
        self.write(self.topic, RECORDS)
        send_share_fetch(self.link, name, self.topics[self.topic], PARTITIONS)
        assert self.link.receive().error_code == Code.NONE
        return name

    @cached_property
    def transaction(self) -> Any:
        own = Transaction(self.connect(), self.named("x", 1024), self.topic)
        own.begin()
        assert own.produce(b"open")[0] == Code.NONE
        own.commit_offset(self.group, 2)
        return own.who

    @cached_property
    def queue(self) -> str:
        name = self.named("q", 240)
        self.http("PUT", f"queues/{name}", {"routes": ["subject"], "lease_ms": 600_000})
        return name

    @cached_property
    def workflow(self) -> str:
        """It has the run `r`."""
        name = self.named("w", 240)
        self.http("PUT", f"workflows/{name}/runs/r", {})
        return name

    def receive(self) -> list[Any]:
        self.write(self.queue, RECORDS)
        return list(
            self.http("POST", f"queues/{self.queue}/receive", {"count": 100, "wait_ms": 30_000})["messages"]
        )

    @cached_property
    def leases(self) -> list[str]:
        return [it["lease"] for it in self.receive()]

    @cached_property
    def parked(self) -> Names:
        jobs = self.receive()
        self.http(
            "POST", f"queues/{self.queue}/settle", [{"lease": it["lease"], "outcome": "park"} for it in jobs]
        )
        return numbers([it["position"] for it in jobs])

    @cached_property
    def ids(self) -> Names:
        ids = [self.named(str(it), 128) for it in range(100)]
        messages = [
            {"queue": self.queue, "message": {"id": it, "body": "body", "delay_ms": 600_000}} for it in ids
        ]
        self.http("POST", "transact", {"publish": messages})
        return Names(ids)

    @cached_property
    def key(self) -> str:
        self.http("PUT", "kv/k", "v" * 60_000)
        return "k"

    @cached_property
    def subject(self) -> str:
        """Its schema has the id 1."""
        name, file = self.named("s", 240), self.node.log.with_name(f"{self.name}.json")
        file.write_text("{}")
        done = self.run("schema", "register", name, str(file))
        assert done.returncode == 0, done.stderr
        return name

    @cached_property
    def user_name(self) -> str:
        name = self.user(("peek", "queue", "q"), ("publish", "queue", "q")).name
        new = {"name": name, "mechanism": 1, "iterations": 4096, "salt": b"s", "salted_password": bytes(32)}
        self.link.call("AlterUserScramCredentials", 0, upsertions=[new])
        return name


def numbers(existing: Sequence[int]) -> Names:
    """The missing ones all have encodings of one length."""
    return Names(existing, lambda nth: 100_000 + nth)


class Request(Encoding):
    root: Field
    bytes_max: int
    # Counts within the request's limits on items, at which it does more than refuse.
    counts: Sequence[int] = ()
    # By `request.parent.field`, `request.field`, `parent.field` or `field`. A function takes the stage.
    values: Mapping[str, Any]
    # By the name of an array: further values, without which its items would be refused.
    needs: Mapping[str, Mapping[str, Any]] = {}

    def build(self, stage: Stage, target: Path, count: int) -> bytes:
        values = {**self.values, **self.needs.get(target[-1].name, {})}

        def value_of(path: Path) -> Any:
            ends = (".".join(it.name for it in path[-2:]), path[-1].name)
            keys = (*(f"{self.root.name}.{it}" for it in ends), *ends)
            value = next((values[it] for it in keys if it in values), path[-1].default)
            return value(stage) if callable(value) else value

        return Builder(self, value_of, target, stage.shape, count).build()

    @abstractmethod
    def send(self, stage: Stage, body: bytes) -> str:
        """Waits for the answer, and returns its errors. Only for `Shape.ONE` must it look at each item."""
