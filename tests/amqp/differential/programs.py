"""The program of each seed.

Programs avoid RabbitMQ's races. It orders nothing across queues, so each consuming channel reads one queue,
and each queue has its own dead-letter exchange and queue. Names start with `@`, which a run replaces.
"""

import random
from typing import Any, NamedTuple, TypeVar

T = TypeVar("T")
Table = dict[str, Any]

KINDS = ["direct", "fanout", "topic", "headers"]
KEYS = ["a", "a", "b", "a.b", "a.b.c", ""]
PATTERNS = [*KEYS, "#", "*", "a.*", "a.#", "#.b", "*.#", "#.b.#"]
CHANGES: list[Table] = [
    {"x-max-length": 7},
    {"x-max-length": -1},
    {"x-max-length": "1"},
    {"x-max-length-bytes": 70},
    {"x-overflow": "drop-head"},
    {"x-overflow": "sideways"},
    {"x-dead-letter-routing-key": "b"},
    {"x-delivery-limit": 20},
    {"x-max-priority": 3},
    {"x-single-active-consumer": False},
    {"x-queue-type": "classic"},
    {"x-queue-type": "quorum"},
    {"x-consumer-timeout": 3_600_000},
    {"x-unknown": 2},
    {"label": "other"},
]


class Step(NamedTuple):
    action: str
    fields: Table

    def __str__(self) -> str:
        return " ".join([self.action, *(f"{name}={value!r}" for name, value in self.fields.items())])


Program = list[Step]


