"""The gRPC protocol, with messages generated from the .proto files."""

import os
import struct
import uuid
from collections.abc import Mapping, Sequence

from google.protobuf.message import Message as Protobuf

from quorate.v1 import consumer_pb2 as consumer
from quorate.v1 import producer_pb2 as producer
from quorate.v1.message_pb2 import Header, Message
from quorate.v1.queues_pb2 import ReadRequest
from quorate.v1.subscriptions_pb2 import Start
from quorate.v1.transactions_pb2 import AwaitKvRequest, PublishTo, TransactRequest

from .base import Driver, Refused
from .link import Parts, first_half, size
from .streams import Session, Stream


def framed(*parts: bytes | memoryview) -> Parts:
    return [struct.pack(">BI", 0, size(parts)), *parts]


def field(number: int, *parts: bytes | memoryview) -> Parts:
    """Encodes a length-delimited field. The generated code would copy the body."""
    head, length = [number << 3 | 2], size(parts)
    while length > 127:
        head.append(length & 127 | 128)
        length >>= 7
    return [bytes([*head, length]), *parts]


def first_batch(queue: str, body: bytes) -> Parts:
    start = producer.PublishBatch(queue=queue, first_seq=1).SerializeToString()
    message = field(producer.PublishBatch.MESSAGES_FIELD_NUMBER, *field(Message.BODY_FIELD_NUMBER, body))
    return framed(*field(producer.PublishRequest.BATCH_FIELD_NUMBER, start, *message))


async def answer(stream: Stream) -> bytes:
    return await stream.read(int.from_bytes((await stream.read(5))[1:], "big"))


async def drain(stream: Stream) -> None:
    while True:
        await answer(stream)


class Grpc(Driver):
    name, streams = "grpc", 1024

    async def connect(self) -> None:
        self.session = Session(self.link)
        await self.session.connect(self.node.client)

    async def start(self, method: str, request: Protobuf, *, last: bool = False) -> Stream:
        headers = {"content-type": "application/grpc", "te": "trailers"}
        stream = self.session.open("POST", f"/quorate.v1.{method}", headers)
        await stream.send(framed(request.SerializeToString()), last=last)
        return stream

    async def call(self, method: str, request: Protobuf) -> bytes:
        return await answer(await self.start(method, request, last=True))

    async def open_producer(self) -> Stream:
        new = producer.OpenProducer(namespace=self.namespace, session=uuid.uuid4().hex, holder=os.urandom(16))
        stream = await self.start("Producer/Publish", producer.PublishRequest(open=new))
        await answer(stream)
        return stream

    async def attach(self, queue: str, credit: int) -> Stream:
        attach = consumer.Attach(namespace=self.namespace, queue=queue, session=os.urandom(16), credit=credit)
        stream = await self.start("Consumer/Receive", consumer.ReceiveRequest(attach=attach))
        await answer(stream)
        return stream

    async def publish(self, queue: str, body: bytes) -> None:
        stream = await self.open_producer()
        await stream.send(first_batch(queue, body))
        response = producer.PublishResponse.FromString(await answer(stream))
        if not response.HasField("receipt"):
            raise Refused(response.refused.refusal.message)

    async def publish_half(self, queue: str, body: bytes) -> None:
        stream = await self.open_producer()
        await stream.send(first_half(first_batch(queue, body)))
        await answer(stream)

    async def take(self, queue: str) -> bytes:
        stream = await self.attach(queue, 1)

        async def expect(kind: str) -> consumer.ReceiveResponse:
            while not (response := consumer.ReceiveResponse.FromString(await answer(stream))).HasField(kind):
                pass
            return response

        async def tell(request: consumer.ReceiveRequest) -> None:
            await stream.send(framed(request.SerializeToString()))

        delivery = (await expect("deliveries")).deliveries.deliveries[0]
        ack = consumer.SettleRange(
            first_position=delivery.position,
            first_token=delivery.token,
            count=1,
            outcome=consumer.OUTCOME_ACK,
        )
        await tell(consumer.ReceiveRequest(settle=consumer.Settle(id=1, ranges=[ack])))
        if refused := (await expect("settled")).settled.refused:
            raise Refused(refused[0].refusal.message)
        await tell(consumer.ReceiveRequest(detach=consumer.Detach()))
        await expect("detached")
        return delivery.message.body

    async def consume(self, queue: str) -> None:
        self.hold(drain(await self.attach(queue, 65_536)))

    async def follow(self, queue: str) -> None:
        request = ReadRequest(namespace=self.namespace, queue=queue, start=Start(position=1), follow=True)
        self.hold(drain(await self.start("Queues/Read", request, last=True)))

    async def watch(self, key: str) -> None:
        async def poll() -> None:
            while True:
                await self.call("Kv/Await", AwaitKvRequest(namespace=self.namespace, key=key, wait_ms=60_000))

        self.hold(poll())

    async def route(
        self, exchange: str, headers: Mapping[str, str], body: bytes, count: int, keys: Sequence[str] = ()
    ) -> None:
        pairs = [
            ("quorate-exchange", exchange),
            *headers.items(),
            *(("quorate-routing-key", it) for it in keys),
        ]
        message = Message(body=body, headers=[Header(name=name, value=text.encode()) for name, text in pairs])
        batch = PublishTo(queue="$exchanges", messages=[message] * count)
        await self.call("Transactions/Transact", TransactRequest(namespace=self.namespace, publish=[batch]))
