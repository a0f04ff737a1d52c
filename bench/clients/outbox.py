"""Measures the PostgreSQL outbox, and prints a Markdown table. README.md has the method."""

import argparse
import os
import re
import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

import psycopg

import quorate

INSERT = "INSERT INTO quorate_outbox (queue, key, body) VALUES ('bulk', random()::text, repeat('1', 200))"
BACKLOG = 300_000
LONE_ROWS = 200


def rows(database: psycopg.Connection) -> int:
    [(count,)] = database.execute("SELECT count(*) FROM quorate_outbox")
    return int(count)


def seconds_until_empty(database: psycopg.Connection) -> float:
    began = time.monotonic()
    while database.execute("SELECT FROM quorate_outbox ORDER BY serial DESC LIMIT 1").rowcount:
        time.sleep(0.005)
    return time.monotonic() - began


@contextmanager
def relay(address: str) -> Iterator[None]:
    command = [os.environ["QUORATE_BIN"], "outbox", "run", "--postgres", address]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stderr
            assert "relaying" in process.stderr.readline()
            yield
        finally:
            process.terminate()


def commits_per_second(address: str, seconds: int) -> float:
    command = [
        "pgbench",
        "--no-vacuum",
        "--client=32",
        f"--time={seconds}",
        "--protocol=prepared",
        "--file=-",
    ]
    done = subprocess.run([*command, address], input=INSERT, capture_output=True, text=True, check=True)
    return float(re.findall(r"tps = ([\d.]+)", done.stdout)[0])


def lone_delay_ms(database: psycopg.Connection, client: quorate.Client) -> float:
    delays = []
    with client.queue("lone").consumer() as consumer:
        deliveries = iter(consumer)
        for _ in range(LONE_ROWS):
            time.sleep(0.3)  # the relay is back to its slowest polling
            began = time.monotonic()
            database.execute("INSERT INTO quorate_outbox (queue, body) VALUES ('lone', '1')")
            delivery = next(deliveries)
            delays.append(1000 * (time.monotonic() - began))
            delivery.ack()
    return statistics.median(delays)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("postgres")
    parser.add_argument("--seconds", type=int, default=10)
    args = parser.parse_args()
    with quorate.Client() as client, psycopg.connect(args.postgres, autocommit=True) as database:
        client.queue("bulk").create()
        client.queue("lone").create()
        with relay(args.postgres):
            delay = lone_delay_ms(database, client)
            rate = commits_per_second(args.postgres, args.seconds)
            left = rows(database)
            seconds_until_empty(database)
        database.execute(INSERT.replace("VALUES (", "SELECT ")[:-1] + f" FROM generate_series(1, {BACKLOG})")
        with relay(args.postgres):
            drain = BACKLOG / seconds_until_empty(database)
    print("| Outbox | |\n|---|--:|")
    print(f"| Median time from the insert of a lone row to its consumer | {delay:.1f} ms |")
    print(f"| Commits of 32 writers | {rate:.0f}/s |")
    print(f"| Rows left when they stop | {left} |")
    print(f"| Draining a backlog | {drain:.0f}/s |")


if __name__ == "__main__":
    main()
