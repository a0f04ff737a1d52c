"""Exchanges for the loads, declared over gRPC whichever protocol applies the load."""

from collections.abc import Iterable

from drivers.grpc import Grpc
from quorate.v1.topology_pb2 import Binding, BindRequest, DeclareExchangeRequest, Exchange, ExchangeKind

from .scene import HOSTILE, Scene


async def declare(scene: Scene, name: str, kind: ExchangeKind, bindings: Iterable[Binding]) -> None:
    async with scene.visit(Grpc) as client:
        assert isinstance(client, Grpc)
        exchange = Exchange(name=name, kind=kind)
        await client.call(
            "Topology/DeclareExchange", DeclareExchangeRequest(namespace=HOSTILE, exchange=exchange)
        )
        for binding in bindings:
            binding.source = name
            await client.call("Topology/Bind", BindRequest(namespace=HOSTILE, binding=binding))
