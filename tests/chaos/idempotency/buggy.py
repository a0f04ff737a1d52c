"""Charges each order."""

import quorate
from common import sql


def charge(order: int, cents: int, idempotency_key: str | None = None) -> None:
    """Stands for a payment provider, which ignores a request whose key it has seen."""
    sql("INSERT OR IGNORE INTO charges VALUES (?, ?, ?)", order, cents, idempotency_key)


with quorate.Client() as client:

    @client.queue("orders").worker()
    def pay(job: quorate.Job[dict[str, int]]) -> None:
        order = job.value
        # Bug: an order that is delivered again is charged again.
        charge(order["id"], order["cents"])

    pay.run()
