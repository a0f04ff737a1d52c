"""An application of outbox, workflow, push and inbox survives `quorate chaos`."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from harness.postgres import free_port

WORKERS = ["python worker.py", "python bank.py", "quorate outbox run", "quorate push charges"]


@pytest.fixture
def shop(tmp_path):
    return shutil.copytree(Path(__file__).with_name("shop"), tmp_path / "shop")


def chaos(shop, postgres, *options):
    port = free_port()
    environment = os.environ | {
        "QUORATE_POSTGRES": postgres.create_database().url,
        "QUORATE_PUSH_TO": f"http://127.0.0.1:{port}/",
        "QUORATE_PUSH_SECRET": "whsec_" + "A" * 32,
        "BANK_PORT": str(port),
    }
    command = ["quorate", "chaos", "--setup=python database.py", "-o", "json", *options]
    command += [*(f"--worker={worker}" for worker in WORKERS), "--", "python", "check.py"]
    done = subprocess.run(command, cwd=shop, env=environment, capture_output=True, text=True)
    assert done.returncode in (0, 1), done.stdout + done.stderr
    return json.loads(done.stdout)


def test_the_application_survives_kills_and_lost_responses(shop, postgres):
    report = chaos(shop, postgres, "--faults=lose-response@2,kill-before-ack@5,kill-leader@20")
    assert report["passed"], report["output"]["check"]
    assert report["faults_injected"] == 3


def test_the_check_fails_without_the_inbox(shop, postgres):
    worker = shop / "worker.py"
    worker.write_text(worker.read_text().replace("inbox.claim(connection, job)", "True"))
    bank = shop / "bank.py"
    bank.write_text(bank.read_text().replace('self.headers["webhook-id"]', "os.urandom(8).hex()"))
    report = chaos(shop, postgres, "--no-reduce", "--faults=kill-before-ack@1")
    assert "assert ledger ==" in report["output"]["check"]


@pytest.mark.full
@pytest.mark.timeout(3600)
def test_the_application_survives_every_seed(shop, postgres, pytestconfig):
    report = chaos(shop, postgres, f"--seeds={pytestconfig.getoption('--seeds')}")
    assert report["passed"], report["output"]["check"]
    assert report["faults_injected"] > 0
