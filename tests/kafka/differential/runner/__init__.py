"""Runs a program on one broker. Any order of steps is valid, so that programs can shrink."""

import time
from contextlib import suppress
from typing import NamedTuple

from ..steps import Program, Table
from .groups import Groups
from .reading import Reading
from .writing import Writing

# After one of these differs, the brokers are still in the same state.
READS = ("metadata", "settings", "fetch", "audit", "offset", "transaction", "heartbeat", "committed", "group")


class Runner(Writing, Reading, Groups):
    pass


class Trace(NamedTuple):
    results: list[Table]
    cleaned: int  # records that retention and compaction have deleted


def run(address: str, program: Program, pause: float) -> Trace:
    runner, results = Runner(address), []
    with runner.stack:
        try:
            for step in program:
                results.append(getattr(runner, step.action)(step.version, **step.fields))
                time.sleep(0 if step.action in READS else pause)
        except (OSError, AssertionError) as error:
            results.append({"failure": str(error)})
        cleaned = sum(len(it.gone) for it in runner.ledgers.values())
        with suppress(OSError):
            runner.link = runner.connect()
            runner.abort_all()
            runner.disband()
            runner.delete_all()
    return Trace(results, cleaned)
