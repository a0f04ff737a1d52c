"""The gRPC requests that have repeated fields, from the descriptors of the public API."""

import pathlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from queue import SimpleQueue
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from .shapes import Field, Names, Shape, arrays, varint
from .stage import RECORDS, Request, Stage, numbers

DESCRIPTORS = pathlib.Path(__file__).parents[3] / "proto/generated/descriptors.bin"
LARGE_SERVICES, LARGE_BYTES_MAX = ("Producer", "Consumer", "Transactions"), 17_956_864
# The proxy settings of the environment must not apply.
OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
VALUES: dict[str, Any] = {
    "namespace": lambda it: it.name,
    "queue": lambda it: Names([it.queue]),
    "name": lambda it: Names([it.name]),
    "Queues.Update.name": lambda it: Names([it.queue]),
    "Subscriptions.Update.name": "default",
    "Users.Update.name": lambda it: Names([it.user_name]),
    "Cluster.SplitShard.namespaces": lambda it: Names([it.name]),
    "Cluster.SplitShard.nodes": lambda it: Names([it.node.name]),
    "messages": True,
    "messages.id": lambda it: Names([it.named("id", 128)]),
    "body": "body",
    "value": "value",
    "routes": Names(["route"]),
    "keys": lambda it: Names([it.key]),
    "put.key": lambda it: Names([it.key]),
    "transactions.put": True,
    "require.version": True,
    "version.key": Names(["absent"]),
    "range": True,
    "first_position": lambda it: numbers([int(lease.split(":")[1]) for lease in it.leases]),
    "first_token": lambda it: numbers([int(lease.split(":")[2]) for lease in it.leases]),
    # What a new consumer of a new queue gets.
    **dict.fromkeys(("ranges.first_position", "ranges.first_token"), numbers(range(1, 101))),
    "take_parked.position": lambda it: it.parked,
    "cancel.id": lambda it: it.ids,
    "joins.kind": 4,
    "joins.key": Names(["event/first"], "event/{:05x}".format),
    "joins.queue": None,
    "event": "1",
    "cron": "0 0 1 1 *",
    "exchange.kind": 3,
    "source": "amq.headers",
    "target": lambda it: Names([it.queue]),
    "pattern": Names(["q"]),
    **dict.fromkeys(("Schemas.Register.subject", "Schemas.Check.subject"), Names(["new"])),
    "schema.format": "JSON",
    "schema.text": "{}",
    **dict.fromkeys(
        ("Schemas.Register.references.subject", "Schemas.Check.references.subject"),
        lambda it: Names([it.subject]),
    ),
    "bodies": lambda it: Names([with_schema_id(0)] if it.subject else [], with_schema_id),
    **dict.fromkeys(("first_seq", "count", "outcome", "action", "permissions"), 1),
}
NEEDS: dict[str, dict[str, Any]] = {
    "entries": {
        "workflow": lambda it: Names([it.workflow]),
        "record.position": 1,
        "record.token": 1,
        "entries.kind": 32,
    },
    "addresses": {
        "publish": True,
        "publish.queue": lambda it: Names([it.workflow]),
        "addresses.nth": numbers([0]),
        "addresses.kind": 1,
        "addresses.run": Names(["r"]),
    },
    "failures": {"settle": True, "report": "an error", "failures": numbers([0])},
}


def with_schema_id(number: int) -> str:
    return f'\0\0\0\0\1"{number:06x}"'


def fields(message: Any) -> Iterator[Field]:
    for it in message.fields:
        kind = "string" if it.type in (it.TYPE_STRING, it.TYPE_BYTES) else "other"
        children = tuple(fields(it.message_type)) if it.message_type else ()
        yield Field(it.name, kind, it.is_repeated, children, number=it.number)


def delimited(field: Field, data: bytes) -> bytes:
    return varint(field.number << 3 | 2) + varint(len(data)) + data


