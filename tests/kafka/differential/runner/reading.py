"""Reads records as a consumer does. Where a broker ends a batch or a response is its own choice."""

from typing import Any, NamedTuple

from protocol.wire import Code

from ..ledger import Rules
from ..records import CONTROL, Record, decode, visible
from ..steps import Table
from .base import Base, now_ms, poll, result

SPECIAL = {"latest": -1, "earliest": -2, "largest": -3}


class Read(NamedTuple):
    answer: Any  # the last one
    records: list[Any]
    faults: Table


class Reading(Base):
    def read(
        self, version: int, topic: str, partition: int, offset: int, committed: bool, limit: int
    ) -> Read:
        version = version if topic in self.ids else min(version, 12)
        named = {"topic": self.prefix + topic, "topic_id": self.ids.get(topic)}
        # Older versions have no isolation level, and do not exceed the limit for the first batch.
        committed, limit = (committed, limit) if version >= 4 else (False, 1 << 20)
        fields = {"max_wait_ms": 0, "min_bytes": 0, "isolation_level": int(committed)}
        records: list[Any] = []
        faults: Table = {}
        while True:
            one = {"partition": partition, "fetch_offset": offset, "partition_max_bytes": limit}
            topics = [named | {"partitions": [one]}]
            found = self.ask("Fetch", version, "responses partitions", topics=topics, **fields)
            batches = list(decode(bytes(found.records or b"")))
            aborted = found.aborted_transactions if committed else None
            records += (it for it in visible(batches, aborted or []) if it.offset >= offset)
            if not self.ledgers[topic, partition].markers and any(it.attributes & CONTROL for it in batches):
                faults["a marker without a transaction"] = offset
            before, offset = offset, max([offset, *(it.end for it in batches)])
            if found.error_code or offset >= (
                found.last_stable_offset if committed else found.high_watermark
            ):
                break
            if offset == before:
                # The old formats cannot pass a marker.
                faults |= {"a consumer does not reach the end": offset} if version >= 4 else {}
                break
        return Read(found, records, faults)

    def fetch(
        self,
        version: int,
        topic: str,
        partition: int,
        start: int,
        committed: bool = False,
        limit: int = 1 << 20,
    ) -> Table:
        ledger = self.ledgers[topic, partition]
        found, records, faults = self.read(version, topic, partition, ledger.offset(start), committed, limit)
        return result(
            found.error_code,
            start=ledger.position(found.log_start_offset),
            stable=ledger.position(found.last_stable_offset),
            end=ledger.position(found.high_watermark),
            records=[(ledger.position(it.offset), it.key, it.value, list(it.headers)) for it in records],
            times=[(self.relative(it.timestamp), it.timestamp_type) for it in records],
            faults=faults,
        )

    def offset(
        self, version: int, topic: str, partition: int, at: str | int, committed: bool = False
    ) -> Table:
        """`at` is a name, or minutes from the start."""
        time_ms = SPECIAL[at] if isinstance(at, str) else self.started_ms + 60_000 * at
        # Version 0 looks up a time by the dates of Kafka's files.
        version = max(version, {-1: 0, -2: 0, -3: 7}.get(time_ms, 1))
        found = self.list_offset(version, topic, partition, time_ms, committed)
        offsets = [found.offset] if version else found.old_style_offsets
        positions = [self.ledgers[topic, partition].position(it) for it in offsets]
        name = at if isinstance(at, str) else "by time"
        return result(found.error_code, **{name: (positions, self.relative(found.timestamp))})

    def audit(self, version: int, topic: str, limit: int) -> Table:
        """Reads all of partition 0, and checks it against the ledger."""

        def read() -> Read:
            return self.read(version, topic, 0, self.list_offset(7, topic, 0, -2).offset, True, limit)

        if topic not in self.given:
            return {}
        # Retention can overtake the read.
        last, records, faults = poll(
            "a read", read, lambda it: it.answer.error_code != Code.OFFSET_OUT_OF_RANGE
        )
        found = {it.offset: Record(it.timestamp, it.key, it.value, list(it.headers)) for it in records}
        assert [it.offset for it in records] == sorted(found), "offsets do not rise"
        ledger = self.ledgers[topic, 0]
        rules = Rules(ledger, self.given[topic], now_ms())
        for fault, offset in rules.faults(found):
            faults.setdefault(fault, []).append(offset)
        ledger.gone |= rules.stable.keys() - found.keys()
        return result(last.error_code, end=ledger.position(last.high_watermark), faults=faults)
