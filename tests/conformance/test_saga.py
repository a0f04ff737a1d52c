"""One saga whose three steps run in three languages."""

import itertools
import random
import time

import pytest
from harness.entries import everywhere

STEPS = ["rust", "python", "typescript"]
ROUNDS, ORDERS_PER_ROUND = 20, 30


@pytest.mark.full
@pytest.mark.cluster("faults")
@everywhere
def test_every_order_completes_once_while_workers_and_leaders_are_killed(layout, start):
    # An order that is present at many kills must not be parked as their cause.
    queues = [layout.spread(max_deaths=1000) for _ in range(len(STEPS) + 1)]
    orders, timing = [], random.Random(1)
    prefix = f"{queues[0].name}/"

    def start_worker(step):
        worker = start(STEPS[step])
        worker.worker(queues[step], saga_next=queues[step + 1].name, session_timeout_ms=2000)
        return worker

    def kill_in_flight(step):
        """Places orders, and kills the step's worker and the leader once the step has begun one of them."""
        leader, new = (
            layout.leader(queues[step]),
            [f"{prefix}{len(orders) + n:04}" for n in range(ORDERS_PER_ROUND)],
        )
        keyed = zip(new, itertools.cycle(layout.keys))
        queues[0].add(*({"json": {"order": order}, "key": key} for order, key in keyed))
        orders.extend(new)
        while workers[step].job()["value"]["order"] not in new:
            pass
        for victim in timing.sample([workers[step], leader], 2):
            time.sleep(timing.uniform(0, 0.07))  # a step commits after about 50 ms
            victim.kill()

    workers = [start_worker(step) for step in range(len(STEPS))]
    for number in range(ROUNDS):
        step = number % len(STEPS)
        kill_in_flight(step)
        workers[step] = start_worker(step)
        layout.cluster.heal()

    layout.lift()
    for queue in queues[:-1]:
        queue.reaches(length=0, parked=0)
        queue.has(acknowledged=len(orders))
    for queue in queues:
        assert sorted(value["order"] for value in queue.values()) == orders
    # The steps are not idempotent: one that committed twice would appear twice.
    stores = [layout.entries(prefix, partition) for partition in queues[0].live()]
    records = {key: entry["value"] for store in stores for key, entry in store.items()}
    assert records == dict.fromkeys(orders, "rust;python;typescript;")

    for worker, queue in zip(workers, queues, strict=False):
        worker.close()
        queue.reaches(consumers=0)
        # Tokens count the leases, so a surplus shows that the kills interrupted this step.
        queue.add(*({"json": None, "key": key} for key in layout.keys))
        probes = [queue.http("POST", path, {})["messages"][0] for path in queue.in_each("/receive")]
        assert any(it["token"] > it["position"] for it in probes)
