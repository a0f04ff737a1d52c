"""Runs random STOMP programs on two brokers, and compares what their clients see."""

import random
import time
import uuid
from collections import defaultdict
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from typing import Any, NamedTuple

from harness.stomp import Frame, RefusedError, Stomp

# Deliveries have no end marker, so a program that differs is repeated with longer pauses.
PAUSES = 0.02, 0.15, 0.5
HEADERS = {
    "content-type": ["text/plain", "a/b; c=d"],
    "persistent": ["true", "false"],
    "correlation-id": ["c", "ü"],
    "reply-to": ["/queue/answers"],
    "amqp-message-id": ["m"],
    "type": ["t"],
    "app-id": ["app"],
    "timestamp": ["1700000000"],
    "priority": ["0", "9"],
    "note": ["", "padded ", "ü"],
}
ESCAPED = ["a:b", "a\nb", "a\\b"]
BODIES = [b"", b"text", b"a\0b", b"\xff\n\n", b"x" * 70_000]
MISTAKES: list[tuple[str, dict[str, str]]] = [
    ("SEND", {}),
    ("SEND", {"destination": "/nowhere/a"}),
    ("SEND", {"destination": "/exchange/missing/a"}),
    ("SEND", {"destination": "/topic/a", "transaction": "unknown"}),
    ("SUBSCRIBE", {"destination": "/amq/queue/missing", "id": "9"}),
    ("UNSUBSCRIBE", {"id": "unknown"}),
    ("ACK", {"id": "unknown", "message-id": "unknown"}),
    ("COMMIT", {"transaction": "unknown"}),
    ("DANCE", {}),
]


class Step(NamedTuple):
    client: int
    command: str
    headers: dict[str, str]
    body: bytes = b""


