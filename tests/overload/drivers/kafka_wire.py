"""Kafka's encodings. The codecs of client libraries copy bodies, and kafka-python's has no share groups."""

import gzip
import struct
from typing import Any

from crc32c import crc32c

from .base import Refused
from .link import Parts, size

# Ends each structure of a flexible version.
NO_TAGS = b"\0"
GZIP = 1


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def blob(data: bytes) -> Parts:
    return [struct.pack(">i", len(data)), data]


def array(*items: bytes) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def compact_string(text: str) -> bytes:
    return varint(len(text) + 1) + text.encode()


def compact_array(*structures: bytes) -> bytes:
    return varint(len(structures) + 1) + b"".join(it + NO_TAGS for it in structures)


def batch(body: bytes, *, compressed: bool = False) -> Parts:
    """One record without a key, from a producer that is not idempotent."""
    # Attributes, time, offset and a null key. A record's numbers are zigzag encoded.
    fields = [b"\0\0\0\1" + varint(2 * len(body)), body, b"\0"]
    records = [varint(2 * size(fields)), *fields]
    if compressed:
        records = [gzip.compress(b"".join(records))]
    checked = [struct.pack(">hiqqqhii", GZIP if compressed else 0, 0, -1, -1, -1, -1, -1, 1), *records]
    checksum = 0
    for part in checked:
        checksum = crc32c(part, checksum)
    return [struct.pack(">qiibI", 0, 9 + size(checked), -1, 2, checksum) + checked[0], *records]


class Reader:
    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, count: int) -> bytes:
        self.at += count
        assert self.at <= len(self.data), "the response is truncated"
        return self.data[self.at - count : self.at]

    def unpack(self, layout: str) -> tuple[Any, ...]:
        return struct.unpack(f">{layout}", self.take(struct.calcsize(f">{layout}")))

    def varint(self) -> int:
        [byte] = self.take(1)
        return byte if byte < 128 else byte & 127 | self.varint() << 7

    def string(self) -> str:
        return self.take(max(self.unpack("h")[0], 0)).decode()

    def compact(self) -> bytes:
        return self.take(max(self.varint() - 1, 0))

    def tags(self) -> None:
        for _ in range(self.varint()):
            self.varint()
            self.take(self.varint())

    def check(self, request: str, *, has_message: bool = False) -> None:
        """Reads an error code."""
        [code], message = self.unpack("h"), self.compact().decode() if has_message else ""
        if code:
            raise Refused(f"{request}: error {code} {message}".strip())


def first_record(records: bytes) -> tuple[int, bytes]:
    """The offset and the value. The gateway does not compress."""
    reader = Reader(records)
    [base] = reader.unpack("q53x")
    _length, _attributes, _time, delta = reader.varint(), reader.take(1), reader.varint(), reader.varint()
    reader.take(reader.varint() // 2)  # the key; null is 1
    return base + delta // 2, reader.take(reader.varint() // 2)
