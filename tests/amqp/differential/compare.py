"""Finds and names the differences between two traces."""

import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from .programs import Program, Step, Table
from .runner import Trace

END = Step("end", {})
MESSAGES = ("return", "get", "delivery", "content")
# Causes come before their effects.
ASPECTS = ("failure", "reply", "confirm", *MESSAGES, "cancel", "purged", "deleted", "ready", "consumers")
# Both brokers still hold the same messages after these differ, so the comparison can go on.
HARMLESS = ("purged", "deleted", "consumers")


class Difference(NamedTuple):
    kind: str
    # The entry of the traces that differs, such as `ready @q0`.
    name: str
    parts: bool
    at: int
    step: Step
    expected: Table
    found: Table
    # Before the step: the earlier ones with what Quorate showed, and the arguments of its queues.
    history: list[tuple[Step, Table]]
    queues: dict[str, Table]


def differences(program: Program, expected: Trace, found: Trace) -> list[Difference]:
    """All differences, up to the one with which the brokers' states part."""
    seen: list[Difference] = []
    queues: dict[str, Table] = {}
    for at, (step, left, right) in enumerate(zip([*program, END], expected, found, strict=False)):
        suffix = " (quorum)" if concerns_quorum_queue(program, step, left, right) else ""
        history = list(zip(program[:at], found, strict=False))
        for name, kind, parts in kinds(step, left, right):
            seen.append(Difference(kind + suffix, name, parts, at, step, left, right, history, dict(queues)))
            if parts:
                return seen
        if step.action == "queue" and "reply" not in right:
            queues.setdefault(step.fields["queue"], step.fields.get("arguments", {}))
        elif "deleted" in right:
            queues.pop(step.fields["queue"], None)
    return seen


def concerns_quorum_queue(program: Program, step: Step, expected: Table, found: Table) -> bool:
    """RabbitMQ's two queue types differ enough to deserve separate examples."""
    declared = [it.fields for it in program if it.action == "queue"]
    quorum = {it["queue"] for it in declared if it.get("arguments", {}).get("x-queue-type") == "quorum"}
    places = [name for name in expected.keys() | found.keys() if expected.get(name) != found.get(name)]
    places += [step.fields.get(name, "") for name in ("queue", "channel", "key")]
    return not quorum.isdisjoint(re.findall(r"@\w+", " ".join(places)))


def kinds(step: Step, expected: Table, found: Table) -> Iterator[tuple[str, str, bool]]:
    for name in sorted(expected.keys() | found.keys(), key=lambda it: (ASPECTS.index(it.split()[0]), it)):
        aspect = name.split()[0]
        left: Any = expected.get(name, [])
        right: Any = found.get(name, [])
        if left == right:
            continue
        if aspect in ("failure", "reply", "confirm"):
            yield name, f"{step.action}: {aspect} {outcome(right)} instead of {outcome(left)}", True
        elif aspect in MESSAGES:
            yield from ((name, *it) for it in message_kinds(f"{step.action}: {aspect}", left, right))
        elif aspect in HARMLESS:
            yield name, f"count of {aspect}", False
        else:
            yield name, f"{step.action}: {aspect}", True


def outcome(events: list[Any]) -> str:
    return " ".join(map(str, events)) or "none"


def message_kinds(place: str, expected: list[Table], found: list[Table]) -> Iterator[tuple[str, bool]]:
    left, right = ([message["body"] for message in side] for side in (expected, found))
    if left == right:
        for one, other in zip(expected, found, strict=True):
            for name in sorted(one.keys() | other.keys()):
                if one.get(name) != other.get(name):
                    how = "extra" if name not in one else "missing" if name not in other else "different"
                    yield f"message: {how} {name}", False
    elif sorted(left) == sorted(right):
        yield f"{place} in another order", True
    else:
        how = "fewer" if len(right) < len(left) else "more" if len(right) > len(left) else "other"
        yield f"{place} of {how} messages", True
