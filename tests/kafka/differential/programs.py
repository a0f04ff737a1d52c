"""Turns a seed into a program about one theme."""

from random import Random
from typing import Any

from .ledger import DAY_MS
from .records import CODECS
from .settings import FOR_RECORDS, INVALID, VALID
from .steps import Program, Step, Table
from .versions import Versions

MINUTES = (-30, -20, -10, -5, 5, 10, 20)


class Writer:
    def __init__(self, seed: int, versions: Versions) -> None:
        self.dice, self.versions = Random(seed), versions
        self.program: Program = []

    def pick(self, *choices: Any) -> Any:
        return self.dice.choice(choices)

    def chance(self, probability: float) -> bool:
        return self.dice.random() < probability

    def maybe(self, probability: float, **fields: Any) -> Table:
        return {name: it for name, it in fields.items() if self.chance(probability)}

    def step(self, action: str, oldest: int = 0, /, **fields: Any) -> None:
        versions = [it for it in self.versions.get(action, [0]) if it >= oldest]
        # One draw whatever the range, so that a seed keeps its steps when a broker learns a version.
        self.program.append(Step(action, versions[int(self.dice.random() * len(versions))], fields))

    def actions(self, **weights: int) -> list[str]:
        return self.dice.choices(list(weights), list(weights.values()), k=self.dice.randint(8, 24))

    def settings(self, table: Table, count: int) -> Table:
        return {name: self.pick(*table[name]) for name in self.dice.sample(list(table), count)}

    def keys(self, letters: str) -> str:
        return "".join(self.dice.choices(letters, k=self.dice.randint(1, 5)))

    def place(self) -> Table:
        """Rarely one that does not exist."""
        return {"topic": "z" if self.chance(0.02) else "a", "partition": self.pick(*[0] * 30, *[1] * 9, 7)}

    def batch(self) -> Table:
        keys = self.keys("aaabbbcccAB_-")
        extras = self.maybe(0.3, codec=self.pick(*CODECS), headers=self.pick(1, 2, 3, 4))
        return {"keys": keys, "minutes": [self.pick(*MINUTES) for _ in keys], **extras}

    def fetch(self) -> None:
        extras = self.maybe(0.5, committed=True, limit=self.pick(1, 200))
        self.step("fetch", **self.place(), start=self.pick(0, 0, 0, 1, 2, 5, 9, -1), **extras)

    def audit(self, after_ms: int) -> None:
        self.step("wait", ms=after_ms)
        self.step("audit", 10, topic="a", limit=self.pick(300, 1 << 20))

    def append(self, keys: str, **fields: Any) -> None:
        self.step("produce", 7, topic="a", partition=0, keys=keys, **fields)


def topics(w: Writer) -> None:
    w.step("create", topic="a", count=1, settings=w.settings(VALID, w.pick(0, 1, 3)))
    for action in w.actions(create=3, delete=1, widen=2, metadata=2, replace=2, alter=4, policy=1):
        topic, dry = w.pick(*"aaab"), w.maybe(0.15, dry=True)
        settings = w.settings(INVALID, 1) if w.chance(0.15) else w.settings(VALID, w.pick(1, 1, 2))
        match action:
            case "create" if w.chance(0.2):
                name, count = w.pick(("no space", 1), ("é", 1), ("A.b_c", 1), ("c", 0), ("c", -2))
                w.step(action, topic=name, count=count, settings={}, **dry)
            case "create":
                w.step(action, topic=w.pick(*"abb"), count=w.pick(1, 2), settings=settings, **dry)
            case "widen":
                w.step(action, topic=topic, count=w.pick(1, 2, 3), **dry)
            case "replace":
                w.step(action, topic=topic, settings=settings, **dry)
            case "alter":
                w.step(action, topic=topic, how=w.pick("set", "set", "delete"), settings=settings, **dry)
            case "policy":
                settings = {"cleanup.policy": "compact"}
                w.step("alter", topic=topic, how=w.pick("append", "subtract"), settings=settings)
            case _:
                w.step(action, topic=topic)
        if w.chance(0.5):
            w.step("settings", topic=topic, names=list(settings))
    w.step("settings", topic="a", names=w.dice.sample(list(VALID), 5))


def records(w: Writer) -> None:
    w.step("create", topic="a", count=2, settings=w.settings(FOR_RECORDS, w.pick(0, 0, 1, 2)))
    for action in w.actions(plain=10, idempotent=10, fetch=8, offset=8, trim=2, alter=1, recreate=1):
        match action:
            case "plain":
                extras = w.maybe(0.15, size=w.pick(0, 1200), twist=w.pick("corrupt", "acks=1", "acks=2"))
                w.step("produce", **w.place(), **w.batch(), **extras)
            case "idempotent":
                extras = w.maybe(0.3, twist=w.pick("again", "again", "gap"))
                w.step("produce", 3, **w.place(), **w.batch(), by=w.pick("p1", "p1", "p2"), **extras)
            case "fetch":
                w.fetch()
            case "offset":
                # Kafka looks for the largest timestamp among deleted records too.
                largest = "latest" if any(it.action == "trim" for it in w.program) else "largest"
                w.step(action, **w.place(), at=w.pick("earliest", "latest", largest, w.pick(*MINUTES)))
            case "trim":
                w.step(action, **w.place(), to=w.pick(-1, 0, 1, 3, 6))
            case "alter":
                w.step(action, topic="a", how="set", settings=w.settings(FOR_RECORDS, 1))
            case "recreate":
                w.step("delete", topic="a")
                w.step("create", topic="a", count=2, settings={})
    for partition in (0, 1):
        w.step("fetch", 10, topic="a", partition=partition, start=0)


