"""Runs random MQTT programs on two brokers, and compares what their clients see."""

import random
import tempfile
import time
import uuid
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from conformance.harness.cluster import ADDRESSES
from conformance.harness.common import until

from harness.broker import listens
from harness.mqtt import Mqtt
from harness.mqtt_packets import PUBLISH, Message
from harness.processes import WORK, spawned

# Deliveries have no end marker, so a program that differs is repeated with longer pauses.
PAUSES = 0.03, 0.2, 0.8
TOPICS = ["@", "@/a", "@/a/b", "@/a.b", "@//b", "@/*", "@/a/", "@/é b"]
FILTERS = [*TOPICS, "@/#", "@/+", "@/+/b", "@/a/#", "@/+/+", "@/+/#"]
PROPERTIES: dict[str, list[Any]] = {
    "content_type": ["a/b", "x" * 200],
    "response_topic": ["r/1"],
    "correlation": [b"\0\xff"],
    "utf8": [0],
    "user": [[("b", "1"), ("a", ""), ("b", "2")], [("mqtt-qos", "9")]],
}
CLIENTS = 3


@contextmanager
def mosquitto() -> Iterator[int]:
    port = int(next(ADDRESSES).split(":")[1])
    with tempfile.TemporaryDirectory(prefix="quorate-mosquitto-") as directory:
        settings = "user root", "allow_anonymous true", "log_type none", "set_tcp_nodelay true"
        lines = [*settings, f"listener {port} 127.0.0.1"]
        (Path(directory) / "conf").write_text("\n".join(lines))
        with spawned([WORK / "mosquitto/env/sbin/mosquitto", "-c", "conf"], Path(directory)):
            until("Mosquitto", lambda: listens(port))
            yield port


class Step(NamedTuple):
    client: int
    action: str
    arguments: dict[str, Any]


class Generator:
    """`@` stands for the run's prefix. A client has one filter at a time, because copies may differ."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.versions = [self.random.choice([4, 5, 5]) for _ in range(CLIENTS)]
        # Mosquitto does not replace No Local and Retain As Published, so a client keeps its own.
        self.flags = [self.random.choice([0, 0, 4, 8, 12]) for _ in range(CLIENTS)]
        self.filters: dict[int, str] = {}
        # Whether each open connection has a will.
        self.connected: dict[int, bool] = {}
        self.steps = [self.step(self.random.randrange(CLIENTS)) for _ in range(35)]
        self.steps += [self.connect(client) for client in range(CLIENTS) if client not in self.connected]

    def step(self, client: int) -> Step:
        if client not in self.connected:
            return self.connect(client)
        kinds = [self.publish] * 7 + [self.subscription] * 4 + [self.connect, self.leave, self.leave]
        return self.random.choice(kinds)(client)

    def message(self) -> Message:
        pick = self.random.choice
        properties = {name: pick(PROPERTIES[name]) for name in self.random.sample(sorted(PROPERTIES), 2)}
        payload = pick([b"", b"\0\xff", b"x" * 10_000, *[self.random.randbytes(4)] * 4])
        return Message(pick(TOPICS), payload, pick([0, 1, 2]), self.random.random() < 0.3, properties)

    def connect(self, client: int) -> Step:
        pick = self.random.choice
        # Mosquitto discards a will if another connection resumes its session.
        clean = self.connected.get(client) or pick([True, False, False])
        options = {"version": self.versions[client], "clean": clean}
        will = self.message()._replace(properties={}) if self.random.random() < 0.4 else None
        self.connected[client] = will is not None
        return Step(client, "connect", options | {"will": will, "session_expiry": pick([0, 600, 600])})

    def publish(self, client: int) -> Step:
        return Step(client, "publish", {"message": self.message()})

    def subscription(self, client: int) -> Step:
        pick = self.random.choice
        if client in self.filters and self.random.random() < 0.4:
            return Step(client, "unsubscribe", {"topics": self.filters.pop(client)})
        topics = self.filters.setdefault(client, pick(FILTERS + ["@/#", "@/+"] * 4))
        options = pick([0, 1, 2])
        if self.versions[client] == 5:
            options |= self.flags[client] | pick([0, 0, 16, 32])
        return Step(
            client, "subscribe", {"topics": topics, "options": options, "identifiers": pick([[], [7]])}
        )

    def leave(self, client: int) -> Step:
        del self.connected[client]
        return Step(client, self.random.choice(["disconnect", "close"]), {})


class Run:
    def __init__(self, port: int, pause: float) -> None:
        self.port, self.pause, self.prefix = port, pause, uuid.uuid4().hex
        self.clients: dict[int, Mqtt] = {}

    def own(self, value: Any) -> Any:
        if isinstance(value, Message):
            return value._replace(topic=self.own(value.topic))
        return value.replace("@", self.prefix) if isinstance(value, str) else value

    def perform(self, step: Step) -> Any:
        arguments = {name: self.own(value) for name, value in step.arguments.items()}
        if step.action == "connect":
            previous = self.clients.get(step.client)
            client = self.clients[step.client] = Mqtt(self.port, f"{self.prefix}{step.client}", **arguments)
            if previous:
                previous.ending()
                previous.close()
            return client.present
        if step.action == "publish":
            message = arguments["message"]
            # Whether a message had subscribers is optional information.
            return self.clients[step.client].publish(*message[:4], **message.properties) >= 0x80
        find = self.clients.pop if step.action in ("disconnect", "close") else self.clients.__getitem__
        return getattr(find(step.client), step.action)(**arguments)

    def collect(self, step: Step) -> dict[int, list[Any]]:
        time.sleep(self.pause)
        arrived = {}
        for number, client in self.clients.items():
            client.ping()
            count = sum(kind == PUBLISH for kind, _, _ in client.inbox)
            messages = [self.comparable(message) for message in client.receive(count)]
            if step[:2] == (number, "connect"):
                # Mosquitto keeps no QoS 0 message for an absent client.
                messages = [it for it in messages if it[3] > 0]
            if step.action == "subscribe":
                # Retained messages of different topics have no order.
                messages.sort(key=lambda it: it[0])
            arrived[number] = messages
        return arrived

    def comparable(self, message: Message) -> tuple[Any, ...]:
        topic = message.topic.replace(self.prefix, "@")
        return topic, len(message.payload), message.payload[:4], *message[2:5]


def observe(port: int, program: Generator, pause: float) -> list[Any]:
    run = Run(port, pause)
    try:
        return [(run.perform(step), run.collect(step)) for step in program.steps]
    finally:
        for client in run.clients.values():
            client.close()


def difference(ports: Sequence[int], seed: int) -> str:
    program = Generator(seed)
    for pause in PAUSES:
        one, other = (observe(port, program, pause) for port in ports)
        if one == other:
            return ""
    at = next(at for at, pair in enumerate(zip(one, other, strict=True)) if pair[0] != pair[1])
    return f"step {at}, {program.steps[at]!s:.300}: {one[at]} != {other[at]}"


def search(ports: Sequence[int], seeds: Iterable[int]) -> dict[int, str]:
    with ThreadPoolExecutor(8) as pool:
        found = pool.map(lambda seed: (seed, difference(ports, seed)), seeds)
        return {seed: text for seed, text in found if text}