def generate(seed: int) -> Program:
    return Generator(seed).program()


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.steps: Program = []
        self.queues: Table = {}
        self.exchanges: dict[str, str] = {}
        self.bindings: list[Table] = []
        self.readers: list[str] = []
        self.routing = self.chance(0.35)
        self.transactions = self.chance(0.25)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def pick(self, *options: T) -> T:
        return self.random.choice(options)

    def maybe(self, probability: float, name: str, *values: Any) -> Table:
        return {name: self.pick(*values)} if self.chance(probability) else {}

    def add(self, action: str, **fields: Any) -> None:
        self.steps.append(Step(action, {name: value for name, value in fields.items() if value != {}}))

    def program(self) -> Program:
        for number in range(self.pick(2, 3) if self.routing else self.pick(1, 1, 2)):
            self.queue(f"@q{number}")
        if self.routing:
            for number in range(self.pick(1, 2, 3)):
                self.exchange(f"@e{number}")
            for _ in range(self.pick(2, 3, 4)):
                self.bind()
        weights = {self.publish: 10, self.read: 5, self.settle: 6, self.release: 1, self.manage: 1}
        if self.routing:
            weights |= {self.read: 1, self.settle: 1, self.bind: 2, self.unbind: 2}
        if self.transactions:
            weights[self.finish] = 4
        length = min(30, len(self.steps) + self.random.randint(9, 27))
        while len(self.steps) < length:
            self.random.choices(list(weights), list(weights.values()))[0]()
        return self.steps[:length]

    def queue(self, name: str) -> None:
        quorum = self.chance(0.4)
        arguments = {"x-queue-type": "quorum"} if quorum else self.maybe(0.2, "x-queue-type", "classic")
        # A refused declaration wastes most of a program, so most of those are left to `manage`.
        often = 0.3 if self.routing else 1
        arguments |= self.maybe(0.35 * often, "x-max-length", 0, 1, 1, 2, 2, 3)
        arguments |= self.maybe(0.15 * often, "x-max-length-bytes", 0, 5, 12, 20)
        if any(it.startswith("x-max-length") for it in arguments):
            arguments |= self.maybe(0.7, "x-overflow", "drop-head", "reject-publish", "reject-publish-dlx")
        arguments |= self.maybe(0.5 if quorum else 0.01, "x-delivery-limit", -1, 0, 1, 1, 2)
        arguments |= self.maybe(0.01 if quorum else 0.25, "x-max-priority", 0, 1, 5, 10)
        arguments |= self.maybe(0.2 * often, "x-single-active-consumer", True)
        arguments |= self.maybe(0.04, "x-unknown", 1, "text")
        if self.chance(0.5 * often):
            arguments |= self.dead_letters(name)
        self.queues[name] = arguments
        self.add("queue", queue=name, arguments=arguments)

    def dead_letters(self, source: str) -> Table:
        dead, exchange, kind = f"{source}dead", f"{source}dlx", self.pick("", "", "fanout", *KINDS)
        # A way back lets a message die several times.
        back = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": source}
        self.add("queue", queue=dead, arguments=back if self.chance(0.5) else {})
        self.readers.append(f"{dead}/1")
        if not kind:
            return {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}
        self.add("exchange", exchange=exchange, kind=kind)
        reason = {"x-match": "all-with-x", "x-first-death-reason": self.pick("rejected", "maxlen")}
        key = self.pick("a", "#" if kind == "topic" else source)
        self.add("bind", source=exchange, queue=dead, key=key, arguments=reason if kind == "headers" else {})
        return {"x-dead-letter-exchange": exchange} | self.maybe(0.5, "x-dead-letter-routing-key", "a")

    def exchange(self, name: str) -> None:
        arguments = self.maybe(0.3, "alternate-exchange", "@e0", "@e1", "@e2")
        self.exchanges[name] = self.pick(*KINDS)
        arguments |= self.maybe(0.04, "x-unknown", 1)
        self.add("exchange", exchange=name, kind=self.exchanges[name], arguments=arguments)

    def headers(self) -> Table:
        headers = self.maybe(0.6, "h", "u", "v") | self.maybe(0.4, "n", 1, 1, 1, 2, 2, "1")
        return headers | self.maybe(0.2, "x-h", "u", "v")

    def bind(self) -> None:
        source = self.pick(*self.exchanges)
        kind = self.exchanges[source]
        arguments = self.maybe(0.15, self.pick("x-tag", "tag"), 1, 2)
        if kind == "headers":
            arguments |= self.headers() | self.maybe(0.7, "x-match", "all", "any", "all-with-x", "any-with-x")
        target = self.maybe(0.25, "exchange", *self.exchanges) or {"queue": self.pick(*self.queues)}
        key = self.pick(*PATTERNS if kind == "topic" else KEYS)
        binding = {"source": source, **target, "key": key, "arguments": arguments}
        if self.bindings and self.chance(0.2):
            binding = self.twin()
        self.bindings.append(binding)
        self.add("bind", **binding)

    def twin(self) -> Table:
        """An earlier binding, which may differ in one argument."""
        binding = self.pick(*self.bindings)
        return binding | {"arguments": binding["arguments"] | self.maybe(0.7, "x-tag", 1, 2)}

    def unbind(self) -> None:
        self.add("unbind", **self.twin() if self.chance(0.3) else self.pick(*self.bindings))

    def publish(self) -> None:
        for _ in range(self.pick(1, 1, 2, 3)):
            exchange = self.pick(*self.exchanges) if self.routing and self.chance(0.9) else ""
            keys = KEYS if exchange else ["@q0", "@q0", *self.queues]
            headers = self.headers() if exchange else {}
            for name in ("CC", "BCC"):
                headers |= self.maybe(0.08, name, [self.pick(*keys)], [self.pick(*keys), "b"])
            self.add(
                "publish",
                channel="@q0/tx" if self.transactions and self.chance(0.5) else "publisher",
                exchange=exchange,
                key=self.pick(*keys),
                body=f"m{len(self.steps)}".ljust(self.pick(3, 3, 6, 10), "."),
                headers=headers,
                **self.maybe(0.4, "priority", 0, 1, 4, 5, 9, 200),
                **self.maybe(0.4, "mandatory", True),
            )

    def read(self) -> None:
        channel = f"{self.pick('@q0', *self.queues)}/{self.pick(1, 1, 2)}"
        if self.transactions and self.chance(0.5):
            channel = "@q0/tx"
        elif self.readers and self.chance(0.3):
            channel = self.pick(*self.readers)
        self.readers += [channel, channel]
        options = self.maybe(0.1, "no_ack", True)
        if self.chance(0.5):
            self.add("get", channel=channel, **options)
            return
        arguments = self.maybe(0.3, "x-priority", -1, 1, 5) | self.maybe(0.02, "x-unknown", 1)
        options |= self.maybe(0.05, "global_qos", True) | self.maybe(0.03, "exclusive", True)
        self.add(
            "consume", channel=channel, prefetch=self.pick(0, 1, 1, 2, 3), arguments=arguments, **options
        )

    def settle(self) -> None:
        if not any(step.action in ("get", "consume") for step in self.steps):
            self.read()
        action = self.pick("ack", "nack", "nack", "reject")
        options = {} if action == "ack" else {"requeue": self.chance(0.6)}
        options |= {} if action == "reject" else self.maybe(0.3, "multiple", True)
        self.add(action, channel=self.pick(*self.readers), held=self.pick(0, 0, 1, 2), **options)

    def release(self) -> None:
        if self.readers:
            self.add(self.pick("close", "close", "cancel", "recover"), channel=self.pick(*self.readers))

    def finish(self) -> None:
        self.add(self.pick("commit", "commit", "rollback"), channel="@q0/tx")

    def manage(self) -> None:
        queue = self.pick(*self.queues)
        arguments = self.queues[queue]
        match self.pick("equal", "changed", "changed", "fewer", "new", "purge", "delete", "exchange"):
            case "equal":
                self.add("queue", queue=queue, arguments=arguments)
            case "changed":
                self.add("queue", queue=queue, arguments=arguments | self.pick(*CHANGES))
            case "fewer":
                self.add("queue", queue=queue, arguments=dict(list(arguments.items())[:-1]))
            case "new":
                kind = self.maybe(0.5, "x-queue-type", "quorum")
                self.add("queue", queue="@spare", arguments=kind | self.pick(*CHANGES))
            case "purge":
                self.add("purge", queue=queue)
            case "delete":
                self.add("delete", queue=queue, **self.maybe(0.4, self.pick("if_empty", "if_unused"), True))
                self.add("queue", queue=queue, arguments=arguments)
            case "exchange" if self.exchanges:
                name = self.pick(*self.exchanges)
                if self.chance(0.5):
                    self.add("delete_exchange", exchange=name, **self.maybe(0.5, "if_unused", True))
                self.exchange(name)
