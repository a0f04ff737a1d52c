"""The workflow, and a handler that writes to the database."""

from typing import Any

import psycopg
from database import URL, record

import quorate
from quorate import inbox

client = quorate.Client()
charges, shipments = client.queue("charges"), client.queue("shipments")


@client.workflow("checkout")
async def checkout(run: quorate.Run, order: dict[str, Any]) -> None:
    await run.step(charges, order)
    assert await run.event("paid") == order["id"]
    await run.step(shipments, order)


@shipments.worker()
def ship(job: quorate.Job[Any]) -> None:
    with psycopg.connect(URL) as connection:
        if inbox.claim(connection, job):
            record(connection, "shipped", job.value)


client.run(checkout.worker(), ship)
