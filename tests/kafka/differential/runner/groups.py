"""One group with the classic protocol, and its offsets."""

import select
from typing import Any, NamedTuple

from protocol.wire import Link

from ..steps import Table
from .base import first, poll, result
from .topics import Topics

MEMBER_ID_REQUIRED = 79


class Member(NamedTuple):
    link: Link
    version: int
    fields: Table


class Groups(Topics):
    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.members: dict[str, Member] = {}
        self.generation, self.joins = 1, 0
        self.is_anchored = False

    def anchor(self) -> None:
        """Kafka drops an empty group without offsets whenever any program deletes a topic."""
        if not self.is_anchored:
            self.is_anchored = True
            self.create(4, "k", 1, {})
            self.commit(7, "", "k", 0, 0)

    def member(self, name: str) -> Table:
        known = self.members.get(name)
        return {"group_id": self.group_id, "member_id": known.fields["member_id"] if known else name}

    def subscription(self) -> bytes:
        """Subscribes to topic `a`. The user data is new each time, so that each join rebalances."""
        self.joins += 1
        topic = f"{self.prefix}a".encode()
        return bytes([0, 0, 0, 0, 0, 1, 0, len(topic), *topic, 0, 0, 0, 1, self.joins])

    def join(self, version: int, member: str, assignor: str = "range", timeout_ms: int = 300_000) -> Table:
        """A whole rebalance: the other members follow, and the leader assigns each its own name."""
        self.anchor()
        link, others = self.connect(), {name: it for name, it in self.members.items() if name != member}
        fields = self.member(member if member in self.members else "") | {
            "session_timeout_ms": timeout_ms,
            "rebalance_timeout_ms": 300_000,
            "protocol_type": "consumer",
            "protocols": [{"name": assignor, "metadata": self.subscription()}],
        }
        if version >= 4 and member not in self.members:
            if (found := self.ask("JoinGroup", version, **fields)).error_code != MEMBER_ID_REQUIRED:
                return result(found.error_code)
            fields["member_id"] = found.member_id
        link.send("JoinGroup", version, **fields)

        def is_answered() -> bool:
            return bool(select.select([link.socket], [], [], 0)[0])

        def is_waiting() -> bool:
            group = self.group(5)
            return bool(group["state"] == "PreparingRebalance" and group["size"] > len(others))

        if others:
            poll("the rebalance", lambda: is_answered() or is_waiting())
        if is_answered():
            others = {}
        for it in others.values():
            it.link.send("JoinGroup", it.version, **it.fields)
        if (found := link.receive()).error_code:
            return result(found.error_code)
        self.members[member] = Member(link, version, fields | {"member_id": found.member_id})
        self.generation = found.generation_id
        return self.sync({member: found} | {name: it.link.receive() for name, it in others.items()})

    def sync(self, joined: Table) -> Table:
        plan = [{"member_id": it.member_id, "assignment": name.encode()} for name, it in joined.items()]
        for name, it in joined.items():
            link, version, _ = self.members[name]
            fields = self.member(name) | {"assignments": plan if it.leader == it.member_id else []}
            link.send("SyncGroup", min(version, 4), generation_id=it.generation_id, **fields)
        synced = {name: self.members[name].link.receive() for name in joined}
        return result(
            0,
            assignors={name: (it.error_code, it.protocol_name) for name, it in joined.items()},
            subscriptions=sorted(sorted(one.metadata[-1] for one in it.members) for it in joined.values()),
            assignments={name: (it.error_code, bytes(it.assignment)) for name, it in synced.items()},
        )

    def heartbeat(self, version: int, member: str, stale: bool = False) -> Table:
        found = self.ask("Heartbeat", version, generation_id=self.generation - stale, **self.member(member))
        return result(found.error_code)

    def leave(self, version: int, member: str) -> Table:
        who = self.member(member)
        found = self.ask("LeaveGroup", version, members=[{"member_id": who["member_id"]}], **who)
        self.members.pop(member, None)
        return result(found.error_code or (version >= 3 and first(found, "members").error_code))

    def commit(
        self,
        version: int,
        member: str,
        topic: str,
        partition: int,
        offset: int,
        note: int = 0,
        stale: bool = False,
    ) -> Table:
        if not member:
            self.anchor()
        topics = self.one(topic, partition, committed_offset=offset, committed_metadata="n" * note)
        generation = self.generation - stale if member else -1
        fields = self.member(member) | {"generation_id_or_member_epoch": generation, "topics": topics}
        return result(self.ask("OffsetCommit", version, "topics partitions", **fields).error_code)

    def committed(self, version: int, topic: str | None, stable: bool = False) -> Table:
        topics = [{"name": self.prefix + topic, "partition_indexes": [0, 1]}] if topic else None
        group: Any = {"group_id": self.group_id, "topics": topics}
        path, fields = ("groups", {"groups": [group]}) if version >= 8 else ("", group)
        found = self.ask(
            "OffsetFetch", max(version, 1 if topic else 2), path, require_stable=stable, **fields
        )
        offsets = sorted(
            (one.name[-1], it.partition_index, it.error_code, it.committed_offset, it.metadata)
            for one in found.topics
            for it in one.partitions
        )
        return result(found.error_code, **{"offsets" if topic else "all offsets": offsets})

    def forget(self, version: int, topic: str, partition: int) -> Table:
        found = self.ask("OffsetDelete", version, group_id=self.group_id, topics=self.one(topic, partition))
        return result(found.error_code or first(found, "topics partitions").error_code)

    def group(self, version: int) -> Table:
        found = self.ask("DescribeGroups", version, "groups", groups=[self.group_id])
        return result(
            found.error_code,
            state=found.group_state,
            type=found.protocol_type,
            assignor=found.protocol_data,
            size=len(found.members),
            clients=sorted((it.client_id, it.client_host) for it in found.members),
            assignments=sorted(bytes(it.member_assignment) for it in found.members),
        )

    def delete_group(self, version: int) -> Table:
        code = self.ask("DeleteGroups", version, "results", groups_names=[self.group_id]).error_code
        self.is_anchored &= bool(code)
        return result(code)

    def disband(self) -> None:
        for member in list(self.members):
            self.leave(1, member)
        self.delete_group(1)
