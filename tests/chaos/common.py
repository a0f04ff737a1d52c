"""What the Python programs of the examples share."""

import os
import sqlite3
import sys
import time
from contextlib import closing
from typing import Any

import quorate

# A crash has status 1, and `quorate chaos` reduces a plan only while the status stays the same.
WRONG_RESULT = 10


def sql(statement: str, *values: object) -> list[Any]:
    """Runs and commits one statement in the run's database."""
    path = os.path.join(os.environ["QUORATE_CHAOS_DIR"], "shop.db")
    # A paused process can hold the lock for a long time.
    with closing(sqlite3.connect(path, timeout=60, isolation_level=None)) as database:
        database.execute("PRAGMA synchronous = OFF")  # the file is temporary
        return database.execute(statement, values).fetchall()


def drain(queue: quorate.Queue[Any]) -> None:
    """Waits until every message is acknowledged."""
    while queue.stats().length:
        time.sleep(0.1)


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        print(f"wrong {what}\nexpected: {expected}\nactual:   {actual}")
        sys.exit(WRONG_RESULT)
