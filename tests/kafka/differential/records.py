"""Writes and reads record batches, and the message sets of Produce 0 to 2 and Fetch 0 to 3."""

import struct
import zlib
from collections.abc import Iterator
from typing import Any, NamedTuple

from aiokafka import codec as codecs  # type: ignore[import-untyped]
from aiokafka.record import default_records  # type: ignore[import-untyped]

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
TRANSACTIONAL, CONTROL = 0x10, 0x20


class Record(NamedTuple):
    time: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


class Fetched(NamedTuple):
    records: list[Any]
    end: int
    attributes: int = 0
    producer: int = -1


class Message(NamedTuple):
    """With the field names of aiokafka's records."""

    offset: int
    timestamp: int | None
    timestamp_type: int
    key: bytes | None
    value: bytes | None
    headers: tuple[()] = ()


def write_message(offset: int, magic: int, codec: int, record: Record) -> bytes:
    body = bytes([magic, codec]) + struct.pack(">q", record.time) * magic
    for part in (record.key, record.value):
        body += struct.pack(">i", -1 if part is None else len(part)) + (part or b"")
    return struct.pack(">qiI", offset, 4 + len(body), zlib.crc32(body)) + body


def write_messages(records: list[Record], magic: int, codec: str) -> bytes:
    data = b"".join(write_message(nth, magic, 0, it) for nth, it in enumerate(records))
    if codec == "none":
        return data
    wrapper = Record(max(it.time for it in records), None, getattr(codecs, f"{codec}_encode")(data), [])
    return write_message(len(records) - 1, magic, CODECS.index(codec), wrapper)


def read_messages(data: bytes) -> list[Message]:
    offset, _, crc, magic, attributes = struct.unpack_from(">qiIbb", data)
    assert crc == zlib.crc32(data[16:]), "a wrong checksum"
    time, at, parts = struct.unpack_from(">q", data, 18)[0] if magic else None, 18 + 8 * magic, []
    for _ in range(2):
        [size] = struct.unpack_from(">i", data, at)
        parts.append(None if size < 0 else data[at + 4 : at + 4 + size])
        at += 4 + max(size, 0)
    outer = Message(offset, time, attributes >> 3 & 1, parts[0], parts[1])
    codec, packed = CODECS[attributes & 7], outer.value or b""
    if codec == "none":
        return [outer]
    if (codec, magic) == ("lz4", 0):
        packed = packed[:6] + b"\x82" + packed[7:]  # Kafka writes a wrong frame checksum in this format.
    inner = [it for one in decode(bytes(getattr(codecs, f"{codec}_decode")(packed))) for it in one.records]
    times = {"timestamp": time, "timestamp_type": 1} if outer.timestamp_type else {}
    return [it._replace(offset=it.offset + offset - inner[-1].offset, **times) for it in inner]


def encode(
    records: list[Record], version: int, codec: str, by: tuple[int, int, int], transactional: bool
) -> bytes:
    """`version` is that of Produce. `by` is the producer's id, epoch and sequence number."""
    if version < 3:
        return write_messages(records, version // 2, codec)
    builder = default_records.DefaultRecordBatchBuilder(2, CODECS.index(codec), transactional, *by, 1 << 30)
    for nth, record in enumerate(records):
        builder.append(nth, *record)
    return bytes(builder.build())


def decode(data: bytes) -> Iterator[Fetched]:
    """Leaves out a batch that the size limit has cut."""
    while len(data) > 16:
        base, length, _, magic = struct.unpack_from(">qiib", data)
        if 12 + length > len(data):
            return
        one, data = data[: 12 + length], data[12 + length :]
        if magic == 2:
            batch = default_records.DefaultRecordBatch(one)
            assert batch.validate_crc(), "a wrong checksum"
            attributes, delta, _, _, producer = struct.unpack_from(">hiqqq", one, 21)
            yield Fetched(list(batch), base + delta + 1, attributes, producer)
        else:
            yield Fetched(read_messages(one), base + 1)


def visible(batches: list[Fetched], aborted: list[Any]) -> Iterator[Any]:
    """Drops markers and aborted records in the way of the Java consumer."""
    pending, hidden = sorted((it.first_offset, it.producer_id) for it in aborted), set()
    for batch in batches:
        while pending and pending[0][0] < batch.end:
            hidden.add(pending.pop(0)[1])
        if batch.attributes & CONTROL:
            if any(it.key == bytes(4) for it in batch.records):
                hidden.discard(batch.producer)
        elif not (batch.attributes & TRANSACTIONAL and batch.producer in hidden):
            yield from batch.records
