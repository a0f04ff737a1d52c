"""Malformed and oversized requests are refused within bounded memory, and other clients go on."""

import gzip
import re
import socket
import struct
from contextlib import suppress
from pathlib import Path

import cramjam
import pytest
from kafka.record.util import calc_crc32c, encode_varint

from harness.broker import running

from .clients import create
from .wire import Code, Link, batch, frame, leader_link, records

MIB = 1 << 20
HUGE = struct.pack(">i", 2**31 - 1)
HUGE_VARINT = b"\xff\xff\xff\xff\x07"


@pytest.fixture(scope="module")
def node():
    with running(1) as cluster:
        yield cluster.nodes[0], cluster


def peak(node):
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s+(\d+) kB", status)[1]) << 10


@pytest.fixture
def target(node):
    """An address and an empty topic. Afterwards, checks the node's memory and a client that was connected."""
    node, cluster = node
    topic = create(cluster.bootstrap, config={"max.message.bytes": str(30 * MIB)})
    with leader_link(cluster, topic) as bystander:
        before = peak(node)
        yield node.address, topic
        assert peak(node) - before < 200 * MIB
        assert bystander.produce(topic, batch(b"still served")) == (Code.NONE, 0)
        assert records(bystander.fetch(topic)) == [(0, b"still served")]


def framed(key, version, body, flexible=False):
    data = struct.pack(">hhih", key, version, 1, -1) + bytes(flexible) + body
    return struct.pack(">i", len(data)) + data


def assert_closes(address, data):
    with Link(address) as link:
        # Less than the 30 s after which the gateway gives up on the rest of a request.
        link.socket.settimeout(20)
        with suppress(ConnectionError):
            link.socket.sendall(data)
            assert link.socket.recv(1) == b""


def crafted(payload, count=1, codec=0):
    """A batch with a valid checksum around any payload."""
    checked = struct.pack(">hiqqqhii", codec, count - 1, 1, 1, -1, -1, -1, count) + payload
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, calc_crc32c(checked)) + checked


def varints(*numbers):
    out = bytearray()
    for number in numbers:
        encode_varint(number, out.append)
    return bytes(out)


MALFORMED = {
    "topics of Metadata": framed(3, 1, HUGE),
    "compact topics of Metadata": framed(3, 9, HUGE_VARINT, flexible=True),
    "tagged fields": framed(3, 9, b"\x01\0\0\0" + HUGE_VARINT, flexible=True),
    "topics of Produce": framed(0, 3, struct.pack(">hhi", -1, 1, 1000) + HUGE),
    "records of Produce": framed(0, 3, struct.pack(">hhiih1sii", -1, 1, 1000, 1, 1, b"t", 1, 0) + HUGE),
    "partitions of Fetch": framed(1, 4, struct.pack(">iiiibih1s", -1, 0, 0, 0, 0, 1, 1, b"t") + HUGE),
    "topics of CreateTopics": framed(19, 2, HUGE),
    "protocols of JoinGroup": framed(11, 0, struct.pack(">h1sihh", 1, b"g", 10_000, 0, 0) + HUGE),
    "token of SaslAuthenticate": framed(36, 0, HUGE),
    "negative count": framed(3, 1, struct.pack(">i", -2)),
    "unknown request": framed(9999, 0, b""),
    "unknown version": framed(3, 999, b""),
    "empty frame": bytes(4),
    "negative length": struct.pack(">ih", -5, 3),
    "frame of 2 GiB": HUGE + bytes(8),
    "Produce of 33 MiB": struct.pack(">ihh", 33 * MIB, 0, 8),
    "Metadata of 2 MiB": struct.pack(">ihh", 2 * MIB, 3, 1),
    "HTTP": b"GET / HTTP/1.1\r\n\r\n",
}


@pytest.mark.parametrize("name", MALFORMED)
def test_a_malformed_request_closes_its_connection(target, name):
    assert_closes(target[0], MALFORMED[name])


def test_a_huge_count_at_any_place_of_a_request(target):
    """Covers the oldest and the newest version of every advertised request."""
    address, tried = target[0], 0
    with Link(address) as link:
        advertised = link.call("ApiVersions", 0).api_keys
    for api in advertised:
        for version in {api.min_version, api.max_version}:
            # Zeros and ones are the empty strings and arrays of the two encodings.
            for filler, count in ((b"\0", HUGE), (b"\1", HUGE_VARINT)):
                for at in range(12):
                    with Link(address) as link, suppress(ConnectionError):
                        link.socket.sendall(
                            framed(api.api_key, version, filler * at + count, filler == b"\1")
                        )
                        # Some of these are valid requests, with or without a response.
                        link.socket.shutdown(socket.SHUT_WR)
                        while link.socket.recv(MIB):
                            pass
                    tried += 1
    assert tried > 1000


