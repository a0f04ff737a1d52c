"""Writes an invoice for each order."""

import os
import time

from celery import Celery

from common import sql

app = Celery(broker=os.environ["QUORATE_AMQP_URL"])


# Fix: the task is acknowledged when it has finished.
@app.task(name="invoice", acks_late=True)
def invoice(order: int) -> None:
    time.sleep(3 if order < 2 else 0.2)  # stands for rendering, which is slow until caches are warm
    sql("INSERT OR IGNORE INTO invoices VALUES (?)", order)
