"""librdkafka's suite. Each test number runs in its own process, because a failure ends the process."""

import re
import subprocess
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from conformance.harness.common import ENVIRONMENT, until

from .broker import Brokers, running
from .processes import WORK, require_isolation

SOURCE, LOGS = WORK / "librdkafka", WORK / "logs"
# The tests mostly wait.
PARALLEL = 6
SECONDS_MAX = 1500


def numbers(ranges: str) -> list[str]:
    bounds = (word.split("-") for word in ranges.split())
    return [f"{number:04}" for ends in bounds for number in range(int(ends[0]), int(ends[-1]) + 1)]


# Quick mode silently leaves out most or all of these tests, so they run without it.
LONG = numbers("113 102 18 22 26 45 50 61 89 122 127 132 137")
QUICK = numbers(
    """103 30 1-3 5 7-8 11-15 17 20-21 29 31 33-36 40-42 44 48 51 54 56-57 59-60 63-65 67 69-70 73 83-86 90-93
    99 112 114 118 123 129-130 140"""
)
CLASSIC, SHARE = LONG + QUICK, numbers("170-181 184-185")
# The runner cannot exclude a subtest, only select one by a part of its name. README.md says what is left out.
SUBTESTS = {
    "0061": ["without transactions"],
    "0103": [
        "misuse_txn",
        "basic_producer_txn",
        "consumer_producer_txn",
        "fenced_txn",
        "fatal_idempo_error_without_kip360",
        "empty_txn",
        "wmark_isolation_level",
    ],
    "0137": ["with_seek", "store_offset", "different_batch", "same_batch", "eof_position"],
    # A name has the subtest's line number before its parameters.
    "0177": [f"{line}: isolation.level=read_committed" for line in (288, 362, 463, 635, 721, 810, 1010)],
}


def spread(cluster: Brokers, namespace: str) -> None:
    """Some tests expect consecutive partitions to have different leaders."""

    def leaders() -> set[str]:
        shards = cluster.http("GET", "shards")["shards"]  # type: ignore[no-untyped-call]
        return {shard["leader"] for shard in shards if shard["id"] and shard.get("leader")}

    cluster.cli("namespace", "create", namespace, "--partitions", "4", "--shards", "3", "--timeout", "60s")
    until("a leader on each node", lambda: len(leaders()) == 3)


def passes(config: Path, version: str, variables: dict[str, str], number: str) -> bool:
    if number in SUBTESTS and "SUBTESTS" not in variables:
        parts = (variables | {"SUBTESTS": name} for name in SUBTESTS[number])
        return all(passes(config, version, part, number) for part in parts)
    # -E leaves out the tests that emulate a network, and -L those that need no broker.
    command = ["./test-runner", "-E", "-L", *(["-Q"] if number in QUICK else [])]
    environment = ENVIRONMENT | {
        "LD_LIBRARY_PATH": f"{SOURCE}/src:{SOURCE}/src-cpp",
        "RDKAFKA_TEST_CONF": str(config),
        "TEST_KAFKA_VERSION": version,
        "TESTS": number,
    }
    subtest = variables.get("SUBTESTS", "")
    name = f"{number}-{re.split('[: ]', subtest)[0]}" if subtest else number
    log, start = LOGS / f"{name}.log", time.monotonic()
    with log.open("w") as file:
        status = subprocess.call(
            ["timeout", "--signal=KILL", str(SECONDS_MAX), *command],
            cwd=SOURCE / "tests",
            env=environment | variables,
            stdout=file,
            stderr=file,
        )
    report = log.read_text(errors="replace")
    # A test that skips itself also exits with 0.
    has_run = re.search(rf" {number}_\w+ +\| +PASSED", report) and (not subtest or ": PASS (" in report)
    passed = status == 0 and bool(has_run)
    verdict = "passed" if passed else f"FAILED, see {log},"
    print(f"{name} {verdict} in {time.monotonic() - start:.0f} s", flush=True)
    return passed


def suite(tests: Sequence[str], version: str, namespace: str, *arguments: str) -> int:
    """An argument is a test number, a range, or a variable for the runner, such as `TEST_DEBUG=cgrp`."""
    require_isolation()
    variables = dict(word.split("=", 1) for word in arguments if "=" in word)
    tests = numbers(" ".join(word for word in arguments if "=" not in word)) or tests
    LOGS.mkdir(exist_ok=True)
    with (
        running(3, "--kafka-partitions", "4", "--kafka-namespace", namespace) as cluster,
        tempfile.NamedTemporaryFile("w") as config,
        ThreadPoolExecutor(PARALLEL) as pool,
    ):
        if namespace != "default":
            spread(cluster, namespace)
        print(f"bootstrap.servers={cluster.bootstrap}", file=config, flush=True)
        return sum(pool.map(partial(passes, Path(config.name), version, variables), tests))
