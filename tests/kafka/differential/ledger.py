"""What a partition has confirmed, and what Kafka's settings allow it to delete.

Brokers clean when they like, so each is checked against these rules and not against the other.
"""

from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf

from .records import Record
from .steps import Table

DAY_MS = 86_400_000
MARKER_BYTES = 78
DEFAULTS = {
    "retention.ms": 7 * DAY_MS,
    "retention.bytes": -1,
    "segment.ms": 7 * DAY_MS,
    "segment.bytes": 1 << 30,
    "min.compaction.lag.ms": 0,
    "max.compaction.lag.ms": -1,
    "delete.retention.ms": DAY_MS,
}


@dataclass
class Batch:
    records: dict[int, Record]
    size: int
    sent_ms: int
    state: str  # open, committed or aborted

    @property
    def time(self) -> int:
        return max(it.time for it in self.records.values())


@dataclass
class Ledger:
    batches: list[Batch] = field(default_factory=list)
    offsets: list[int] = field(default_factory=list)
    gone: set[int] = field(default_factory=set)
    markers: int = 0  # at most

    def position(self, offset: int) -> int:
        """The offset that it would be if markers took none."""
        return bisect_left(self.offsets, offset) if self.markers and offset >= 0 else offset

    def offset(self, position: int) -> int:
        if not self.markers or position < 0:
            return position
        if position < len(self.offsets):
            return self.offsets[position]
        end = max(self.offsets, default=-1) + 1
        return end if position == len(self.offsets) else end + self.markers + 1

    def stable(self) -> dict[int, tuple[int, Record]]:
        """What `read_committed` shows if nothing is deleted: each offset's batch number and record."""
        found = {}
        for nth, batch in enumerate(self.batches):
            if batch.state == "open":
                break
            if batch.state == "committed":
                found.update({offset: (nth, it) for offset, it in batch.records.items()})
        return found

    def bytes_from(self, nth: int) -> int:
        """As compressed by the producer, without the batches that an earlier read found gone."""
        left = (it for it in self.batches[nth:] if not self.gone.issuperset(it.records))
        return sum(it.size for it in left) + MARKER_BYTES * self.markers


class Rules:
    def __init__(self, ledger: Ledger, settings: Table, now_ms: int) -> None:
        self.ledger, self.stable, self.now_ms = ledger, ledger.stable(), now_ms
        self.policy = settings.get("cleanup.policy", "delete")
        numbers = {name: int(settings.get(name, default)) for name, default in DEFAULTS.items()}
        self.limit = {name: inf if it < 0 else it for name, it in numbers.items()}

    def is_past(self, time_ms: int, *names: str) -> bool:
        return any(self.now_ms - time_ms >= self.limit[it] for it in names)

    def may_expire(self, nth: int) -> bool:
        is_old = self.is_past(self.ledger.batches[nth].time, "retention.ms")
        is_beyond = self.ledger.bytes_from(nth + 1) >= self.limit["retention.bytes"]
        return "delete" in self.policy and (is_old or is_beyond)

    def may_be_cleaned(self, nth: int) -> bool:
        """Whether the batch is old enough, and can have left the active segment."""
        batches, markers = self.ledger.batches, self.ledger.markers
        is_followed = nth + 1 < len(batches) or markers > 0
        is_full = sum(it.size for it in batches) + MARKER_BYTES * markers > self.limit["segment.bytes"]
        is_due = self.is_past(batches[0 if is_followed else nth].time, "segment.ms", "max.compaction.lag.ms")
        return (is_due or (is_followed and is_full)) and self.is_past(
            batches[nth].time, "min.compaction.lag.ms"
        )

    def later(self, offset: int) -> list[int]:
        key = self.stable[offset][1].key
        return [at for at, (_, it) in self.stable.items() if at > offset and it.key == key]

    def may_be_compacted(self, offset: int) -> bool:
        nth, record = self.stable[offset]
        causes = [self.stable[it][0] for it in self.later(offset)]
        if record.value is None and self.is_past(record.time, "delete.retention.ms"):
            causes.append(nth)
        return "compact" in self.policy and any(map(self.may_be_cleaned, causes))

    def loss(self, offset: int) -> str:
        """Names the likely cause, so that the report has an example of each."""
        nth, record = self.stable[offset]
        if "compact" in self.policy and (self.later(offset) or record.value is None):
            return "compacted too early"
        if self.is_past(self.ledger.batches[nth].sent_ms, "retention.ms"):
            return "deleted although its timestamp is within retention.ms"
        if self.ledger.bytes_from(nth) >= self.limit["retention.bytes"]:
            return "deleted from the batch that crosses retention.bytes"
        return f"deleted within the retention of policy {self.policy}"

    def faults(self, found: dict[int, Record]) -> Iterator[tuple[str, int]]:
        """Checks a complete read. Yields each fault with its offset."""
        gone = self.ledger.gone
        for offset, record in found.items():
            if offset not in self.stable or self.stable[offset][1] != record:
                yield "a record that nobody committed", offset
            elif offset in gone:
                yield "a deleted record is back", offset
            elif gone.intersection(self.later(offset)):
                yield "a record has outlived its replacement", offset
        for offset in sorted(self.stable.keys() - found.keys() - gone):
            if not self.may_expire(self.stable[offset][0]) and not self.may_be_compacted(offset):
                yield self.loss(offset), offset