def test_a_newer_client_learns_the_versions(target):
    with Link(target[0]) as link:
        link.socket.sendall(framed(18, 999, b"", flexible=True))
        assert struct.unpack_from(">ih", link.read_frame()) == (1, Code.UNSUPPORTED_VERSION)
        assert link.call("ApiVersions", 0).error_code == Code.NONE


def test_malformed_batches_are_refused_whole(target):
    def record(body):
        return varints(len(body)) + body

    (address, topic), good = target, record(varints(0, 0, 0, -1, -1, 0))
    cases = {
        "truncated": (batch(b"value")[:-3], Code.INVALID_RECORD),
        "fewer records": (crafted(good, 2), Code.INVALID_RECORD),
        "more records": (crafted(good * 2), Code.INVALID_RECORD),
        "huge count": (crafted(good, 2**31 - 1), Code.MESSAGE_TOO_LARGE),
        "huge record": (crafted(varints(2**31 - 1)), Code.INVALID_RECORD),
        "huge key": (crafted(record(varints(0, 0, 0, 2**31 - 1))), Code.INVALID_RECORD),
        "huge header count": (crafted(record(varints(0, 0, 0, -1, -1, 2**31 - 1))), Code.INVALID_RECORD),
        "control batch": (crafted(good, codec=0x20), Code.INVALID_RECORD),
        "no transactional id": (crafted(good, codec=0x10), Code.TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
        "unknown codec": (crafted(good, codec=7), Code.UNSUPPORTED_COMPRESSION_TYPE),
    } | {
        f"garbage in codec {it}": (crafted(b"\x05garbage" * 4, codec=it), Code.INVALID_RECORD)
        for it in (1, 2, 3, 4)
    }
    with Link(address) as link:
        for name, (data, code) in cases.items():
            assert link.produce(topic, data) == (code, -1), name
        assert link.produce(create(address), crafted(good)) == (Code.NONE, 0)


def test_a_connection_does_not_keep_overlong_topic_names(target):
    """The names add up to 500 MB, and an idempotent producer may retry each batch."""
    data = [{"records": batch(b"value", by=(1, 0), sequence=0)}]
    with Link(target[0]) as link:
        for first in range(0, 16_000, 32):
            topics = [{"name": f"{it:032000}", "partition_data": data} for it in range(first, first + 32)]
            answer = link.call("Produce", 8, acks=1, timeout_ms=5000, topic_data=topics)
            codes = {it.partition_responses[0].error_code for it in answer.responses}
            assert codes == {Code.UNKNOWN_TOPIC_OR_PARTITION}


def zstd_zeros(size):
    """One frame of run-length blocks, which asks for a window of 128 MiB."""
    block = (128 << 10 << 3 | 2).to_bytes(3, "little") + b"\0"
    return b"\x28\xb5\x2f\xfd\0\x88" + block * (size >> 17) + b"\1\0\0"


# Far more than a batch may hold. Snappy announces its size.
BOMBS = {
    "gzip": (1, lambda: gzip.compress(bytes(4 * MIB)) * 256),
    "snappy": (2, lambda: HUGE_VARINT + b"\0\0" + b"\xfe\1\0" * 1000),
    "lz4": (3, lambda: bytes(cramjam.lz4.compress(bytes(256 * MIB), level=0))),
    "zstd": (4, lambda: zstd_zeros(8192 * MIB)),
}


@pytest.mark.parametrize("name", BOMBS)
def test_a_highly_compressed_batch_is_refused(target, name):
    (address, topic), (codec, compressed) = target, BOMBS[name]
    data = crafted(compressed(), codec=codec)
    with Link(address) as link:
        assert link.produce(topic, data) == (Code.MESSAGE_TOO_LARGE, -1)


def test_many_highly_compressed_batches_at_once(target):
    address, topic = target
    many = [{"name": topic, "partition_data": [{"records": crafted(zstd_zeros(1024 * MIB), codec=4)}] * 20}]
    links = [Link(address) for _ in range(16)]
    for link in links:
        link.send("Produce", 8, acks=1, timeout_ms=5000, topic_data=many)
    for link in links:
        with link:
            codes = {it.error_code for it in link.receive().responses[0].partition_responses}
            assert codes == {Code.MESSAGE_TOO_LARGE}


def test_unfinished_requests_do_not_hold_up_others(target):
    address, _ = target
    topic, links = create(address), [Link(address) for _ in range(40)]
    for link in links:
        link.socket.sendall(struct.pack(">ihh", 30 * MIB, 0, 8))
    with Link(address) as other:
        other.socket.settimeout(20)
        other.socket.sendall(frame("ApiVersions", 0))
        assert other.read_frame()
        assert other.produce(topic, batch(b"small")) == (Code.NONE, 0)
        for link in links:
            link.socket.close()
        # Their share of the budget is free again.
        assert other.produce(topic, batch(bytes(100_000))) == (Code.NONE, 1)
