"""Places orders. Each must be charged and shipped once, in the order of its customer."""

import time

import psycopg
from database import URL

import quorate
from quorate import outbox

with quorate.Client() as client, psycopg.connect(URL) as connection:
    checkout, expected = client.workflow("checkout"), []
    for number in range(16):
        customer = f"c{number % 3}"
        connection.execute("INSERT INTO orders VALUES (%s, %s)", [number, customer])
        outbox.start(
            connection, checkout, {"id": number, "customer": customer}, id=f"o-{number}", key=customer
        )
        if number % 5 == 4:
            connection.rollback()
        else:
            connection.commit()
            expected += [(customer, number, "charged"), (customer, number, "shipped")]
        time.sleep(0.1)

    while checkout.counts()["completed"] < len(expected) / 2:
        time.sleep(0.1)
    ledger = connection.execute(
        "SELECT customer, number, kind FROM ledger ORDER BY customer, serial"
    ).fetchall()
    assert ledger == sorted(expected), ledger
    assert all(run.unread == 0 for run in checkout.runs())
    failed = connection.execute("SELECT error FROM quorate_outbox WHERE attempts > 0").fetchall()
    assert not failed, failed
