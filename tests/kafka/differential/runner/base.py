"""The connection and the state that the steps of one run share."""

import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from conformance.harness.common import PATIENCE
from kafka.errors import for_code

from harness.broker import unique
from protocol.wire import BUSY, Code, Link

from ..ledger import Ledger
from ..steps import Table

TRANSIENT = (*BUSY, Code.LEADER_NOT_AVAILABLE, Code.NOT_LEADER_OR_FOLLOWER)
TIMEOUT_MS = 20_000


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def result(code: int, /, **fields: Any) -> Table:
    """Clients ignore the other fields of an error."""
    return {"error": for_code(code).message} if code else {"error": "NONE", **fields}


def poll(what: str, ask: Callable[[], Any], is_done: Callable[[Any], object] = bool) -> Any:
    deadline, pause = time.monotonic() + PATIENCE, 0.005
    while not is_done(answer := ask()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited in vain for {what}")
        time.sleep(pause := min(2 * pause, 0.2))
    return answer


def first(answer: Any, path: str) -> Any:
    for name in path.split():
        assert getattr(answer, name), f"an answer without {name}"
        answer = getattr(answer, name)[0]
    return answer


class Base:
    def __init__(self, address: str) -> None:
        self.address, self.stack = address, ExitStack()
        self.link = self.connect()
        self.prefix = unique("differential") + "-"
        self.group_id = self.prefix + "group"
        self.started_ms = now_ms()
        self.ids: Table = {}
        self.given: dict[str, Table] = {}  # each topic's settings at its creation
        self.ledgers: dict[tuple[str, int], Ledger] = defaultdict(Ledger)

    def connect(self) -> Link:
        link: Link = self.stack.enter_context(Link(self.address))
        return link

    def ask(self, name: str, version: int, path: str = "", /, **fields: Any) -> Any:
        """Takes the first element of each array in `path`. Repeats while the broker is busy."""
        return poll(
            name,
            lambda: first(self.link.call(name, version, **fields), path),
            lambda it: getattr(it, "error_code", 0) not in TRANSIENT,
        )

    def one(self, topic: str, partition: int, **fields: Any) -> list[Table]:
        return [{"name": self.prefix + topic, "partitions": [{"partition_index": partition, **fields}]}]

    def list_offset(self, version: int, topic: str, partition: int, at: int, committed: bool = False) -> Any:
        topics = self.one(topic, partition, timestamp=at)
        fields = {"replica_id": -1, "isolation_level": int(committed), "topics": topics}
        return self.ask("ListOffsets", version, "topics partitions", **fields)

    def relative(self, time_ms: int | None) -> int | str | None:
        """Programs stamp records at least a minute away from their start. Other times are a clock's."""
        if time_ms is None or time_ms < 0:
            return time_ms
        return "now" if self.started_ms - 1000 <= time_ms <= now_ms() + 1000 else time_ms - self.started_ms

    def wait(self, _: int, ms: int) -> Table:
        time.sleep(ms / 1000)
        return {}