class GrpcRequest(Request):
    values = VALUES
    needs = NEEDS
    counts = (60, 250, 1000, 5000)

    def __init__(self, method: Any) -> None:
        self.method, service = method, method.containing_service
        self.root = Field(
            f"{service.name}.{method.name}", "request", children=tuple(fields(method.input_type))
        )
        self.path = f"/{service.full_name}/{method.name}"
        self.bytes_max = LARGE_BYTES_MAX if service.name in LARGE_SERVICES else 1 << 20

    def __str__(self) -> str:
        return "gRPC"

    def scalar(self, field: Field, value: Any) -> bytes:
        return (
            delimited(field, value.encode())
            if field.kind == "string"
            else varint(field.number << 3) + varint(value)
        )

    def structure(self, field: Field, members: Sequence[bytes]) -> bytes:
        return b"".join(members) if field is self.root else delimited(field, b"".join(members))

    def array(self, field: Field, items: Sequence[bytes]) -> bytes:
        return b"".join(items)

    def opening(self, stage: Stage) -> list[bytes]:
        """What a stream needs before its batch."""
        common, identity = {"namespace": stage.name, "queue": stage.queue}, b"sixteen bytes..."
        first: Any = {
            "Producer.Publish": {"open": common | {"session": "session", "holder": identity}},
            "Consumer.Receive": {"attach": common | {"session": identity, "credit": 100}},
        }.get(self.root.name)
        kind = message_factory.GetMessageClass(self.method.input_type)
        return [kind(**first).SerializeToString()] if first else []

    @contextmanager
    def holding_run(self, stage: Stage, channel: grpc.Channel, metadata: Any) -> Iterator[None]:
        """A record needs the lease of its run."""
        outgoing: SimpleQueue[bytes | None] = SimpleQueue()
        if "workflow" in vars(stage):
            method = self.method.containing_service.file.pool.FindMethodByName("quorate.v1.Consumer.Receive")
            attach = {"namespace": stage.name, "queue": stage.workflow, "session": bytes(range(16))}
            kind = message_factory.GetMessageClass(method.input_type)
            outgoing.put(kind(attach=attach | {"credit": 1, "executes_runs": True}).SerializeToString())
            receive = channel.stream_stream("/quorate.v1.Consumer/Receive")
            answers = receive(iter(outgoing.get, None), metadata=metadata)
            for _ in ("attached", "delivered"):
                next(answers)
        try:
            yield
        finally:
            outgoing.put(None)

    def send(self, stage: Stage, body: bytes) -> str:
        outgoing: SimpleQueue[bytes | None] = SimpleQueue()
        metadata = [("authorization", f"Bearer {stage.root.token}")]
        with (
            grpc.insecure_channel(stage.node.client, OPTIONS) as channel,
            self.holding_run(stage, channel, metadata),
        ):
            answers = channel.stream_stream(self.path)(iter(outgoing.get, None), metadata=metadata)
            try:
                for message in (*self.opening(stage), body):
                    outgoing.put(message)
                    # An empty batch may have no answer but the end of the stream.
                    if message is body and (stage.shape is Shape.EMPTY or not self.method.client_streaming):
                        outgoing.put(None)
                    answer = next(answers, b"")
                    if message is not body and self.root.name == "Consumer.Receive":
                        stage.write(stage.queue, RECORDS)
                        next(answers)
            except grpc.RpcError as error:
                return f"{error.code().name} {error.details()[:300]}"
            finally:
                outgoing.put(None)
        if stage.shape is not Shape.ONE:
            return ""
        text = str(message_factory.GetMessageClass(self.method.output_type).FromString(answer))
        return " ".join(text.split()) if "refused {" in text else ""


def requests() -> Iterator[GrpcRequest]:
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(DESCRIPTORS.read_bytes()).file:
        services = pool.AddSerializedFile(file.SerializeToString()).services_by_name.values()
        if file.package == "quorate.v1":
            found = (GrpcRequest(method) for it in services for method in it.methods)
            yield from (it for it in found if any(arrays((it.root,))))
