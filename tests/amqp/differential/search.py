"""Compares many seeds, and shrinks an example of each kind of difference."""

import multiprocessing
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

from .compare import END, Difference, differences
from .deliberate import EXCUSES, excuse, for_rabbitmq, rewritten
from .programs import Program, Step, Table, generate
from .runner import Trace, run

WORKERS = 4
# A difference may only mean that a poll came too early, so it must survive runs with more patience.
PATIENCES = (1, 2, 6)
OPTIONAL = ("priority", "mandatory", "multiple", "no_ack", "global_qos", "exclusive")


class Ports(NamedTuple):
    reference: int
    subject: int


class Result(NamedTuple):
    program: Program
    expected: Trace
    found: Trace
    differences: list[Difference]
    repeated: bool
    excuses: frozenset[str] = frozenset()

    def kinds(self) -> dict[str, Difference]:
        """The first difference of each kind that is not deliberate."""
        return {it.kind: it for it in reversed(self.differences) if not excuse(self.program, it)}


def compare(ports: Ports, program: Program, patiences: tuple[int, ...] = PATIENCES) -> Result:
    """If the brokers part deliberately, goes on with a program that avoids the cause."""
    excuses: set[str] = set()
    while True:
        result = compare_as_it_is(ports, program, patiences)
        guides = [excuse(program, it) for it in result.differences]
        excuses.update(filter(None, guides))
        if not guides or not guides[-1] or result.kinds() or not result.differences[-1].parts:
            return result._replace(excuses=frozenset(excuses))
        program = EXCUSES[guides[-1]].avoid(program, result.differences[-1])


def compare_as_it_is(ports: Ports, program: Program, patiences: tuple[int, ...]) -> Result:
    previous: list[Difference] = []
    for patience in patiences:
        expected = run(ports.reference, for_rabbitmq(program), patience)
        same_broker = ports.subject == ports.reference
        found = rewritten(run(ports.subject, for_rabbitmq(program) if same_broker else program, patience))
        result = Result(program, expected, found, differences(program, expected, found), bool(previous))
        # A hang or a dropped connection is never the fault of a poll.
        if not result.kinds() or result.differences == previous or "failure" in found[-1]:
            break
        previous = result.differences
    return result


def simpler(step: Step) -> Iterator[tuple[str, str | None]]:
    for name, value in step.fields.items():
        if isinstance(value, dict):
            yield from ((name, key) for key in value)
        elif name in OPTIONAL:
            yield name, None


def without(step: Step, name: str, key: str | None) -> Step:
    fields = dict(step.fields)
    value = fields.pop(name)
    if key and len(value) > 1:
        fields[name] = {it: value[it] for it in value if it != key}
    return Step(step.action, fields)


def shrink(ports: Ports, example: tuple[str, Result]) -> Result:
    kind, original = example
    program = original.program

    def attempt(candidate: Program) -> None:
        nonlocal program
        if kind in compare(ports, candidate, PATIENCES[:1]).kinds():
            program = candidate

    attempt(program[: original.kinds()[kind].at + 1])
    for size in (4, 1):
        for at in reversed(range(0, len(program), size)):
            attempt(program[:at] + program[at + size :])
    for at, step in enumerate(program):
        for name, key in simpler(step):
            attempt([*program[:at], without(program[at], name, key), *program[at + 1 :]])
    result = compare(ports, program)
    return result if kind in result.kinds() else original


def news(seen: Table, before: Table) -> Table:
    """Leaves out the counts that did not change."""
    return {name: it for name, it in seen.items() if isinstance(it, list) or it != before.get(name, 0)}


def show(result: Result, last: int) -> None:
    steps = zip([*result.program, END][: last + 1], result.expected, result.found, strict=False)
    before: tuple[Table, Table] = {}, {}
    for step, expected, found in steps:
        print(f"  {step}")
        if expected != found:
            print(f"      RabbitMQ: {news(expected, before[0])}\n      Quorate:  {news(found, before[1])}")
        elif same := news(expected, before[0]):
            print(f"      both: {same}")
        before = expected, found


def search(ports: Ports, seeds: Sequence[int], shrinking: bool = True) -> dict[str, list[int]]:
    """Prints a report, and returns the seeds of each kind of difference that is not deliberate."""
    failed: dict[str, list[int]] = defaultdict(list)
    excused: dict[str, list[int]] = defaultdict(list)
    with multiprocessing.get_context("fork").Pool(WORKERS) as pool:
        results = dict(zip(seeds, pool.imap(partial(compare, ports), map(generate, seeds)), strict=True))
        for seed, result in results.items():
            for kind in result.kinds():
                failed[kind].append(seed)
            for guide in result.excuses:
                excused[guide].append(seed)
        shortest = {
            kind: min((results[it].kinds()[kind].at, it) for it in failed[kind])[1] for kind in failed
        }
        examples = [(kind, results[seed]) for kind, seed in sorted(shortest.items())]
        shrunken = pool.imap(partial(shrink, ports), examples) if shrinking else (it for _, it in examples)
        for (kind, _), result in zip(examples, shrunken, strict=True):
            print(f"\nseed {shortest[kind]}: {kind}", flush=True)
            show(result, result.kinds()[kind].at)
    differing = {seed for group in failed.values() for seed in group}
    print(f"\n{len(differing)} of {len(seeds)} programs differ")
    groups = failed | {f"deliberate: {guide}": group for guide, group in excused.items()}
    groups["agreed only when repeated"] = [it for it in seeds if results[it].repeated and it not in differing]
    for kind, group in sorted(groups.items(), key=lambda it: -len(it[1])):
        if group:
            print(f"{len(group):5}  {kind} (seeds {' '.join(map(str, group[:8]))})")
    return dict(failed)
