"""A node with a listener for every protocol."""

from collections.abc import Sequence
from pathlib import Path

from amqp.harness.broker import Gateway
from conformance.harness.cluster import ADDRESSES


class Server(Gateway):
    def __init__(self, home: Path, name: str, flags: Sequence[str]) -> None:
        self.kafka: str = next(ADDRESSES)
        super().__init__(home, name, ["--kafka-addr", self.kafka, *flags])
