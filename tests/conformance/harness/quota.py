"""The layout of a namespace that has used up its quotas."""

import re
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from threading import RLock
from typing import Any

from .common import until
from .driver import ClientError, Driver
from .entries import Entry, Needs
from .layout import Json, Layout
from .queue import Queue

USED_UP = {"bytes": 1, "keys": 1, "queues": 1, "subscriptions": 1}
UNLIMITED = dict.fromkeys(USED_UP, 0)
# The commands that may store something. All others run at the quota, and a refusal fails the scenario.
STORING = ("create", "publish", "send", "commit", "request", "start_run", "signal_run")
STORING_STEPS = ("publish", "put", "fan_in", "fan_in_timeout", "wait_for_event", "signal")
REFUSALS = re.compile(r'^quorate_refused_calls_total\{.*reason="(\w+)".*\} (\d+)', re.M)
REFUSED = object()
# Each costs two changes of the quota, which would starve a scenario under load.
REFUSALS_MAX = 20


class AtQuota(Layout):
    """Drivers run every command at the quota. If it is refused, the harness checks the error and that
    nothing was stored, raises the quota, and repeats the command."""

    namespace = "tenant"

    def set_up(self) -> None:
        self.lock = RLock()
        self.is_imposed = False
        self.cluster.http("PUT", f"namespaces/{self.namespace}", {})
        super().set_up()
        Queue(self)
        self.transact(put=[{"key": "ballast", "value": "x"}])

    @contextmanager
    def scenario(self, entry: Entry) -> Iterator[None]:
        self.refused: list[str] = []
        self.stays_lifted = False
        # The replies of earlier scenarios would expire between two counts of the keys.
        while replies := self.http("GET", "kv?prefix=reply/&limit=50")["entries"]:
            self.transact(put=[{"key": it["key"], "delete": True} for it in replies])
        with super().scenario(entry):
            yield

    def check(self) -> None:
        expected = self.entry.ops if isinstance(self.entry, Needs) else set()
        assert set(self.refused) == expected, "the commands that needed quota differ from the entry"

    def set_imposed(self, is_imposed: bool) -> None:
        with self.lock:
            if is_imposed != self.is_imposed:
                quotas = USED_UP if is_imposed else UNLIMITED
                self.cluster.http("PUT", f"namespaces/{self.namespace}", quotas, {"If-Match": "*"})
                self.is_imposed = is_imposed

    def impose(self) -> None:
        with self.lock:  # another thread may lift it for good while this one waits
            self.set_imposed(not self.stays_lifted)

    def lift(self) -> None:
        self.set_imposed(False)

    def freeze(self) -> None:
        """Raises the quota for the rest of the scenario, for work that ends at an unknown time."""
        self.stays_lifted = True
        self.lift()

    def is_obstructed(self, method: str, path: str, body: Json | None) -> bool:
        return method == "PUT" or path.startswith("transact")

    def call(self, driver: Driver, command: Json) -> Any:
        if self.stays_lifted or command["op"] not in STORING or command["op"] == "send":
            return super().call(driver, command)
        with self.lock:
            answer = self.attempt(driver, command)
            if answer is not REFUSED:
                return answer
            self.stays_lifted = len(self.refused) >= REFUSALS_MAX
            self.lift()
            driver.write(command)
            return driver.answer()

    def begin(self, driver: Driver, command: Json) -> None:
        self.impose()
        if not self.stays_lifted and command["op"] in STORING:
            # Only `publish` reports on each message.
            awaited = command | {"op": "publish"} if command["op"] == "send" else command
            assert self.attempt(driver, awaited) is REFUSED
            self.freeze()
        if self.stays_lifted or not stores(command):
            driver.write(command)
        elif command["outcome"] == "commit_inside":  # the handler would run again, which no script expects
            self.freeze()
            driver.write(command)
        else:
            self.hold_step(driver, command)

    def attempt(self, driver: Driver, command: Json) -> Any:
        """Runs a command at the quota. Returns its answer, or `REFUSED`."""
        self.impose()
        before = self.contents()
        driver.write(command)
        try:
            answer = driver.answer()
            errors = [it["error"] for it in answer if "error" in it] if command["op"] == "publish" else []
        except ClientError as error:
            if error.reason != "QUOTA_REACHED":
                raise
            errors = [error.fields]
        if not (refusals := [it for it in errors if it["reason"] == "QUOTA_REACHED"]):
            return answer
        for it in refusals:
            assert it["details"]["what"] in USED_UP
            assert it["details"]["what"] in it["message"]
            assert "quota" in it["action"]
        assert self.contents() == before, "a refused command stored something"
        self.refused.append(command["op"])
        return REFUSED

    def hold_step(self, driver: Driver, command: Json) -> None:
        """A handler's transaction must wait at the quota: the worker tries it again, and stores nothing."""
        before = self.contents()
        counters = self.counters()
        # A fan-in or an event that has begun needs no quota for its record.
        may_pass = any(step["op"] in ("fan_in", "signal") for step in command.get("steps", ()))
        driver.write(command)

        def decided() -> Counter[str] | None:
            new = self.counters() - counters
            is_over = new["PRECONDITION_FAILED"] or new["failed"] or (may_pass and new["acknowledged"])
            return new if new["QUOTA_REACHED"] >= 2 or is_over else None

        if until("a step that waits for quota", decided)["QUOTA_REACHED"] == 0:
            return  # it has passed or was rejected for another cause, which the scenario checks
        assert self.contents() == before, "a refused step stored something"
        self.refused.append("finish")
        self.freeze()

    def contents(self) -> tuple[int, ...]:
        usage = self.usage()
        return self.http("GET", "overview")["totals"]["published"], usage["queues"], usage["keys"]

    def counters(self) -> Counter[str]:
        """Refused calls by reason, failed attempts and acknowledgements."""
        totals = self.http("GET", "overview")["totals"]
        counts = Counter(failed=totals["failed"], acknowledged=totals["acknowledged"])
        for node in self.cluster.nodes:
            for reason, count in REFUSALS.findall(node.request("GET", "/metrics")[1].decode()):
                counts[reason] += int(count)
        return counts


def stores(command: Json) -> bool:
    """Whether it lets a handler end with a transaction that stores something."""
    if command["op"] != "finish":
        return False
    if command["outcome"] in ("commit", "commit_inside"):
        return any(step["op"] in STORING_STEPS for step in command["steps"])
    return command["outcome"] in ("reply", "result", "return")
