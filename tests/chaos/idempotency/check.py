"""Each order is charged once."""

import quorate
from common import drain, expect, sql

with quorate.Client() as client:
    orders = client.queue("orders")
    for order in range(20):
        orders.publish({"id": order, "cents": 1250})
    drain(orders)

charged = [order for (order,) in sql("SELECT order_id FROM charges")]
expect("charges", sorted(charged), list(range(20)))
