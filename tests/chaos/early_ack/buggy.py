"""Writes an invoice for each order."""

import os
import time

from celery import Celery

from common import sql

app = Celery(broker=os.environ["QUORATE_AMQP_URL"])


# Bug: by default, Celery acknowledges a task when it starts.
@app.task(name="invoice")
def invoice(order: int) -> None:
    time.sleep(3 if order < 2 else 0.2)  # stands for rendering, which is slow until caches are warm
    sql("INSERT OR IGNORE INTO invoices VALUES (?)", order)
