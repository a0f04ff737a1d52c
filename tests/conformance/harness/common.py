"""Deadlines, encoding and the environment of child processes."""

import base64
import os
import time
from urllib.parse import urlencode

# Seconds. Only a failing test waits this long.
PATIENCE = 60
HOUR_MS = 3_600_000
# The developer's own settings and credentials must not reach a test.
ENVIRONMENT = {name: os.environ[name] for name in ("PATH", "HOME", "LD_LIBRARY_PATH") if name in os.environ}


def until(what, look):
    """Returns the first true result of `look`."""
    deadline, pause = time.monotonic() + PATIENCE, 0.01
    while not (found := look()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {PATIENCE} s for {what}")
        time.sleep(pause)
        pause = min(1.5 * pause, 0.2)
    return found


def with_query(path: str, **parameters: object) -> str:
    query = urlencode({name: value for name, value in parameters.items() if value is not None})
    return f"{path}{'&' if '?' in path else '?'}{query}" if query else path


def b64(data):
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def pick(fields, *names):
    return tuple(fields[name] for name in names)
