"""The client of Quorate, a replicated queue. `quorate.aio` has the same for asyncio."""

from . import aio, errors, inbox, options, outbox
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
from ._sync.workflow import Workflow
from ._workflow.attempt import Step, StepTransaction, current_step
from ._workflow.failures import Cancelled, EventTimeout, Fail, StepFailed
from ._workflow.results import Mismatch, RunDetails, RunInfo, Started, TimelineEntry
from ._workflow.run import Run
from ._workflow.scheduler import Operation
from .errors import QuorateError

__all__ = [
    "KV",
    "Batch",
    "Cancelled",
    "Client",
    "Codec",
    "Committed",
    "Consumer",
    "Delivery",
    "Discarded",
    "Entry",
    "EventTimeout",
    "Fail",
    "Failure",
    "Job",
    "Jobs",
    "Message",
    "Mismatch",
    "Operation",
    "Park",
    "Parked",
    "Pending",
    "Producer",
    "Queue",
    "QuorateError",
    "Receipt",
    "Redriven",
    "Retry",
    "Run",
    "RunDetails",
    "RunInfo",
    "Schedule",
    "Schedules",
    "Snooze",
    "Started",
    "Stats",
    "Status",
    "Step",
    "StepFailed",
    "StepTransaction",
    "Stored",
    "Subscription",
    "TimelineEntry",
    "Transaction",
    "Worker",
    "Workflow",
    "aio",
    "current_step",
    "errors",
    "inbox",
    "options",
    "outbox",
    "partition_of",
]
