"""Cron schedules."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .._codec import Raw, T
from .._link import Link
from .._message import BaseMessage, Message, outgoing
from .._results import Schedule
from .._transaction import BaseQueue, queue_name
from .._wire import boolean, optional_moment, text
from ..options import MessageOptions

if TYPE_CHECKING:
    from typing_extensions import Unpack


class Schedules:
    """The namespace's schedules. Each occurrence publishes exactly one message."""

    def __init__(self, link: Link) -> None:
        self._link = link

    async def put(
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
        data = bytearray()
        new = {
            "name": text("a schedule's name", name),
            "cron": text("cron", cron),
            "time_zone": text("time_zone", time_zone),
            "skip_missed": boolean("skip_missed", skip_missed),
            "queue": queue_name(queue),
            "content_type": queue._codec.content_type,
            # The occurrences do not belong to the trace that set them up.
            "message": outgoing(queue._codec, value, options, data, traced=False),
        }
        return _schedule(*await self._link.call("schedules", {"put": new}, data))

    async def delete(self, name: str) -> None:
        """Deletes the schedule if it exists."""
        await self._link.call("schedules", {"delete": text("a schedule's name", name)})

    async def list(self) -> list[Schedule]:
        """Returns them in the order of their names."""
        found, data = await self._link.call("schedules", "list")
        return [_schedule(one, data) for one in found]


def _schedule(wire: dict[str, Any], data: bytes) -> Schedule:
    message = BaseMessage(Raw(), wire["message"], data)
    return Schedule(
        **{name: wire[name] for name in ("name", "cron", "time_zone", "skip_missed", "queue", "problem")},
        **{name: getattr(message, name) for name in ("body", "key", "subject", "headers")},
        next_at=optional_moment(wire["next_ms"]),
        last_at=optional_moment(wire["last_ms"]),
    )
