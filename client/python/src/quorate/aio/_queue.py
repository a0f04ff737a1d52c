"""Queues and subscriptions."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, cast, overload

from .. import _wire
from .._codec import Codec, T, decode, json_codec, schema_text
from .._job import Handled
from .._link import Link
from .._message import Message, outgoing
from .._reading import LogPages, Parked, ParkedPages, Stored
from .._resource import Opening
from .._results import Discarded, Receipt, Redriven, Stats
from .._status import Status, status
from .._transaction import BaseQueue
from ..errors import ConfigError, UnknownSubscriptionError
from ..options import (
    ConsumerOptions,
    Duration,
    MessageOptions,
    ProducerOptions,
    QueueOptions,
    Selector,
    Start,
    SubscriptionOptions,
    WorkerOptions,
)
from ._consumer import Consumer
from ._producer import Producer, listed, receipt, receipts
from ._shared import SharedProducers
from ._worker import Job, Jobs, Worker

if TYPE_CHECKING:
    from typing_extensions import Unpack

R = TypeVar("R")


class Subscription:
    """Gets every message of its queue. Its consumers and workers share them."""

    def __init__(self, link: Link, queue: str, name: str, codec: Codec[Any]) -> None:
        self._link, self._queue, self._name = link, queue, _wire.text("a subscription's name", name)
        self._codec = codec

    @property
    def name(self) -> str:
        return self._name

    async def create(self, *, start: Start = "earliest", **options: Unpack[SubscriptionOptions]) -> bool:
        """Returns false if it already exists with these settings."""
        data = bytearray()
        new = {"settings": _wire.convert(options, SubscriptionOptions, data), "start": _wire.start(start)}
        return bool(await self._admin({"create_subscription": new}, data))

    async def update(self, **options: Unpack[SubscriptionOptions]) -> None:
        """Changes the given settings, and keeps the others. `None` restores a default."""
        data = bytearray()
        await self._admin({"update_subscription": _wire.changes(options, SubscriptionOptions, data)}, data)

    async def settings(self) -> SubscriptionOptions:
        """Returns the settings, in the form that `create` and `update` take."""
        found, data = await self._link.call("inspect", (self._queue, self._name or "default", "settings"))
        if found["subscription"] is None:
            error = UnknownSubscriptionError(f"queue {self._queue!r} has no subscription {self._name!r}")
            error.action = "create the subscription, or check its name"
            raise error
        return cast(SubscriptionOptions, _wire.settings(found["subscription"], data))

    async def delete(self) -> None:
        """Deletes the subscription, unless it is the queue's last."""
        await self._admin("delete_subscription")

    async def pause(self) -> None:
        """Stops deliveries."""
        await self._admin("pause")

    async def resume(self) -> None:
        """Resumes deliveries."""
        await self._admin("resume")

    async def seek(self, to: Start) -> int:
        """Replays or skips messages. Returns the new position."""
        return int(await self._admin({"seek": _wire.start(to)}))

    def parked(self, **which: Unpack[Selector]) -> AsyncIterator[Parked[Any]]:
        """Iterates over parked messages by partition and position. Its pages are not one snapshot."""
        data = bytearray()
        selector = _wire.selector(which, data)
        return ParkedPages(self._link, (self._queue, self._name), self._codec, selector, bytes(data))

    async def redrive(self, *, per_second: int | None = None, **which: Unpack[Selector]) -> Redriven:
        """Makes parked messages deliverable again; by default all, and at once."""
        return Redriven(**await self._unpark(which, per_second, discard=False))

    async def discard(
        self, *, all: bool = False, per_second: int | None = None, **which: Unpack[Selector]
    ) -> Discarded:
        """Deletes parked messages, by default at once. Without a condition, it needs `all=True`."""
        if not _wire.boolean("all", all) and not which:
            raise ConfigError("select the messages to discard, or pass all=True")
        return Discarded(**await self._unpark(which, per_second, discard=True))

    async def stats(self) -> Stats:
        """Returns the current counters."""
        stats = await self._admin("stats")
        age = timedelta(milliseconds=stats.pop("oldest_age_ms"))
        return Stats(oldest_age=age, **{name: int(count) for name, count in stats.items()})

    async def _unpark(self, which: Selector, per_second: int | None, discard: bool) -> Any:
        rate, data = 0 if per_second is None else _wire.integer("per_second", per_second, 1), bytearray()
        unpark = {"which": _wire.selector(which, data), "discard": discard, "per_second": rate}
        return await self._admin({"unpark": unpark}, data)

    async def _admin(self, action: object, data: bytes | bytearray = b"") -> Any:
        return (await self._link.call("admin", (self._queue, self._name, action), data))[0]


