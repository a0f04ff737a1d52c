"""Adds rows that `quorate outbox run` publishes once their PostgreSQL transaction has committed.

The connection is an async one of psycopg, SQLAlchemy or asyncpg, and must be in a transaction.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, overload

from .. import _postgres
from .._codec import T
from .._message import Message
from .._postgres import Async
from .._transaction import BaseQueue, BaseWorkflow
from .._workflow.results import Started
from ..options import OutboxOptions

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["add", "signal", "start"]


async def add(
    connection: Async, queue: BaseQueue[T], value: T | Message[T], **options: Unpack[OutboxOptions]
) -> None:
    """Adds a message. Its key and headers must be text."""
    await _postgres.message(queue, value, options).insert_async(connection)


@overload
async def start(
    connection: Async,
    workflow: BaseWorkflow[None, Any],
    *,
    id: str | None = None,
    key: str | bytes | None = None,
) -> Started: ...
@overload
async def start(
    connection: Async,
    workflow: BaseWorkflow[T, Any],
    value: T,
    *,
    id: str | None = None,
    key: str | bytes | None = None,
) -> Started: ...
async def start(
    connection: Async,
    workflow: BaseWorkflow[Any, Any],
    value: Any = None,
    *,
    id: str | None = None,
    key: str | bytes | None = None,
) -> Started:
    """Adds the start of a run. The default id is random.

    The run is unknown until the relay has published it, and `duplicate` is always false.
    """
    row, run = _postgres.start(workflow, value, id, key)
    await row.insert_async(connection)
    return run


async def signal(
    connection: Async,
    workflow: BaseWorkflow[Any, Any],
    run: str | Started,
    event: str,
    value: object = None,
    *,
    key: str | bytes | None = None,
    signal_id: str | None = None,
) -> None:
    """Adds a signal; see `Workflow.signal`."""
    await _postgres.signal(workflow, run, event, value, key, signal_id).insert_async(connection)
