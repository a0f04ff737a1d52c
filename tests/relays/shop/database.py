"""The shop's tables and settings. As a script, it prepares an empty shop."""

import os
import subprocess

import psycopg

import quorate

URL = os.environ["QUORATE_POSTGRES"]
SCHEMA = """
    DROP SCHEMA public CASCADE;
    CREATE SCHEMA public;
    CREATE TABLE orders (id int PRIMARY KEY, customer text);
    CREATE TABLE ledger (serial serial, kind text, customer text, number int)"""


def record(connection: psycopg.Connection, kind: str, order: dict[str, object]) -> None:
    """Has no unique key, so only the inbox prevents a repeat."""
    statement = "INSERT INTO ledger (kind, customer, number) VALUES (%s, %s, %s)"
    connection.execute(statement, [kind, order["customer"], order["id"]])


if __name__ == "__main__":
    with psycopg.connect(URL) as connection:
        connection.execute(SCHEMA)
    subprocess.run(["quorate", "outbox", "init"], check=True)
    with quorate.Client() as client:
        client.queue("charges").create(lease=2)
        client.queue("shipments").create(order="key")
    subprocess.run(["quorate", "workflow", "create", "checkout"], check=True)