def _split(settings: dict[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """The queue's own settings, and those of its subscription `default`."""
    names = [key for key in settings if key.removesuffix("_ms") in SubscriptionOptions.__annotations__]
    return settings, {key: settings.pop(key) for key in names}


def _shards(shards: int | None) -> int | None:
    return None if shards is None else _wire.integer("shards", shards, 1, _wire.PARTITIONS_MAX)


class Queue(BaseQueue[T]):
    """A queue's name and the type of its values."""

    def __init__(self, link: Link, shared: SharedProducers, name: str, codec: Codec[T]) -> None:
        super().__init__(name, codec, link.partition)
        self._link, self._shared, self._default = link, shared, Subscription(link, name, "", codec)

    async def create(self, *, shards: int | None = None, **options: Unpack[QueueOptions]) -> bool:
        """Returns false if it already exists with these settings.

        Partitions that the namespace lacks are added on at most `shards` shards; by default each has its own.
        """
        data = bytearray()
        own, inherited = _split(_wire.convert(options, QueueOptions, data))
        partitions = own.pop("partitions", None)
        new = {
            "settings": own,
            "subscription": inherited,
            "partitions": partitions,
            "shards": _shards(shards),
        }
        return bool(await self._default._admin({"create_queue": new}, data))

    async def update(self, **options: Unpack[QueueOptions]) -> None:
        """Changes the given settings, and keeps the others. `None` restores a default."""
        data = bytearray()
        own, inherited = _split(_wire.changes(options, QueueOptions, data))
        if own or not inherited:
            await self._default._admin({"update_queue": own})
        if inherited:
            await self.subscription()._admin({"update_subscription": inherited}, data)

    async def settings(self) -> QueueOptions:
        """Returns the settings, with those of the subscription `default` if it exists."""
        found, data = await self._link.call("inspect", (self._name, "default", "settings"))
        wire = {"partitions": None, "compression": None} | found["queue"] | (found["subscription"] or {})
        return cast(QueueOptions, _wire.settings(wire, data))

    async def enforce_schema(self, schema: Mapping[str, Any] | None = None) -> int:
        """Makes the queue refuse bodies that break a JSON Schema, by default that of its type.

        It is registered as a version of the subject `NAME-value`, and its id is returned. An earlier
        version does not replace a later one.
        """
        given = {"text": schema_text(self._codec, schema), "is_derived": schema is None}
        return int(await self._default._admin({"enforce_schema": given}))

    async def partitions(self) -> int:
        """Returns the number of partitions, or 0 if the queue is not partitioned."""
        return int(await self._default._admin("partitions"))

    async def repartition(
        self, partitions: int, *, remap_keys: bool = False, shards: int | None = None
    ) -> None:
        """Partitions the queue in order. `remap_keys` gives up the order, and can raise a count."""
        raised = {
            "partitions": _wire.integer("partitions", partitions, 2, _wire.PARTITIONS_MAX),
            "remap_keys": _wire.boolean("remap_keys", remap_keys),
            "shards": _shards(shards),
        }
        await self._default._admin({"repartition": raised})

    async def delete(self) -> None:
        """Deletes the queue with its messages and subscriptions."""
        await self._default._admin("delete_queue")

    async def purge(self) -> None:
        """Deletes the messages."""
        await self._default._admin("purge")

    async def stats(self) -> Stats:
        """Returns the counters of the subscription `default`."""
        return await self._default.stats()

    def subscription(self, name: str = "default") -> Subscription:
        """Refers to a subscription, without creating it."""
        return Subscription(self._link, self._name, name, self._codec)

    async def list_subscriptions(self) -> list[str]:
        """Returns their names."""
        return list(await self._default._admin("list_subscriptions"))

    async def publish(self, value: T | Message[T], **options: Unpack[MessageOptions]) -> Receipt:
        """Returns once a majority has the message on disk."""
        return receipt(await self._shared.publish(self._link, self._name, self._codec, [value], options))

    async def publish_many(self, values: Iterable[T | Message[T]]) -> list[Receipt]:
        """Publishes in order, not atomically. If some fail, `PublishError` has the result of each."""
        return receipts(await self._shared.publish(self._link, self._name, self._codec, listed(values), {}))

    @overload
    async def request(self, value: T | Message[T], reply: type[R], *, timeout: Duration = 30) -> R: ...
    @overload
    async def request(self, value: T | Message[T], reply: Any = ..., *, timeout: Duration = 30) -> Any: ...
    async def request(self, value: T | Message[T], reply: Any = Any, *, timeout: Duration = 30) -> Any:
        """Publishes, and returns the answer of `job.reply` as the type `reply`."""
        codec, data = json_codec(reply), bytearray()
        request = {
            "queue": self._name,
            "content_type": self._codec.content_type,
            "message": outgoing(self._codec, value, {}, data),
            "timeout_ms": _wire.seconds("timeout", timeout) * 1000,
        }
        _, answer = await self._link.call("request", request, data)
        return decode(codec, answer, "the reply")

    async def status(self, id: str, *, subscription: str = "default") -> Status | None:
        """Returns `None` for an unknown id. A finished message is known only for `keep_status`."""
        return await self.wait(id, 0, subscription=subscription)

    async def wait(
        self, id: str, timeout: Duration | None = None, *, subscription: str = "default"
    ) -> Status | None:
        """Returns the status once the message is finished or parked, or after `timeout`."""
        limit = _wire.millis("timeout", _wire.SECONDS_MAX if timeout is None else timeout)
        look = {"status": {"id": _wire.text("id", id), "wait_ms": limit}}
        place = self._name, _wire.text("subscription", subscription)
        found, data = await self._link.call("inspect", (*place, look))
        return status(found, data) if found else None

    async def cancel(self, id: str) -> bool:
        """Cancels a message in every subscription, also while it runs. False if none has it unfinished."""
        return bool(await self._default._admin({"cancel": _wire.text("id", id)}))

    def read(self, start: Start = "earliest", *, follow: bool = False) -> AsyncIterator[Stored[T]]:
        """Iterates over the stored messages without consuming them. With `follow`, it waits for new ones."""
        follow = _wire.boolean("follow", follow)
        return LogPages(self._link, self._name, self._codec, _wire.start(start), follow)

    def producer(self, **options: Unpack[ProducerOptions]) -> Opening[Producer[T]]:
        """Opens a producer, to pipeline messages or to resume a named session."""
        return Opening(lambda: Producer(self._link, self._name, self._codec, options))

    def consumer(self, **options: Unpack[ConsumerOptions]) -> Opening[Consumer[T]]:
        """Attaches a consumer. Unlike a worker, it does not extend leases by itself."""
        return Opening(lambda: Consumer(self._link, self._name, self._codec, options))

    def worker(self, **options: Unpack[WorkerOptions]) -> Callable[[Callable[[Job[T]], Handled]], Worker]:
        """Turns a plain or async function into a worker, which is not running yet."""
        return partial(Worker, self._link, self, options)

    def batch_worker(
        self, size: int = 256, linger: Duration = 0, **options: Unpack[WorkerOptions]
    ) -> Callable[[Callable[[Jobs[T]], Handled]], Worker]:
        """Like `worker`, for up to `size` messages at once. A batch waits up to `linger` to fill."""
        return partial(Worker, self._link, self, options, batch=(size, linger))
