"""AMQP 0-9-1, with pika's codec. Its connections would copy each body and read every delivery."""

import struct
from collections.abc import Mapping
from typing import Any

from amqp.harness.wire import FRAME_MAX, PROTOCOL, method
from pika import frame
from pika.spec import Basic, BasicProperties, Channel, Confirm, Connection, Tx

from .base import Driver, Refused
from .link import Parts, first_half, forever


def message(channel: int, exchange: str, key: str, body: bytes, headers: Any = None) -> Parts:
    start = method(Basic.Publish(exchange=exchange, routing_key=key), channel)
    header = frame.Header(channel, len(body), BasicProperties(headers=headers))
    parts: list[bytes | memoryview] = [start + header.marshal()]
    step = FRAME_MAX - 8
    for offset in range(0, len(body), step):
        piece = memoryview(body)[offset : offset + step]
        parts += [struct.pack(">BHI", 3, channel, len(piece)), piece, b"\xce"]
    return parts


class Amqp(Driver):
    name, streams = "amqp", 900

    async def connect(self) -> None:
        self.channels = 0
        await self.link.connect(f"127.0.0.1:{self.node.port}")
        await self.link.send(PROTOCOL)
        await self.expect(Connection.Start)
        await self.call(0, Connection.StartOk({}, "PLAIN", "\0guest\0guest"), Connection.Tune)
        # Without heartbeats, a silent client stays connected.
        await self.link.send(method(Connection.TuneOk(2047, FRAME_MAX, 0), 0))
        await self.call(0, Connection.Open(self.namespace), Connection.OpenOk)

    async def expect(self, kind: Any) -> Any:
        while True:
            head = await self.link.read(7)
            data = head + await self.link.read(int.from_bytes(head[3:], "big") + 1)
            found: Any = frame.decode_frame(data)[1]
            found = getattr(found, "method", found)
            if isinstance(found, kind):
                return found
            if isinstance(found, Connection.Close | Channel.Close | Basic.Nack | Basic.Cancel):
                raise Refused(str(found))

    async def call(self, channel: int, request: Any, reply: Any) -> None:
        await self.link.send(method(request, channel))
        await self.expect(reply)

    async def channel(self) -> int:
        self.channels += 1
        await self.call(self.channels, Channel.Open(), Channel.OpenOk)
        return self.channels

    async def send_confirmed(self, count: int, exchange: str, key: str, body: bytes, headers: Any) -> None:
        channel = await self.channel()
        await self.call(channel, Confirm.Select(), Confirm.SelectOk)
        await self.link.send(*[*message(channel, exchange, key, body, headers)] * count)
        waiting = set(range(1, count + 1))
        while waiting:
            ack = await self.expect(Basic.Ack)
            waiting -= set(range(1 if ack.multiple else ack.delivery_tag, ack.delivery_tag + 1))

    async def publish(self, queue: str, body: bytes) -> None:
        await self.send_confirmed(1, "", queue, body, None)

    async def publish_half(self, queue: str, body: bytes) -> None:
        await self.link.send(*first_half(message(await self.channel(), "", queue, body)))
        await self.expect(Connection.Close)

    async def take(self, queue: str) -> bytes:
        channel = await self.channel()
        await self.call(channel, Basic.Qos(prefetch_count=1), Basic.QosOk)
        await self.call(channel, Basic.Consume(queue=queue), Basic.ConsumeOk)
        tag = (await self.expect(Basic.Deliver)).delivery_tag
        length, body = (await self.expect(frame.Header)).body_size, b""
        while len(body) < length:
            body += (await self.expect(frame.Body)).fragment
        await self.link.send(method(Basic.Ack(tag), channel))
        # An acknowledgement has no reply, but a close follows it.
        await self.call(channel, Channel.Close(200, "", 0, 0), Channel.CloseOk)
        return body

    async def consume(self, queue: str) -> None:
        await self.call(await self.channel(), Basic.Consume(queue=queue), Basic.ConsumeOk)
        self.hold(forever())

    async def begin(self, queue: str, body: bytes, count: int) -> None:
        channel = await self.channel()
        await self.call(channel, Tx.Select(), Tx.SelectOk)
        await self.link.send(*[*message(channel, "", queue, body)] * count)
        # The reply shows that the node has read and accepted the messages.
        await self.call(channel, Basic.Qos(), Basic.QosOk)

    async def route(self, exchange: str, headers: Mapping[str, str], body: bytes, count: int) -> None:
        await self.send_confirmed(count, exchange, "", body, dict(headers))
