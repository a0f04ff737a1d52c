"""The result of a publish. Errors refer to it, so it cannot depend on the codecs."""

import msgspec


# There is one for each message, and a frozen dataclass is several times slower to create.
class Receipt(msgspec.Struct, frozen=True, gc=False):
    """A message is on the disks of a majority. A `duplicate` had been stored before.

    The position is 0 if the message was relayed from another partition.
    """

    queue: str
    position: int
    duplicate: bool
    partition: int | None = None
    """Set by a publish to a partitioned queue, but not by a transaction."""
