"""Celery with quorum queues. Prints the delay queues that each task has passed through."""

import sys
import time

from celery import Celery
from celery.contrib.testing.worker import start_worker

app = Celery(broker=sys.argv[1], backend="rpc://")
app.conf.update(
    task_default_queue_type="quorum",
    task_default_exchange_type="topic",
    broker_transport_options={"confirm_publish": True},
    worker_redirect_stdouts=False,
)


@app.task(bind=True)
def report(task):
    return time.time(), sorted(death["queue"] for death in task.request.get("x-death"))


with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
    for seconds in (1, 6):
        due = time.time() + seconds
        started, queues = report.apply_async(countdown=seconds).get(timeout=120)
        assert started > due - 0.1, "the task ran early"
        print(seconds, *queues, file=sys.__stdout__)
