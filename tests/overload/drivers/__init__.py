"""One driver for each protocol. A driver in this list applies every load and serves the neighbour."""

from .amqp import Amqp
from .base import Driver
from .grpc import Grpc
from .http import Http1, Http2
from .kafka import Kafka
from .mqtt import Mqtt
from .stomp import Stomp

DRIVERS: list[type[Driver]] = [Grpc, Http1, Http2, Amqp, Kafka, Mqtt, Stomp]
