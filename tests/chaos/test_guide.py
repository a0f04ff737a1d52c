"""The guide's worker charges twice, and passes with the guide's fix."""

import re
import subprocess
from pathlib import Path

import pytest

GUIDE = (Path(__file__).parents[2] / "docs/chaos.md").read_text()
WORKER, CHECK, FIX = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
COMMAND = re.search(r"^quorate chaos .*", GUIDE, re.MULTILINE).group()


def run(directory, worker, command):
    (directory / "worker.py").write_text(worker)
    (directory / "check.py").write_text(CHECK)
    command = command.replace("quorate", '"$QUORATE_BIN"', 1)
    return subprocess.run(command, shell=True, cwd=directory, capture_output=True, text=True)


def test_guide_finds_the_double_charge(tmp_path):
    done = run(tmp_path, WORKER, COMMAND.replace(" -- ", " --no-reduce -- "))
    assert done.returncode == 1, done.stderr
    assert "AssertionError: charged" in done.stdout
    assert "delivered again" in done.stdout


@pytest.mark.full
def test_fix_of_the_guide_passes(tmp_path):
    statements = iter(FIX.splitlines())
    done = run(tmp_path, re.sub(r"bank\.execute.*", lambda _: next(statements), WORKER), COMMAND)
    assert done.returncode == 0, done.stdout + done.stderr
