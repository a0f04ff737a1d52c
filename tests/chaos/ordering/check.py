"""Each order reaches its last status."""

import time
from itertools import pairwise

import quorate
from common import drain, expect, sql

ORDERS = range(1, 6)

with quorate.Client() as client:
    events = client.queue("events")
    while True:  # the worker creates the queue
        try:
            events.stats()
            break
        except quorate.errors.UnknownQueueError:
            time.sleep(0.1)
    for before, after in pairwise(["placed", "paid", "packed", "shipped", "delivered"]):
        for order in ORDERS:
            events.publish({"order": order, "from": before, "to": after}, key=str(order))
    drain(events)

expect("statuses", dict(sql("SELECT id, status FROM orders")), dict.fromkeys(ORDERS, "delivered"))
