"""Cron schedules."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .. import aio
from .._codec import T
from .._link import block
from .._message import Message
from .._results import Schedule
from .._transaction import BaseQueue
from ..options import MessageOptions

if TYPE_CHECKING:
    from typing_extensions import Unpack


class Schedules:
    """The namespace's schedules. Each occurrence publishes exactly one message."""

    def __init__(self, core: aio.Schedules) -> None:
        self._core = core

    def put(
        self,
        name: str,
        cron: str,
        queue: BaseQueue[T],
        value: T | Message[T],
        *,
        time_zone: str = "UTC",
        skip_missed: bool = False,
        **options: Unpack[MessageOptions],
    ) -> Schedule:
        """Creates or replaces a schedule. Calling it at every start does not move the next occurrence."""
        put = self._core.put
        return block(put(name, cron, queue, value, time_zone=time_zone, skip_missed=skip_missed, **options))

    def delete(self, name: str) -> None:
        """Deletes the schedule if it exists."""
        block(self._core.delete(name))

    def list(self) -> list[Schedule]:
        """Returns them in the order of their names."""
        return block(self._core.list())
