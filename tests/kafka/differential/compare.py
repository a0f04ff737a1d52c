"""Runs one program on both brokers, and finds the differences."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from .deliberate import excuse
from .runner import READS, Trace, run
from .steps import Difference, Program

# Kafka applies some changes shortly after they show, so a difference must survive a run with pauses.
PAUSE_S = 0.1


class Addresses(NamedTuple):
    kafka: str
    quorate: str


class Result(NamedTuple):
    program: Program
    expected: Trace
    found: Trace
    kinds: dict[str, Difference]  # the first of each kind that is not deliberate
    notes: set[str]


def differences(program: Program, kafka: Trace, quorate: Trace) -> Iterator[Difference]:
    """Stops where the states of the brokers may have parted."""
    for at, (step, expected, found) in enumerate(zip(program, kafka.results, quorate.results, strict=False)):
        if "failure" in expected | found:
            yield Difference(at, step, "failure", expected.get("failure"), found.get("failure"))
            return
        for fault, where in expected.get("faults", {}).items():
            yield Difference(at, step, f"fault of Kafka or of this test: {fault}", where, None)
        for fault, where in found.get("faults", {}).items():
            yield Difference(at, step, f"fault: {fault}", None, where)
        codes = {expected.get("error"), found.get("error")}
        for name in ["error"] if len(codes) > 1 else expected | found:
            if name != "faults" and expected.get(name) != found.get(name):
                yield Difference(at, step, name, expected.get(name), found.get(name))
        if len(codes) > 1 and "NONE" in codes and step.action not in READS:
            return


def compare_once(addresses: Addresses, program: Program, pause: float = 0) -> Result:
    """If the brokers part deliberately, starts again without that step."""
    with ThreadPoolExecutor() as threads:
        expected, found = threads.map(lambda it: run(it, program, pause), addresses)
    seen = list(differences(program, expected, found))
    kinds = {it.kind: it for it in reversed(seen) if not excuse(it)}
    notes = {f"deliberate: {words}" for words in map(excuse, seen) if words}
    if seen and not kinds:
        last = seen[-1]
        if last.step.action not in READS and "NONE" in (last.expected, last.found):
            rest = compare_once(addresses, program[: last.at] + program[last.at + 1 :], pause)
            return rest._replace(notes=rest.notes | notes)
    return Result(program, expected, found, kinds, notes)


def compare(addresses: Addresses, program: Program) -> Result:
    result = compare_once(addresses, program)
    # Haste explains neither a lost record nor a dropped connection.
    if not result.kinds or any(it.field.startswith(("fault", "failure")) for it in result.kinds.values()):
        return result
    again = compare_once(addresses, program, PAUSE_S)
    again.notes.update(f"only without pauses: {kind}" for kind in result.kinds if kind not in again.kinds)
    return again


def shrink(addresses: Addresses, example: tuple[str, Result]) -> Result:
    kind, original = example
    program = original.program[: original.kinds[kind].at + 1]
    for size in (6, 2, 1):
        # The first step creates the topic.
        for end in range(len(program) - 1, 1, -size):
            candidate = program[: max(1, end - size)] + program[end:]
            if kind in compare_once(addresses, candidate).kinds:
                program = candidate
    result = compare(addresses, program)
    return result if kind in result.kinds else original
