"""A connection that records what the broker sends. pika's channels would hide the order and the confirms."""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

from pika import frame
from pika.spec import Basic, BasicProperties, Channel, Confirm, Connection, Exchange, Tx

from harness.wire import Wire, method

from .programs import Table

DEATH_FIELDS = ("queue", "reason", "count", "exchange", "routing-keys")


class Refused(Exception):
    """The broker closed the channel."""


class Disconnected(Exception):
    """The broker closed the connection."""


@dataclass
class Lane:
    """What the client knows of one channel."""

    name: str
    number: int
    is_open: bool = True
    unconfirmed: int = 0
    held: list[int] = field(default_factory=list)
    uncommitted: list[int] = field(default_factory=list)
    # Deliveries up to this tag came from a queue that was deleted since.
    stale: int = 0
    # Of the open transaction: whether it publishes, and whether it requeues.
    publishes: bool = False
    requeues: bool = False
    consumers: dict[str, Table] = field(default_factory=dict)


class Link:
    def __init__(self, port: int) -> None:
        self.wire = Wire(port)
        self.lanes: list[Lane] = []
        self.events: defaultdict[str, list[Any]] = defaultdict(list)
        self.wire.send(b"AMQP\0\0\x09\x01")
        self.wire.expect(Connection.Start)
        capabilities = {"capabilities": {"consumer_cancel_notify": True, "basic.nack": True}}
        self.wire.send(method(Connection.StartOk(capabilities, "PLAIN", b"\0guest\0guest"), 0))
        tune = self.wire.expect(Connection.Tune)
        self.wire.send(method(Connection.TuneOk(tune.channel_max, tune.frame_max, 0), 0))
        self.wire.call(Connection.Open(), 0)

    def close(self) -> None:
        self.wire.close()

    def lane(self, name: str) -> Lane:
        """Opens the channel if necessary, in transaction mode if its name ends with `/tx`."""
        for lane in self.lanes:
            if lane.name == name and lane.is_open:
                return lane
        self.lanes.append(lane := Lane(name, len(self.lanes) + 1))
        self.call(lane, Channel.Open())
        self.call(lane, Tx.Select() if name.endswith("/tx") else Confirm.Select())
        return lane

    def send(self, lane: Lane, *requests: Any) -> None:
        self.wire.send(b"".join(method(request, lane.number) for request in requests))

    def call(self, lane: Lane, request: Any) -> Any:
        self.send(lane, request)
        return self.reply(lane)

    def flush(self, lane: Lane) -> None:
        """Returns when the broker has read everything that was sent on the channel."""
        self.call(lane, Exchange.Declare(exchange="amq.direct", passive=True))

    def reply(self, lane: Lane) -> Any:
        while lane.is_open:
            if (reply := self.receive()) is not None:
                return reply
        raise Refused

    def publish(self, lane: Lane, request: Any, body: str, **properties: Any) -> None:
        header = frame.Header(lane.number, len(body), BasicProperties(**properties))
        content = header.marshal() + frame.Body(lane.number, body.encode()).marshal()
        self.wire.send(method(request, lane.number) + content)
        if lane.name.endswith("/tx"):
            self.flush(lane)
            return
        lane.unconfirmed += 1
        while lane.is_open and lane.unconfirmed:
            self.receive()

    def receive(self) -> Any:
        """Reads one method, and returns it if it is a reply."""
        found: Any = frame.decode_frame(self.wire.frame())[1]
        got = found.method
        if isinstance(got, Connection.Close):
            self.events["reply"].append(got.reply_code)
            raise Disconnected
        lane = self.lanes[found.channel_number - 1]
        match got:
            case Channel.Close():
                lane.is_open = False
                self.send(lane, Channel.CloseOk())
                self.events["reply"].append(got.reply_code)
            case Basic.Ack() | Basic.Nack():
                lane.unconfirmed -= 1
                if lane.name != "control":
                    self.events["confirm"].append(got.NAME)
            case Basic.Return():
                self.events["return"].append(self.message(got) | {"code": got.reply_code})
            case Basic.Cancel():
                lane.consumers.pop(got.consumer_tag, None)
                self.events[f"cancel {lane.name} {got.consumer_tag!s}"].append(True)
            case Basic.Deliver():
                self.events[f"delivery {lane.name} {got.consumer_tag!s}"].append(self.message(got))
                if not lane.consumers.get(got.consumer_tag, {}).get("no_ack"):
                    lane.held.append(got.delivery_tag)
            case Basic.GetOk():
                self.events[f"get {lane.name}"].append(self.message(got))
                return got
            case _:
                return got
        return None

    def message(self, got: Any) -> Table:
        header = self.wire.expect(frame.Header)
        # Bodies fit in one frame, and are never empty.
        message = {"body": self.wire.expect(frame.Body).fragment.decode()}
        message |= {"exchange": got.exchange, "key": got.routing_key}
        if getattr(got, "redelivered", False):
            message["redelivered"] = True
        if header.properties.priority is not None:
            message["priority"] = header.properties.priority
        message |= header.properties.headers or {}
        if "x-death" in message:
            message["x-death"] = [[death.get(name) for name in DEATH_FIELDS] for death in message["x-death"]]
        return message
