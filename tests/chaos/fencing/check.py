"""Each item ends with the price that was published last."""

import quorate
from common import drain, expect, sql

ITEMS = ["book", "lamp", "pen"]

with quorate.Client() as client:
    prices = client.queue("prices")
    for cents in range(100, 600, 100):
        for item in ITEMS:
            prices.publish([item, cents], key=item)
    drain(prices)

expect("prices", dict(sql("SELECT item, cents FROM prices")), dict.fromkeys(ITEMS, 500))
