"""Each order gets an invoice."""

import os
import time

from celery import Celery

import quorate
from common import drain, expect, sql

options = {"confirm_publish": True}
with Celery(broker=os.environ["QUORATE_AMQP_URL"], broker_transport_options=options) as app:
    for order in range(10):
        # A retry may store the task twice, which is harmless because it is idempotent.
        app.send_task("invoice", [order], retry_policy={"max_retries": None})

with quorate.Client() as client:
    drain(client.queue("celery"))

# Tasks that were acknowledged early may still be running.
for _ in range(50):
    invoiced = [order for (order,) in sql("SELECT order_id FROM invoices ORDER BY order_id")]
    if len(invoiced) == 10:
        break
    time.sleep(0.1)
expect("invoices", invoiced, list(range(10)))
