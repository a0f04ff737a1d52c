"""The result of a publish. Errors refer to it, so it cannot depend on the codecs."""

import msgspec


# There is one for each message, and a frozen dataclass is several times slower to create.
class Receipt(msgspec.Struct, frozen=True, gc=False):
    """A message is on the disks of a majority. A `duplicate` had been stored before."""

    queue: str
    position: int
    duplicate: bool
