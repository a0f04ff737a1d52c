"""The outbox and inbox helpers of the TypeScript client. The cases are in helpers.mjs."""

import subprocess
from pathlib import Path

import pytest
from conformance.harness.common import PATIENCE

from test_helpers_python import application_url, hashed, webhook_ids


def run(case, commands, database):
    place = [commands.environment[name] for name in ("QUORATE_ENDPOINT", "QUORATE_NAMESPACE")]
    script = Path(__file__).with_name("helpers.mjs")
    command = ["node", script, case, database.url, application_url(database), *place]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert done.returncode == 0, done.stderr
    # Only a caller that does not wait makes node-postgres warn of overlapping queries.
    assert case == "forgotten_await" or not done.stderr


@pytest.mark.parametrize("case", ["commit_and_rollback", "start_and_signal"])
def test_with_a_relay(commands, database, relay, case):
    run(case, commands, database)


@pytest.mark.parametrize(
    "case",
    ["forgotten_await", "autocommit_and_pools", "invalid_arguments", "concurrent_claims", "claim_a_step"],
)
def test_without_a_relay(commands, database, case):
    run(case, commands, database)


def test_deliveries_and_jobs_are_claimed_by_the_key_of_the_rust_client(commands, database, endpoint):
    expected = webhook_ids(commands, endpoint)
    run("claim_messages", commands, database)
    assert {hashed(id) for (id,) in database.sql("SELECT id FROM quorate_inbox")} == expected
