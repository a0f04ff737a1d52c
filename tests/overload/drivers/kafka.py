"""Kafka's protocol. A consumer is a share session of the group `default`, and a reader is a waiting Fetch."""

import itertools
import struct
import uuid
from collections.abc import Awaitable, Callable
from enum import Enum

from .base import Driver
from .kafka_wire import (
    NO_TAGS,
    Reader,
    array,
    batch,
    blob,
    compact_array,
    compact_string,
    first_record,
    string,
)
from .link import Parts, first_half, size

MOST = 2**31 - 1
WAIT_MS = 30_000
# The longest that the gateway allows, so that a member stays without heartbeats.
SESSION_MS = 1_800_000
# A hold pipelines enough requests for a backlog of 32 MB. Their responses have up to 8 MiB and about 1 MB.
FETCHES, SHARE_FETCHES = 5, 32
ACCEPT = 1


class Api(Enum):
    """The key, the version, and whether that version is flexible."""

    Produce = 0, 3, False
    Fetch = 1, 4, False
    Metadata = 3, 12, True
    JoinGroup = 11, 3, False
    SyncGroup = 14, 2, False
    SaslHandshake = 17, 1, False
    SaslAuthenticate = 36, 1, False
    ShareFetch = 78, 1, True
    ShareAcknowledge = 79, 1, True


def frame(api: Api, *body: bytes | memoryview) -> Parts:
    key, version, is_flexible = api.value
    # Responses come in order, so the correlation id only has to tell the kinds apart.
    head = struct.pack(">hhi", key, version, key) + string("overload") + NO_TAGS * is_flexible
    return [b"".join([struct.pack(">i", len(head) + size(body)), head, body[0]]), *body[1:]]


def produce(queue: str, records: Parts) -> Parts:
    start = (
        struct.pack(">hhii", -1, -1, WAIT_MS, 1) + string(queue) + struct.pack(">iii", 1, 0, size(records))
    )
    return frame(Api.Produce, start, *records)


