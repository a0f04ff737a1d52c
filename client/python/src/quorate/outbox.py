"""Adds rows that `quorate outbox run` publishes once their PostgreSQL transaction has committed.

The connection is one of psycopg 2 or 3, SQLAlchemy or Django, and must be in a transaction.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, overload

from . import _postgres
from ._codec import T
from ._message import Message
from ._postgres import Blocking
from ._transaction import BaseQueue, BaseWorkflow
from ._workflow.results import Started
from .options import OutboxOptions

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["add", "signal", "start"]


def add(
    connection: Blocking, queue: BaseQueue[T], value: T | Message[T], **options: Unpack[OutboxOptions]
) -> None:
    """Adds a message. Its key and headers must be text."""
    _postgres.message(queue, value, options).insert(connection)


@overload
def start(
    connection: Blocking,
    workflow: BaseWorkflow[None, Any],
    *,
    id: str | None = None,
    key: str | bytes | None = None,
) -> Started: ...
@overload
def start(
    connection: Blocking,
    workflow: BaseWorkflow[T, Any],
    value: T,
    *,
    id: str | None = None,
    key: str | bytes | None = None,
) -> Started: ...
def start(
    connection: Blocking,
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
    row.insert(connection)
    return run


def signal(
    connection: Blocking,
    workflow: BaseWorkflow[Any, Any],
    run: str | Started,
    event: str,
    value: object = None,
    *,
    key: str | bytes | None = None,
    signal_id: str | None = None,
) -> None:
    """Adds a signal; see `Workflow.signal`."""
    _postgres.signal(workflow, run, event, value, key, signal_id).insert(connection)
