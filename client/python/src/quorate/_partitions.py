"""Finds the partition of a key."""

from . import _native
from ._wire import PARTITIONS_MAX, blob, integer


def partition_of(key: str | bytes, partitions: int) -> int:
    """Returns the partition of a key in a queue with so many partitions, as Kafka's Java client does."""
    blob("key", key, data := bytearray())
    return _native.partition_of(bytes(data), integer("partitions", partitions, most=PARTITIONS_MAX))
