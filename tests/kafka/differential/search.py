"""Compares many seeds, and reports an example of each kind of difference."""

import multiprocessing
from collections import defaultdict
from collections.abc import Sequence
from functools import partial

from .compare import Addresses, Result, compare, shrink
from .programs import generate
from .runner import Runner
from .versions import common

# Programs mostly wait.
WORKERS = 8


def prepare(address: str) -> None:
    """Kafka creates its coordinators when they are first looked for."""
    runner = Runner(address)
    with runner.stack:
        assert len(runner.ask("Metadata", 9, topics=[]).brokers) == 1, f"{address} must be the only broker"
        for key_type in (0, 1):
            runner.ask("FindCoordinator", 2, key=runner.group_id, key_type=key_type)
        runner.group(5)
        runner.init(1, "tx")


def show(result: Result, difference_kind: str) -> None:
    difference = result.kinds[difference_kind]
    for step, seen in zip(result.program[: difference.at], result.expected.results, strict=False):
        print(f"  {step}" + ("" if seen.get("error", "NONE") == "NONE" else f" -> {seen['error']}"))
    print(f"  {difference.step}")
    print(
        f"      Kafka:   {difference.expected!r:.600}\n      Quorate: {difference.found!r:.600}", flush=True
    )


def search(addresses: Addresses, seeds: Sequence[int], shrinking: bool) -> dict[str, list[int]]:
    """Prints a report, and returns the seeds of each kind of difference that is not deliberate."""
    for address in addresses:
        prepare(address)
    programs = map(partial(generate, versions=common(*addresses)), seeds)
    failed: dict[str, list[int]] = defaultdict(list)
    noted: dict[str, list[int]] = defaultdict(list)
    with multiprocessing.get_context("fork").Pool(WORKERS) as pool:
        results = dict(zip(seeds, pool.imap(partial(compare, addresses), programs), strict=True))
        for seed, result in results.items():
            for kind in result.kinds:
                failed[kind].append(seed)
            for note in result.notes:
                noted[note].append(seed)
        shortest = {kind: min((results[it].kinds[kind].at, it) for it in failed[kind])[1] for kind in failed}
        examples = [(kind, results[seed]) for kind, seed in sorted(shortest.items())]
        shown = pool.imap(partial(shrink, addresses), examples) if shrinking else (it for _, it in examples)
        for (kind, _), result in zip(examples, shown, strict=True):
            print(f"\nseed {shortest[kind]}: {kind}")
            show(result, kind)
    print(f"\n{sum(bool(it.kinds) for it in results.values())} of {len(results)} programs differ")
    for kind, group in [*sorted(failed.items()), *sorted(noted.items())]:
        print(f"{len(group):5}  {kind} (seeds {','.join(map(str, group[:5]))})")
    # A broker that deletes nothing breaks no rule, so show that the rules were put to use.
    kafka = sum(it.expected.cleaned for it in results.values())
    quorate = sum(it.found.cleaned for it in results.values())
    print(f"Retention and compaction deleted {kafka} records in Kafka, and {quorate} in Quorate")
    return dict(failed)
