"""The client of Quorate, a replicated queue. `quorate.aio` has the same for asyncio."""

from . import aio, errors, options
from ._codec import Codec
from ._message import Message, Park, Retry, Snooze
from ._results import Committed, Entry, Receipt, Redriven, Stats
from ._sync.client import KV, Client
from ._sync.consumer import Batch, Consumer, Delivery
from ._sync.producer import Pending, Producer
from ._sync.queue import Queue, Subscription
from ._sync.worker import Job, Transaction, Worker
from .errors import QuorateError

__all__ = [
    "KV",
    "Batch",
    "Client",
    "Codec",
    "Committed",
    "Consumer",
    "Delivery",
    "Entry",
    "Job",
    "Message",
    "Park",
    "Pending",
    "Producer",
    "Queue",
    "QuorateError",
    "Receipt",
    "Redriven",
    "Retry",
    "Snooze",
    "Stats",
    "Subscription",
    "Transaction",
    "Worker",
    "aio",
    "errors",
    "options",
]