class Kafka(Driver):
    # The node serves one waiting request of a connection at a time.
    name, streams = "kafka", 1
    # The limit of a batch includes the fields of its record.
    largest = Driver.largest - 13

    async def connect(self) -> None:
        self.member, self.epochs = uuid.uuid4().hex, itertools.count()
        await self.link.connect(self.node.kafka)
        (await self.call(Api.SaslHandshake, string("PLAIN"))).check("SaslHandshake")
        login = f"\0{self.namespace}:guest\0guest".encode()
        (await self.call(Api.SaslAuthenticate, *blob(login))).check("SaslAuthenticate")

    async def response(self, api: Api) -> Reader:
        key, _, is_flexible = api.value
        reader = Reader(await self.link.read(int.from_bytes(await self.link.read(4), "big")))
        assert reader.unpack("i") == (key,), f"not a response to {api.name}"
        if is_flexible:
            reader.tags()
        return reader

    async def call(self, api: Api, *body: bytes | memoryview) -> Reader:
        await self.link.send(*frame(api, *body))
        return await self.response(api)

    async def send_confirmed(self, *parts: bytes | memoryview) -> None:
        await self.link.send(*parts)
        reader = await self.response(Api.Produce)
        _topics, _name, _partition = reader.take(4), reader.string(), reader.take(8)
        reader.check("Produce")

    async def publish(self, queue: str, body: bytes) -> None:
        await self.publish_batch(queue, batch(body))

    async def publish_batch(self, queue: str, records: Parts) -> None:
        await self.send_confirmed(*produce(queue, records))

    async def publish_half(self, queue: str, body: bytes) -> None:
        await self.send_confirmed(*first_half(produce(queue, batch(body))))

    async def topic_id(self, queue: str) -> bytes:
        topics = compact_array(bytes(16) + compact_string(queue))
        reader = await self.call(Api.Metadata, topics + struct.pack("??", False, False) + NO_TAGS)
        reader.take(4)
        for _ in range(reader.varint() - 1):
            _id, _host, _port, _rack = reader.take(4), reader.compact(), reader.take(4), reader.compact()
            reader.tags()
        _cluster, _controller, _topics = reader.compact(), reader.take(4), reader.varint()
        reader.check("Metadata")
        reader.compact()
        return reader.take(16)

    def session(self) -> bytes:
        return compact_string("default") + compact_string(self.member) + struct.pack(">i", next(self.epochs))

    async def ask_for_share(self, topic: bytes, count: int) -> None:
        limits = struct.pack(">5i", WAIT_MS, 1, MOST, count, count)
        topics, forgotten = compact_array(topic + compact_array(bytes(4) + compact_array())), compact_array()
        await self.link.send(*frame(Api.ShareFetch, self.session() + limits + topics + forgotten + NO_TAGS))

    async def share(self) -> bytes:
        """The records of the next response."""
        reader = await self.response(Api.ShareFetch)
        reader.take(4)
        reader.check("ShareFetch", has_message=True)
        _lease, _topics, _id, _partitions = reader.take(4), reader.varint(), reader.take(16), reader.varint()
        reader.take(4)
        reader.check("ShareFetch", has_message=True)
        reader.check("ShareFetch's acknowledgements", has_message=True)
        _leader = reader.take(8)
        reader.tags()
        return reader.compact()

    async def take(self, queue: str) -> bytes:
        topic, records = await self.topic_id(queue), b""
        while not records:
            await self.ask_for_share(topic, 1)
            records = await self.share()
        offset, body = first_record(records)
        accepted = compact_array(struct.pack(">qq", offset, offset) + bytes([2, ACCEPT]))
        topics = compact_array(topic + compact_array(bytes(4) + accepted))
        reader = await self.call(Api.ShareAcknowledge, self.session() + topics + NO_TAGS)
        reader.take(4)
        reader.check("ShareAcknowledge", has_message=True)
        _topics, _id, _partitions, _index = reader.varint(), reader.take(16), reader.varint(), reader.take(4)
        reader.check("ShareAcknowledge", has_message=True)
        return body

    async def poll(
        self, ask: Callable[[], Awaitable[None]], answer: Callable[[], Awaitable[object]], ahead: int
    ) -> None:
        async def repeat() -> None:
            while True:
                await answer()
                await ask()

        for _ in range(ahead):
            await ask()
        self.hold(repeat())

    async def consume(self, queue: str) -> None:
        topic = await self.topic_id(queue)
        await self.poll(lambda: self.ask_for_share(topic, MOST), self.share, SHARE_FETCHES)

    async def follow(self, queue: str, partitions: int = 1) -> None:
        """Always asks for offset 0. Further `partitions` repeat the first, which a request may do."""
        wanted = array(string(queue) + array(*[struct.pack(">iqi", 0, 0, MOST)] * partitions))
        request = frame(Api.Fetch, struct.pack(">iiiib", -1, WAIT_MS, 1, MOST, 0) + wanted)

        async def answer() -> None:
            reader = await self.response(Api.Fetch)
            _topics, _name, _partition = reader.take(8), reader.string(), reader.take(8)
            reader.check("Fetch")

        await self.poll(lambda: self.link.send(*request), answer, FETCHES)

    async def join(self, group: str, metadata: bytes) -> bytes:
        """Becomes the only member of a new group. Returns what `assign` needs."""
        start = string(group) + struct.pack(">ii", SESSION_MS, SESSION_MS) + string("") + string("overload")
        reader = await self.call(Api.JoinGroup, start + array(string("any")), *blob(metadata))
        reader.take(4)
        reader.check("JoinGroup")
        generation, _protocol, leader = reader.take(4), reader.string(), string(reader.string())
        return string(group) + generation + leader + array(leader)

    async def assign(self, joined: bytes, assignment: bytes) -> None:
        reader = await self.call(Api.SyncGroup, joined, *blob(assignment))
        reader.take(4)
        reader.check("SyncGroup")
