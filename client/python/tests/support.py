"""Waits for conditions, and runs programs."""

import os
import subprocess
import sys
import textwrap
import time
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SERVER = os.environ.get("QUORATE_BIN") or "quorate"
PATIENCE = 60


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not (found := condition()):
        assert time.monotonic() < deadline, "the condition was never met"
        time.sleep(0.02)
    return found


def take(consumer, count):
    return [consumer.receive(PATIENCE) for _ in range(count)]


def output_of(cluster, *arguments, cwd=None):
    env = {**os.environ, "QUORATE_ENDPOINT": ",".join(cluster.endpoints)}
    command = [sys.executable, *arguments]
    done = subprocess.run(command, env=env, cwd=cwd, capture_output=True, text=True, timeout=3 * PATIENCE)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@contextmanager
def program(settings, code):
    """Runs code that has `settings`, `client` and `queue`."""
    prelude = f"""
        import asyncio, os, signal, time, quorate
        signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job inherits SIG_IGN
        settings = {settings!r}
        client = quorate.Client(**settings)
        queue = client.queue("q")
    """
    command = [sys.executable, "-uc", textwrap.dedent(prelude) + textwrap.dedent(code)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
        try:
            yield child
        finally:
            child.kill()
