"""Runs the programs that prepare.sh installs."""

import os
import signal
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from conformance.harness.common import ENVIRONMENT

WORK = Path(__file__).resolve().parents[3] / "target/kafka"


def require_isolation() -> None:
    assert [name for _, name in socket.if_nameindex() if name != "lo"] == [], "run this through check.sh"


@contextmanager
def spawned(command: Sequence[str | Path], cwd: Path, /, **variables: str) -> Iterator[subprocess.Popen[str]]:
    """Ends the process and its children afterwards."""
    require_isolation()
    environment = ENVIRONMENT | variables
    with subprocess.Popen(
        command, cwd=cwd, env=environment, text=True, stdout=subprocess.PIPE, start_new_session=True
    ) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def run(command: Sequence[str | Path], cwd: Path, check: bool = True, /, **variables: str) -> str:
    """Shows and returns the output of a command. With `check`, it must succeed."""
    lines = []
    with spawned(command, cwd, **variables) as process:
        for line in process.stdout or ():
            print(line, end="", flush=True)
            lines.append(line)
        assert process.wait() == 0 or not check, f"{command[0]} failed"
    return "".join(lines)
