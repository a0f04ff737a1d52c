"""Deliberate differences, keyed by their words in docs/from-kafka.md. None may lose or invent a record."""

from collections.abc import Callable
from pathlib import Path

from .steps import Difference

GUIDE = Path(__file__).parents[3] / "docs/from-kafka.md"
# The action, Kafka's code and Quorate's.
TWO_FAULTS = [
    ("alter", "INVALID_CONFIG", "UNKNOWN_TOPIC_OR_PARTITION"),
    ("replace", "INVALID_CONFIG", "UNKNOWN_TOPIC_OR_PARTITION"),
    ("commit", "ILLEGAL_GENERATION", "UNKNOWN_MEMBER_ID"),
    ("commit", "UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_MEMBER_ID"),
    ("forget", "UNKNOWN_TOPIC_OR_PARTITION", "GROUP_SUBSCRIBED_TO_TOPIC"),
    ("produce", "UNKNOWN_TOPIC_OR_PARTITION", "INVALID_REQUIRED_ACKS"),
    ("produce", "INVALID_PRODUCER_EPOCH", "INVALID_TXN_STATE"),
    ("produce", "INVALID_TIMESTAMP", "INVALID_RECORD"),
    ("add", "UNKNOWN_TOPIC_OR_PARTITION", "INVALID_PRODUCER_EPOCH"),
]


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
    "Kafka's default is 0": lambda it: (
        (it.field, it.found) == ("default of min.compaction.lag.ms", "3600000")
    ),
    "not all checked": lambda it: (
        (it.expected, it.found) == ("INVALID_CONFIG", "NONE")
        and it.step.fields.get("settings", {}).get("min.cleanable.dirty.ratio") in (2, "half")
    ),
    "A higher minimum is accepted": lambda it: (
        (it.expected, it.found) == ("INVALID_CONFIG", "NONE")
        and {"min.compaction.lag.ms", "max.compaction.lag.ms"} <= it.step.fields.get("settings", {}).keys()
    ),
    "`DescribeConfigs` 0 marks defaults": lambda it: (
        (it.step.action, it.step.version) == ("settings", 0) and None in (it.expected, it.found)
    ),
    "also to a topic that was created again": lambda it: (
        errors(it, "produce", "NONE", "NOT_ENOUGH_REPLICAS") and it.step.fields.get("twist") == "gap"
    ),
    "may get the other error code": lambda it: any(errors(it, *codes) for codes in TWO_FAULTS),
    "Every confirmed record is fsynced": lambda it: (
        (it.field, it.found) == ("default of flush.messages", "1")
    ),
}


def excuse(difference: Difference) -> str | None:
    return next((words for words, applies in DELIBERATE.items() if applies(difference)), None)


def undocumented() -> list[str]:
    guide = " ".join(GUIDE.read_text().split())
    return [words for words in DELIBERATE if words not in guide]
