"""The client for asyncio. It mirrors `quorate`, which also has the values, outcomes and errors."""

from . import inbox, outbox
from ._client import Client
from ._consumer import Batch, Consumer, Delivery
from ._kv import KV
from ._producer import Pending, Producer
from ._queue import Queue, Subscription
from ._schedules import Schedules
from ._worker import Job, Jobs, Transaction, Worker
from ._workflow import Workflow

__all__ = [
    "KV",
    "Batch",
    "Client",
    "Consumer",
    "Delivery",
    "Job",
    "Jobs",
    "Pending",
    "Producer",
    "Queue",
    "Schedules",
    "Subscription",
    "Transaction",
    "Worker",
    "Workflow",
    "inbox",
    "outbox",
]
