"""Deliberate differences, keyed by their words in docs/from-kafka.md. None may lose or invent a record."""

from collections.abc import Callable
from pathlib import Path

from .steps import Difference

GUIDE = Path(__file__).parents[3] / "docs/from-kafka.md"


def errors(it: Difference, action: str, kafka: str, quorate: str) -> bool:
    return (it.step.action, it.field, it.expected, it.found) == (action, "error", kafka, quorate)


def refuses(it: Difference, name: str, value: object) -> bool:
    return (it.found, it.step.fields.get("settings", {}).get(name)) == ("INVALID_CONFIG", value)


DELIBERATE: dict[str, Callable[[Difference], bool]] = {
    # `Ledger.position` takes this one out before results are compared.
    "the end of a transaction takes up no offset": lambda _: False,
    "A gap in the sequence numbers gives `NOT_ENOUGH_REPLICAS`": lambda it: errors(
        it, "produce", "OUT_OF_ORDER_SEQUENCE_NUMBER", "NOT_ENOUGH_REPLICAS"
    ),
    # Kafka cannot give zstd to an old consumer.
    "From the leader, uncompressed": lambda it: errors(it, "fetch", "UNSUPPORTED_COMPRESSION_TYPE", "NONE"),
    "Refused if it exceeds a majority": lambda it: refuses(it, "min.insync.replicas", 2),
    "`true` is refused": lambda it: refuses(it, "unclean.leader.election.enable", "true"),
    "Every confirmed record is fsynced": lambda it: (
        (it.field, it.found) == ("default of flush.messages", "1")
    ),
}


def excuse(difference: Difference) -> str | None:
    return next((words for words, applies in DELIBERATE.items() if applies(difference)), None)


def undocumented() -> list[str]:
    guide = " ".join(GUIDE.read_text().split())
    return [words for words in DELIBERATE if words not in guide]
