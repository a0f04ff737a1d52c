"""MQTT 5. A queue's name is its topic, after any prefix `SHARED`."""

from amqp.harness import mqtt_packets as packets
from amqp.harness.mqtt_packets import Fields, Message, binary, packet

from .base import Driver, Refused
from .link import Parts, first_half, forever

# MQTT can consume only a queue with this prefix, as a member of the group `g`.
SHARED = "mqtt.share.g."


def topic(queue: str) -> str:
    return queue.removeprefix(SHARED)


def message(queue: str, body: bytes) -> Parts:
    return [packets.publish_head(5, Message(topic(queue), body, 1, id=1)), memoryview(body)]


class Mqtt(Driver):
    name, streams, largest = "mqtt", 40, 16 * 2**20 - 100

    async def connect(self) -> None:
        await self.link.connect(f"127.0.0.1:{self.node.mqtt_port}")
        await self.link.send(packets.encode_connect("", login=(f"{self.namespace}:",)))
        await self.check(packets.CONNACK, 1)

    async def expect(self, kind: int) -> tuple[int, bytes]:
        """Returns the flags and the rest of the next such packet."""
        while True:
            head = await self.link.read(2)
            while head[-1] >= 128:
                head += await self.link.read(1)
            rest = await self.link.read(Fields(head[1:]).variable())
            if head[0] >> 4 == packets.DISCONNECT:
                raise Refused(repr(rest))
            if head[0] >> 4 == kind:
                return head[0] & 15, rest

    async def check(self, kind: int, code_at: int) -> None:
        _, rest = await self.expect(kind)
        if rest[code_at:][:1] >= b"\x80":
            raise Refused(repr(rest))

    async def publish(self, queue: str, body: bytes) -> None:
        await self.link.send(*message(queue, body))
        await self.check(packets.PUBACK, 2)

    async def publish_half(self, queue: str, body: bytes) -> None:
        await self.link.send(*first_half(message(queue, body)))
        await self.expect(packets.PUBACK)

    async def subscribe(self, queue: str) -> None:
        await self.link.send(
            packet(packets.SUBSCRIBE, b"\0\1\0" + binary(f"$share/g/{topic(queue)}") + b"\1")
        )
        await self.check(packets.SUBACK, -1)

    async def take(self, queue: str) -> bytes:
        await self.subscribe(queue)
        flags, rest = await self.expect(packets.PUBLISH)
        found = Fields(rest).message(5, flags)
        await self.link.send(packet(packets.PUBACK, found.id.to_bytes(2, "big")))
        # Leaving the group returns any further messages to the queue.
        await self.link.send(packet(packets.UNSUBSCRIBE, b"\0\2\0" + binary(f"$share/g/{topic(queue)}")))
        await self.expect(packets.UNSUBACK)
        return found.payload

    async def consume(self, queue: str) -> None:
        await self.subscribe(queue)
        self.hold(forever())
