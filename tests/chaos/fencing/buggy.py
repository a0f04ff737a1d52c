"""Stores the latest price of each item. The queue keeps an item's prices in order."""

import time

import quorate
from common import sql

with quorate.Client() as client:

    @client.queue("prices").worker()
    def store(job: quorate.Job[tuple[str, int]]) -> None:
        item, cents = job.value
        time.sleep(0.1)  # stands for a call to a tax service
        # Bug: a worker that stalled and lost its lease overwrites its successor's prices.
        sql("UPDATE prices SET cents = ? WHERE item = ?", cents, item)

    store.run()
