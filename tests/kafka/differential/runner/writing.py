"""Producers and transactions. A producer whose name starts with `tx` is transactional."""

from collections import Counter
from dataclasses import dataclass, field
from random import Random
from typing import Any

from ..ledger import Batch
from ..records import Record, encode
from ..steps import Table
from .base import TIMEOUT_MS, TRANSIENT, Base, first, now_ms, poll, result

HEADERS: list[tuple[str, bytes | None]] = [("a", b"1"), ("a", b""), ("é", None), ("", b"\xff")]


@dataclass
class Producer:
    id: int = -1
    epoch: int = -1
    previous: "Producer | None" = None
    sequences: Counter[tuple[Any, int]] = field(default_factory=Counter)
    last: dict[tuple[Any, int], bytes] = field(default_factory=dict)
    open: list[Batch] = field(default_factory=list)


class Writing(Base):
    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.producers: dict[str, Producer] = {}
        self.dice = Random(0)

    def name(self, by: str) -> str | None:
        return self.prefix + by if by.startswith("tx") else None

    def producer(self, by: str, stale: bool = False) -> Producer:
        if by and by not in self.producers:
            self.init(1, by)
        current = self.producers.get(by, Producer())
        return current.previous if stale and current.previous else current

    def who(self, by: str, stale: bool) -> Table:
        it = self.producer(by, stale)
        return {"transactional_id": self.name(by), "producer_id": it.id, "producer_epoch": it.epoch}

    def init(self, version: int, by: str, timeout_ms: int = 600_000) -> Table:
        fields = {"transactional_id": self.name(by), "transaction_timeout_ms": timeout_ms}
        found = self.ask("InitProducerId", version, **fields)
        if not found.error_code:
            if previous := self.producers.get(by):
                self.finish(by, "aborted")
            self.producers[by] = Producer(found.producer_id, found.producer_epoch, previous)
        return result(found.error_code)

    def record(self, letter: str, time_ms: int, size: int, repeat: int, headers: int) -> Record:
        """The letter is the key. A capital is a tombstone, `-` is no key, and `_` is an empty one."""
        key = {"-": None, "_": b""}.get(letter, letter.lower().encode())
        value = None if letter.isupper() else self.dice.randbytes(size) * repeat
        return Record(time_ms, key, value, HEADERS[:headers])

    def produce(
        self,
        version: int,
        topic: str,
        partition: int,
        keys: str,
        size: int = 4,
        repeat: int = 1,
        codec: str = "none",
        headers: int = 0,
        minutes: list[int] | None = None,
        by: str = "",
        twist: str = "",
    ) -> Table:
        version = max(version, 3 if by or headers else 0, 7 if codec == "zstd" else 0)
        # Kafka verifies transactions in bulk, and gives the new error code of version 11 to others too.
        version = min(version, 10) if self.name(by) else version
        producer, sent_ms = self.producer(by, twist == "stale"), now_ms()
        times = [self.started_ms + 60_000 * it for it in minutes] if minutes else [sent_ms] * len(keys)
        records = [self.record(*it, size, repeat, headers) for it in zip(keys, times, strict=True)]
        place = self.ids.get(topic), partition
        sequence = producer.sequences[place] + (twist == "gap") if by else -1
        data = encode(records, version, codec, (producer.id, producer.epoch, sequence), bool(self.name(by)))
        is_repeated = twist == "again" and place in producer.last
        if is_repeated:
            data, version = producer.last[place], max(version, 7)
        elif twist == "corrupt":
            data = data[:-1] + bytes([data[-1] ^ 1])
        topics = [{"name": self.prefix + topic, "partition_data": [{"index": partition, "records": data}]}]
        acks = {"acks=1": 1, "acks=2": 2}.get(twist, -1)
        fields = {"transactional_id": self.name(by), "acks": acks, "timeout_ms": TIMEOUT_MS}
        found = self.ask("Produce", version, "responses partition_responses", topic_data=topics, **fields)
        ledger = self.ledgers[topic, partition]
        if not found.error_code and not is_repeated:
            state = "open" if self.name(by) else "committed"
            batch = Batch(dict(enumerate(records, found.base_offset)), len(data), sent_ms, state)
            ledger.batches.append(batch)
            ledger.offsets += batch.records
            producer.sequences[place], producer.last[place] = sequence + len(records), data
            producer.open.append(batch)
        # For a duplicate, Kafka fills in the batch's own timestamp.
        appended = None if is_repeated else self.relative(found.log_append_time_ms)
        return result(found.error_code, offset=ledger.position(found.base_offset), appended=appended)

    def trim(self, version: int, topic: str, partition: int, to: int) -> Table:
        ledger = self.ledgers[topic, partition]
        topics = self.one(topic, partition, offset=ledger.offset(to))
        found = self.ask("DeleteRecords", version, "topics partitions", topics=topics, timeout_ms=TIMEOUT_MS)
        return result(found.error_code, start=ledger.position(found.low_watermark))

    def add(self, version: int, by: str, topic: str, partition: int, stale: bool = False) -> Table:
        fields = self.who(by, stale) | {"topics": [{"name": self.prefix + topic, "partitions": [partition]}]}
        fields = {f"v3_and_below_{name}": value for name, value in fields.items()}
        path = "results_by_topic_v3_and_below results_by_partition"
        code = poll(
            "AddPartitionsToTxn",
            lambda: first(self.link.call("AddPartitionsToTxn", version, **fields), path).partition_error_code,
            lambda it: it not in TRANSIENT,
        )
        self.ledgers[topic, partition].markers += not code
        return result(code)

    def send_offset(
        self, version: int, by: str, topic: str, partition: int, offset: int, stale: bool = False
    ) -> Table:
        who = self.who(by, stale) | {"group_id": self.group_id}
        if code := self.ask("AddOffsetsToTxn", version, **who).error_code:
            return result(code)
        topics = self.one(topic, partition, committed_offset=offset, committed_metadata="")
        found = self.ask("TxnOffsetCommit", version, "topics partitions", topics=topics, **who)
        return result(found.error_code)

    def end(self, version: int, by: str, commits: bool, stale: bool = False) -> Table:
        code = self.ask("EndTxn", version, committed=commits, **self.who(by, stale)).error_code
        if not code:
            self.finish(by, "committed" if commits else "aborted")
        return result(code)

    def finish(self, by: str, state: str) -> None:
        if self.name(by):
            poll("the markers", lambda: not self.transaction(0, by).get("state", "").startswith("Prepare"))
            self.producers[by].last.clear()  # No client repeats a batch after its transaction.
            while self.producers[by].open:
                self.producers[by].open.pop().state = state

    def abort_all(self) -> None:
        for by in filter(self.name, self.producers):
            self.end(1, by, commits=False)

    def transaction(self, version: int, by: str) -> Table:
        found = self.ask(
            "DescribeTransactions", version, "transaction_states", transactional_ids=[self.name(by)]
        )
        own = (it for it in found.topics if it.topic.startswith(self.prefix))
        topics = {it.topic.removeprefix(self.prefix): sorted(it.partitions) for it in own}
        return result(
            found.error_code,
            state=found.transaction_state,
            timeout=found.transaction_timeout_ms,
            topics=topics,
        )
