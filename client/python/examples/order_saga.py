"""An order is reserved, charged and shipped; one that cannot be charged is cancelled.

Each step is one transaction: it acknowledges its message, writes the status and publishes the next message.
Run it beside `quorate dev`. It prints:

    order 1: shipped
    order 2: cancelled
    books still reserved: 0
"""

from dataclasses import dataclass
from datetime import timedelta

from quorate import Client, Job, Transaction

# The KV holds a limited number of keys, so one for each order must expire.
KEEP = timedelta(days=7)


@dataclass
class Order:
    id: int
    card: str


client = Client()
reserves = client.queue("saga-reserve", Order)
charges = client.queue("saga-charge", Order)
ships = client.queue("saga-ship", Order)
cancels = client.queue("saga-cancel", Order)


def step(job: Job[Order], status: str) -> Transaction:
    """Sets the status. If somebody changes it meanwhile, the handler runs again."""
    key = f"order/{job.value.id}"
    return job.transaction().require_unchanged(key, client.kv.get(key)).put(key, status, ttl=KEEP)


@reserves.worker()
def reserve(job: Job[Order]) -> Transaction:
    return (
        step(job, "reserved").put(f"reserved/{job.value.id}", "1 book", ttl=KEEP).publish(charges, job.value)
    )


@charges.worker()
def charge(job: Job[Order]) -> Transaction:
    if job.value.card == "expired":
        return step(job, "declined").publish(cancels, job.value)
    return step(job, "charged").publish(ships, job.value)


@ships.worker()
def ship(job: Job[Order]) -> Transaction:
    return step(job, "shipped").delete(f"reserved/{job.value.id}")


@cancels.worker()
def cancel(job: Job[Order]) -> Transaction:
    return step(job, "cancelled").delete(f"reserved/{job.value.id}")


def place(order: Order) -> str:
    """Returns the final status."""
    key = f"order/{order.id}"
    (version,) = client.transaction().put(key, "placed", ttl=KEEP).publish(reserves, order).commit().versions
    while entry := client.kv.wait(key, version):
        if (status := entry.json(str)) in ("shipped", "cancelled"):
            return status
        version = entry.version
    return "deleted"


if __name__ == "__main__":
    with client:
        for queue in (reserves, charges, ships, cancels):
            queue.create()
        with reserve, charge, ship, cancel:
            for order in (Order(1, "valid"), Order(2, "expired")):
                print(f"order {order.id}: {place(order)}")
        print("books still reserved:", len(list(client.kv.list("reserved/"))))