class Generator:
    """`@` stands for the run's prefix. A queue has one consumer, so that deliveries are predictable."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.version = self.random.choice(["1.0", "1.1", "1.2"])
        self.subscriptions: dict[str, Step] = {}
        self.transactions: set[int] = set()
        kinds = [self.send] * 6 + [self.subscription] * 3 + [self.settlement] * 4 + [self.transaction] * 2
        self.steps = [self.random.choice(kinds)(self.random.randrange(2)) for _ in range(25)]
        self.steps.append(Step(0, *self.random.choice(MISTAKES)))

    def in_transaction(self, client: int) -> dict[str, str]:
        return {"transaction": "t"} if client in self.transactions and self.random.random() < 0.7 else {}

    def send(self, client: int) -> Step:
        pick = self.random.choice
        places = ["/queue/@a", "/queue/@b%2Fc", "/topic/@.x", "/topic/@.x.y", "/exchange/amq.direct/@"]
        headers = {name: pick(HEADERS[name]) for name in self.random.sample(sorted(HEADERS), 3)}
        if self.version != "1.0":
            headers["escaped"] = pick(ESCAPED)
        headers |= {"destination": pick(places)} | self.in_transaction(client)
        # RabbitMQ would declare a transient queue, and refuse other declarations of it.
        if headers["destination"].startswith("/queue/"):
            headers.pop("persistent", None)
        return Step(client, "SEND", headers, pick(BODIES))

    def subscription(self, client: int) -> Step:
        pick = self.random.choice
        place = pick(["/queue/@a", "/queue/@b%2Fc", "/topic/@.*", "/topic/@.#", "/exchange/amq.direct/@"])
        if earlier := self.subscriptions.pop(place, None):
            return Step(earlier.client, "UNSUBSCRIBE", {"id": earlier.headers["id"]})
        # RabbitMQ's cumulative acknowledgement covers a whole connection, so client 1 has none.
        modes = ["auto", "client-individual"] if client else ["auto", "client" if "@a" in place else "auto"]
        headers = {"destination": place, "id": place, "ack": pick(modes), "prefetch-count": pick("0123")}
        if place == "/topic/@.#":
            headers |= {"durable": "true", "auto-delete": "false"}
        self.subscriptions[place] = Step(client, "SUBSCRIBE", headers)
        return self.subscriptions[place]

    def settlement(self, client: int) -> Step:
        headers = {"nth": str(self.random.randrange(3))}
        if self.version == "1.0" or self.random.random() < 0.6:
            return Step(client, "ACK", headers | self.in_transaction(client))
        return Step(client, "NACK", headers | {"requeue": self.random.choice(["true", "false"])})

    def transaction(self, client: int) -> Step:
        self.transactions ^= {client}
        ending = self.random.choice(["COMMIT", "COMMIT", "ABORT"])
        return Step(client, "BEGIN" if client in self.transactions else ending, {"transaction": "t"})


class Run:
    def __init__(self, clients: Sequence[Stomp], pause: float) -> None:
        self.clients, self.pause, self.prefix = clients, pause, uuid.uuid4().hex
        # The unsettled messages of each client, by subscription.
        self.held: list[dict[str, list[Frame]]] = [defaultdict(list) for _ in clients]
        self.modes: dict[tuple[int, str], str] = {}
        self.seen: list[Any] = []

    def perform(self, step: Step) -> None:
        headers = {name: value.replace("@", self.prefix) for name, value in step.headers.items()}
        if step.command == "SUBSCRIBE":
            self.modes[step.client, headers["id"]] = headers.get("ack", "auto")
        if step.command == "UNSUBSCRIBE":
            # RabbitMQ would refuse to settle these.
            self.held[step.client].pop(headers["id"], None)
        if step.command == "SEND" and headers.get("transaction") == "t":
            # RabbitMQ would hold the receipt back until the commit.
            self.clients[step.client].write(step.command, step.body, **headers)
        elif "nth" not in headers:
            self.clients[step.client].call(step.command, step.body, **headers)
        elif message := self.take(step.client, int(headers.pop("nth"))):
            self.clients[step.client].settle(step.command, message, **headers)
        self.collect()

    def take(self, client: int, nth: int) -> Frame | None:
        for name, held in sorted(self.held[client].items()):
            if nth < len(held):
                message = held.pop(nth)
                del held[: nth if self.modes[client, name] == "client" else 0]
                return message
        return None

    def collect(self) -> None:
        time.sleep(self.pause)
        arrived = defaultdict(list)
        for number, client in enumerate(self.clients):
            client.call("BEGIN", transaction="probe")
            client.call("ABORT", transaction="probe")
            for message in client.receive(len(client.inbox)):
                name = message.headers["subscription"]
                if self.modes[number, name] != "auto":
                    self.held[number][name].append(message)
                arrived[number, name.replace(self.prefix, "@")].append(self.comparable(message))
        self.seen.append(dict(arrived))

    def comparable(self, message: Frame) -> Any:
        headers = {name: value.replace(self.prefix, "@") for name, value in message.headers.items()}
        for name in "message-id", "ack":
            headers[name] = str(name in headers)
        # RabbitMQ passes on the publisher's framing, and omits the length of an empty body.
        for name in "receipt", "transaction", "content-length":
            headers.pop(name, None)
        return headers, len(message.body), message.body[:10]


def observe(port: int, program: Generator, pause: float) -> list[Any]:
    with ExitStack() as stack:
        clients = [stack.enter_context(closing(Stomp(port, program.version))) for _ in range(2)]
        for client in clients:
            client.socket.settimeout(5)
        run = Run(clients, pause)
        try:
            for step in program.steps:
                run.perform(step)
        except RefusedError:
            run.seen.append("ERROR")
        except TimeoutError:
            run.seen.append(f"no answer from port {port}")
        return run.seen


def difference(ports: Sequence[int], seed: int) -> str:
    program = Generator(seed)
    for pause in PAUSES:
        one, other = (observe(port, program, pause) for port in ports)
        if one == other:
            return ""
    at = next(at for at, pair in enumerate(zip(one, other, strict=False)) if pair[0] != pair[1])
    return f"step {at}, {program.steps[at][:3]}: {one[at]} != {other[at]}"


def search(ports: Sequence[int], seeds: Iterable[int]) -> dict[int, str]:
    with ThreadPoolExecutor(8) as pool:
        found = pool.map(lambda seed: (seed, difference(ports, seed)), seeds)
        return {seed: text for seed, text in found if text}
