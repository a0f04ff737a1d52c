"""The client of Quorate, a replicated queue. `quorate.aio` has the same for asyncio."""

from . import aio, errors, options
from ._codec import Codec
from ._message import Message, Park, Retry, Snooze
from ._partitions import partition_of
from ._reading import Parked, Stored
from ._results import Committed, Discarded, Entry, Receipt, Redriven, Schedule, Stats
from ._status import Failure, Status
from ._sync.client import KV, Client
from ._sync.consumer import Batch, Consumer, Delivery
from ._sync.producer import Pending, Producer
from ._sync.queue import Queue, Subscription
from ._sync.schedules import Schedules
from ._sync.worker import Job, Jobs, Transaction, Worker
from .errors import QuorateError

__all__ = [
    "KV",
    "Batch",
    "Client",
    "Codec",
    "Committed",
    "Consumer",
    "Delivery",
    "Discarded",
    "Entry",
    "Failure",
    "Job",
    "Jobs",
    "Message",
    "Park",
    "Parked",
    "Pending",
    "Producer",
    "Queue",
    "QuorateError",
    "Receipt",
    "Redriven",
    "Retry",
    "Schedule",
    "Schedules",
    "Snooze",
    "Stats",
    "Status",
    "Stored",
    "Subscription",
    "Transaction",
    "Worker",
    "aio",
    "errors",
    "options",
    "partition_of",
]
