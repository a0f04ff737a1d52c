"""Stores the latest price of each item. The queue keeps an item's prices in order."""

import time

import quorate
from common import sql

with quorate.Client() as client:

    @client.queue("prices").worker()
    def store(job: quorate.Job[tuple[str, int]]) -> None:
        item, cents = job.value
        time.sleep(0.1)  # stands for a call to a tax service
        # Fix: a later delivery has a greater token, so the database refuses a stale write.
        update = "UPDATE prices SET cents = ?, token = ? WHERE item = ? AND token < ?"
        sql(update, cents, job.token, item, job.token)

    store.run()
