"""`quorate chaos` finds each example's bug, and nothing in its corrected version."""

import json
import os
import shlex
import subprocess
import time

import pytest

from common import WRONG_RESULT

WORKERS = {
    "idempotency": "python -m idempotency.{}",
    "early_ack": "celery -A early_ack.{} worker --concurrency 2",
    "transaction": 'node "$CHAOS_JS/transaction/{}.mjs"',
    "fencing": "python -m fencing.{}",
    "publish_retry": "python -m publish_retry.{}",
    "ordering": 'node "$CHAOS_JS/ordering/{}.mjs"',
}
# The other two bugs show only if a new worker starts soon enough, which a busy machine may prevent.
PLANS = {
    "idempotency": "kill-before-ack@1:0ms",
    "early_ack": "kill-after-ack@1:0ms",
    "transaction": "kill-before-ack@1:0ms",
    "publish_retry": "lose-response@1",
}


def programs(example, version):
    worker = WORKERS[example].format(version)
    setup, check = f"python -m {example}.setup", ["python", "-m", f"{example}.check"]
    return ["--setup", setup, "--worker", worker, "--", *check]


@pytest.fixture
def chaos(tmp_path):
    def run(*arguments):
        command = [os.environ["QUORATE_BIN"], "chaos", "-o", "json", *arguments]
        if "--report-dir" not in arguments:
            command[2:2] = ["--report-dir", tmp_path]
        done = subprocess.run(command, stdout=subprocess.PIPE, text=True)
        report = json.loads(done.stdout)
        if not report["passed"]:
            # Only the check's verdict counts, not a timeout or a crash.
            assert done.returncode == report["status"] == WRONG_RESULT, done.stdout
            assert not report["exited"], done.stdout
        return report

    return run


@pytest.mark.parametrize("example", PLANS)
def test_plan_finds_the_bug(chaos, example):
    assert not chaos("--faults", PLANS[example], "--repeat", "5", *programs(example, "buggy"))["passed"]


@pytest.mark.parametrize("example", PLANS)
def test_fix_passes_the_plan(chaos, example):
    report = chaos("--faults", PLANS[example], *programs(example, "fixed"))
    assert report["passed"], json.dumps(report)
    assert report["faults_injected"] == 1


@pytest.mark.full
@pytest.mark.parametrize("example", WORKERS)
def test_bug_is_hidden_without_faults(chaos, example):
    report = chaos("--faults", "none", "--repeat", "3", *programs(example, "buggy"))
    assert report["passed"], json.dumps(report)


@pytest.mark.full
@pytest.mark.parametrize("example", WORKERS)
def test_seed_finds_the_bug_and_its_command_repeats_it(chaos, example):
    began = time.monotonic()
    report = chaos("--seeds", "20", *programs(example, "buggy"))
    assert not report["passed"]
    print(f"seed {report['seed']}, reduced in {time.monotonic() - began:.0f} s to: {report['command']}")
    assert report["faults"]
    program, subcommand, *arguments = shlex.split(report["command"])
    assert (program, subcommand) == ("quorate", "chaos")
    failures = sum(not chaos(*arguments)["passed"] for _ in range(10))
    print(f"failed again in {failures} of 10 runs")
    assert failures >= 9


@pytest.mark.full
@pytest.mark.parametrize("example", WORKERS)
def test_fix_passes_every_seed(chaos, example, pytestconfig):
    seeds = pytestconfig.getoption("--fixed-seeds")
    report = chaos("--seeds", seeds, *programs(example, "fixed"))
    assert report["passed"], json.dumps(report)
    assert report["runs"] == int(seeds)
    assert report["faults_injected"] > 0
