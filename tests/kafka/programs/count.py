"""Counts the records of each key with Quix Streams, and writes every new count."""

import sys

from quixstreams import Application


def count(_, state):
    total = state.get("total", 0) + 1
    state.set("total", total)
    return total


app = Application(
    broker_address=sys.argv[1],
    state_dir=sys.argv[2],
    consumer_group="counter",
    auto_offset_reset="earliest",
    processing_guarantee="exactly-once",
    # The successor of a killed process waits for both timeouts, which default to 45 and 60 seconds.
    consumer_extra_config={"session.timeout.ms": 6000},
    producer_extra_config={"transaction.timeout.ms": 15000},
    commit_interval=1,
)
app.dataframe(app.topic("words")).apply(count, stateful=True).to_topic(app.topic("counts"))
app.run()
