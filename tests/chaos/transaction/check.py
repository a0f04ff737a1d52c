"""Each order is reserved, and has one shipment."""

import quorate
from common import drain, expect, sql

with quorate.Client() as client:
    orders = client.queue("orders", int)
    for order in range(20):
        orders.publish(order)
    drain(orders)
    shipped = [message.value for message in client.queue("shipments", int).read("earliest")]

reserved = [order for (order,) in sql("SELECT order_id FROM reservations")]
expect("reservations", sorted(reserved), list(range(20)))
expect("shipments", sorted(shipped), list(range(20)))