def transactions(w: Writer) -> None:
    w.step("create", topic="a", count=2, settings={})
    for action in w.actions(write=8, end=5, init=2, send_offset=3, plain=1, fetch=4, look=4, commit=1):
        by, place, stale = w.pick("tx1", "tx1", "tx2"), w.place(), w.maybe(0.15, stale=True)
        match action:
            case "write":
                if w.chance(0.9):
                    w.step("add", by=by, **place, **stale)
                twist = w.maybe(0.15, twist=w.pick("stale", "again"))
                w.step("produce", 3, **place, **w.batch(), by=by, **twist)
            case "end":
                w.step(action, by=by, commits=w.chance(0.6), **stale)
            case "init":
                w.step(action, by=by, **w.maybe(0.15, timeout_ms=w.pick(0, 300_000, DAY_MS)))
            case "send_offset":
                w.step(action, by=by, **place, offset=w.dice.randrange(100), **stale)
            case "commit":
                w.step(action, member="", **place, offset=w.dice.randrange(100))
            case "plain":
                w.step("produce", **place, **w.batch())
            case "fetch":
                w.fetch()
            case "look":
                w.step("transaction", by=by)
                w.step("offset", **place, at="latest", committed=w.chance(0.7))
                w.step("committed", w.pick(0, 7), topic=w.pick("a", None), stable=w.chance(0.7))
    for partition in (0, 1):
        w.step("fetch", 10, topic="a", partition=partition, start=0, committed=True)
    w.step("committed", topic="a")


def groups(w: Writer) -> None:
    w.step("create", topic="a", count=2, settings={})
    weights = {"join": 8, "leave": 5, "heartbeat": 4, "commit": 10, "committed": 5, "group": 4, "forget": 2}
    for action in w.actions(**weights, delete_group=2, recreate=1):
        member, stale = w.pick("m1", "m1", "m1", "m2", "m2", "m3"), w.maybe(0.2, stale=True)
        match action:
            case "join" if w.chance(0.1):
                w.step(action, member="m4", **w.pick({"assignor": "other"}, {"timeout_ms": 1}))
                w.step("leave", member="m4")
            case "join" | "leave":
                w.step(action, member=member)
            case "heartbeat":
                w.step(action, member=member, **stale)
            case "commit":
                extras = w.place() | stale | w.maybe(0.2, note=w.pick(3, 3, 4096, 4097))
                w.step(action, member=w.pick(member, ""), offset=w.dice.randrange(-1, 30), **extras)
            case "committed":
                w.step(action, topic=w.pick("a", "a", "z", None))
            case "forget":
                w.step(action, **w.place())
            case "recreate":
                w.step("delete", topic="a")
                w.step("create", topic="a", count=2, settings={})
            case _:
                w.step(action)
    w.step("committed", topic=None)


def retention(w: Writer) -> None:
    limit = w.pick({"retention.bytes": w.pick(2000, 6000)}, {"retention.ms": w.pick(300, 1200)})
    settings = limit | w.maybe(0.7, **{"segment.bytes": 4000}) | w.maybe(0.1, **{"cleanup.policy": "compact"})
    w.step("create", topic="a", count=1, settings=settings)
    shape = w.pick({"size": 300}, {"size": 10, "repeat": 70, "codec": w.pick(*CODECS[1:])})
    is_ahead = "cleanup.policy" not in settings and w.chance(0.15)
    for _ in range(3):
        for _ in range(w.pick(1, 3, 5)):
            keys = w.keys("abc")
            w.append(keys, **shape, **({"minutes": [5] * len(keys)} if is_ahead else {}))
        w.audit(w.pick(100, 700))


def compaction(w: Writer) -> None:
    settings = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01}
    settings |= w.pick({}, {"segment.ms": 200}, {"segment.bytes": 1000}, {"max.compaction.lag.ms": 300})
    lags = (0, 0, 300) if "max.compaction.lag.ms" in settings else (0, 0, 800, DAY_MS)
    settings |= w.maybe(
        0.7, **{"min.compaction.lag.ms": w.pick(*lags), "delete.retention.ms": w.pick(0, 400)}
    )
    w.step("create", topic="a", count=1, settings=settings)
    has_transactions = w.chance(0.3)
    for _ in range(3):
        for _ in range(w.pick(1, 2, 4)):
            if by := w.maybe(0.5 * has_transactions, by="tx1"):
                w.step("add", topic="a", partition=0, **by)
            w.append(w.keys("aabbcd_ABC"), size=w.pick(0, 4, 100), codec=w.pick(*CODECS), **by)
            if by and w.chance(0.7):
                w.step("end", commits=w.chance(0.5), **by)
        w.audit(w.pick(50, 400))
    w.audit(1000)


def busy_key(w: Writer) -> None:
    """More is written than retention.bytes allows, but compaction keeps the topic below it."""
    settings = {"cleanup.policy": "compact,delete", "retention.bytes": w.pick(7000, 9000)}
    settings |= {"max.compaction.lag.ms": 100, "segment.bytes": 1500, "min.cleanable.dirty.ratio": 0.01}
    w.step("create", topic="a", count=1, settings=settings)
    w.append(w.keys("bcdef"))
    for _ in range(4):
        for _ in range(w.pick(2, 3)):
            w.append("a", size=1000)
        w.audit(700)


THEMES = [*[topics, records, transactions, groups] * 3, records, transactions]
THEMES += [retention, retention, compaction, compaction, compaction, busy_key]


def generate(seed: int, versions: Versions) -> Program:
    writer = Writer(seed, versions)
    THEMES[seed % len(THEMES)](writer)
    return writer.program
