"""Queues and subscriptions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, overload

from .. import aio
from .._codec import T
from .._job import Handled
from .._link import block
from .._message import Message
from .._reading import Blocking, Parked, Stored
from .._results import Discarded, Receipt, Redriven, Stats
from .._status import Status
from .._transaction import BaseQueue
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
from .consumer import Consumer
from .producer import Producer
from .worker import Job, Jobs, Worker

if TYPE_CHECKING:
    from typing_extensions import Unpack

R = TypeVar("R")


class Subscription:
    """Gets every message of its queue. Its consumers and workers share them."""

    def __init__(self, core: aio.Subscription) -> None:
        self._core = core

    @property
    def name(self) -> str:
        return self._core.name

    def create(self, *, start: Start = "earliest", **options: Unpack[SubscriptionOptions]) -> bool:
        """Returns false if it already exists with these settings."""
        return block(self._core.create(start=start, **options))

    def update(self, **options: Unpack[SubscriptionOptions]) -> None:
        """Changes the given settings, and keeps the others. `None` restores a default."""
        block(self._core.update(**options))

    def settings(self) -> SubscriptionOptions:
        """Returns the settings, in the form that `create` and `update` take."""
        return block(self._core.settings())

    def delete(self) -> None:
        """Deletes the subscription, unless it is the queue's last."""
        block(self._core.delete())

    def pause(self) -> None:
        """Stops deliveries."""
        block(self._core.pause())

    def resume(self) -> None:
        """Resumes deliveries."""
        block(self._core.resume())

    def seek(self, to: Start) -> int:
        """Replays or skips messages. Returns the new position."""
        return block(self._core.seek(to))

    def parked(self, **which: Unpack[Selector]) -> Iterator[Parked[Any]]:
        """Iterates over parked messages by partition and position. Its pages are not one snapshot."""
        return Blocking(self._core.parked(**which))

    def redrive(self, *, per_second: int | None = None, **which: Unpack[Selector]) -> Redriven:
        """Makes parked messages deliverable again; by default all, and at once."""
        return block(self._core.redrive(per_second=per_second, **which))

    def discard(
        self, *, all: bool = False, per_second: int | None = None, **which: Unpack[Selector]
    ) -> Discarded:
        """Deletes parked messages, by default at once. Without a condition, it needs `all=True`."""
        return block(self._core.discard(all=all, per_second=per_second, **which))

    def stats(self) -> Stats:
        """Returns the current counters."""
        return block(self._core.stats())


class Queue(BaseQueue[T]):
    """A queue's name and the type of its values."""

    def __init__(self, core: aio.Queue[T]) -> None:
        self._core = core
        super().__init__(core.name, core._codec, core._partition)

    def create(self, *, shards: int | None = None, **options: Unpack[QueueOptions]) -> bool:
        """Returns false if it already exists with these settings.

        Partitions that the namespace lacks are added on at most `shards` shards; by default each has its own.
        """
        return block(self._core.create(shards=shards, **options))

    def update(self, **options: Unpack[QueueOptions]) -> None:
        """Changes the given settings, and keeps the others. `None` restores a default."""
        block(self._core.update(**options))

    def settings(self) -> QueueOptions:
        """Returns the settings, with those of the subscription `default` if it exists."""
        return block(self._core.settings())

    def enforce_schema(self, schema: Mapping[str, Any] | None = None) -> int:
        """Makes the queue refuse bodies that break a JSON Schema, by default that of its type.

        It is registered as a version of the subject `NAME-value`, and its id is returned. An earlier
        version does not replace a later one.
        """
        return block(self._core.enforce_schema(schema))

    def partitions(self) -> int:
        """Returns the number of partitions, or 0 if the queue is not partitioned."""
        return block(self._core.partitions())

    def repartition(self, partitions: int, *, remap_keys: bool = False, shards: int | None = None) -> None:
        """Partitions the queue in order. `remap_keys` gives up the order, and can raise a count."""
        block(self._core.repartition(partitions, remap_keys=remap_keys, shards=shards))

    def delete(self) -> None:
        """Deletes the queue with its messages and subscriptions."""
        block(self._core.delete())

    def purge(self) -> None:
        """Deletes the messages."""
        block(self._core.purge())

    def stats(self) -> Stats:
        """Returns the counters of the subscription `default`."""
        return block(self._core.stats())

    def subscription(self, name: str = "default") -> Subscription:
        """Refers to a subscription, without creating it."""
        return Subscription(self._core.subscription(name))

    def list_subscriptions(self) -> list[str]:
        """Returns their names."""
        return block(self._core.list_subscriptions())

    def publish(self, value: T | Message[T], **options: Unpack[MessageOptions]) -> Receipt:
        """Returns once a majority has the message on disk."""
        return block(self._core.publish(value, **options))

    def publish_many(self, values: Iterable[T | Message[T]]) -> list[Receipt]:
        """Publishes in order, not atomically. If some fail, `PublishError` has the result of each."""
        return block(self._core.publish_many(values))

    @overload
    def request(self, value: T | Message[T], reply: type[R], *, timeout: Duration = 30) -> R: ...
    @overload
    def request(self, value: T | Message[T], reply: Any = ..., *, timeout: Duration = 30) -> Any: ...
    def request(self, value: T | Message[T], reply: Any = Any, *, timeout: Duration = 30) -> Any:
        """Publishes, and returns the answer of `job.reply` as the type `reply`."""
        return block(self._core.request(value, reply, timeout=timeout))

    def status(self, id: str, *, subscription: str = "default") -> Status | None:
        """Returns `None` for an unknown id. A finished message is known only for `keep_status`."""
        return block(self._core.status(id, subscription=subscription))

    def wait(
        self, id: str, timeout: Duration | None = None, *, subscription: str = "default"
    ) -> Status | None:
        """Returns the status once the message is finished or parked, or after `timeout`."""
        return block(self._core.wait(id, timeout, subscription=subscription))

    def cancel(self, id: str) -> bool:
        """Cancels a message in every subscription, also while it runs. False if none has it unfinished."""
        return block(self._core.cancel(id))

    def read(self, start: Start = "earliest", *, follow: bool = False) -> Iterator[Stored[T]]:
        """Iterates over the stored messages without consuming them. With `follow`, it waits for new ones."""
        return Blocking(self._core.read(start, follow=follow))

    def producer(self, **options: Unpack[ProducerOptions]) -> Producer[T]:
        """Opens a producer, to pipeline messages or to resume a named session."""
        return Producer(block(self._core.producer(**options).__aenter__()))

    def consumer(self, **options: Unpack[ConsumerOptions]) -> Consumer[T]:
        """Attaches a consumer. Unlike a worker, it does not extend leases by itself."""
        return Consumer(block(self._core.consumer(**options).__aenter__()))

    def worker(self, **options: Unpack[WorkerOptions]) -> Callable[[Callable[[Job[T]], Handled]], Worker]:
        """Turns a plain or async function into a worker, which is not running yet."""
        return partial(Worker, self._core._link, self, options)

    def batch_worker(
        self, size: int = 256, linger: Duration = 0, **options: Unpack[WorkerOptions]
    ) -> Callable[[Callable[[Jobs[T]], Handled]], Worker]:
        """Like `worker`, for up to `size` messages at once. A batch waits up to `linger` to fill."""
        return partial(Worker, self._core._link, self, options, batch=(size, linger))
