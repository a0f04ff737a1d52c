"""One saga whose three steps run in three languages."""

import random
import time

import pytest
from harness.cluster import running
from harness.queue import Queue

STEPS = ["rust", "python", "typescript"]
ROUNDS, ORDERS_PER_ROUND = 20, 30


@pytest.fixture
def cluster():
    with running(3) as cluster:
        yield cluster


@pytest.mark.full
def test_every_order_completes_once_while_workers_and_leaders_are_killed(cluster, start):
    # An order that is present at many kills must not be parked as their cause.
    queues = [Queue(cluster, max_deaths=1000) for _ in range(len(STEPS) + 1)]
    orders, timing = [], random.Random(1)

    def start_worker(step):
        worker = start(STEPS[step])
        worker.worker(queues[step], saga_next=queues[step + 1].name, session_timeout_ms=2000)
        return worker

    def kill_in_flight(step):
        """Places orders, and kills the step's worker and the leader once the step has begun one of them."""
        leader, new = cluster.leader(), [f"order/{len(orders) + n:04}" for n in range(ORDERS_PER_ROUND)]
        queues[0].add(*({"json": {"order": order}} for order in new))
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
        cluster.heal()

    for queue in queues[:-1]:
        queue.reaches(length=0, parked=0)
        queue.has(acknowledged=len(orders))
    for queue in queues:
        assert sorted(value["order"] for value in queue.values()) == orders
    # The steps are not idempotent: one that committed twice would appear twice.
    records = {key: entry["value"] for key, entry in cluster.entries("order/").items()}
    assert records == dict.fromkeys(orders, "rust;python;typescript;")

    for worker, queue in zip(workers, queues, strict=False):
        worker.close()
        queue.reaches(consumers=0)
        # Tokens count the leases, so a surplus shows that the kills interrupted this step.
        [probe] = queue.fill(1).http("POST", "/receive", {})["messages"]
        assert probe["token"] > probe["position"]
