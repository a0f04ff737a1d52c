"""Builds transactions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, TypeVar

from ._codec import ANY, BINARY, Codec, Raw, T, encode, json_text
from ._link import Link
from ._message import Message, Received, outgoing
from ._results import Committed, Entry, Receipt
from ._wire import blob, integer, millis, seconds, span, text
from ._workflow import results
from .errors import ConfigError, QuorateError
from .options import Duration, MessageOptions, WaiterOptions

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

R = TypeVar("R")

RESULT_BYTES_MAX = 64 * 1024
EVENT_BYTES_MAX = 4096
CHILDREN_MAX = 100_000


class BaseQueue(Generic[T]):
    def __init__(self, name: str, codec: Codec[T], partition: int | None) -> None:
        if not text("a queue's name", name):
            raise ConfigError("a queue's name must not be empty")
        self._name, self._codec, self._partition = name, codec, partition

    @property
    def name(self) -> str:
        return self._name

    def __repr__(self) -> str:
        return f"<Queue {self._name!r}>"


class BaseWorkflow(BaseQueue[T], Generic[T, R]):
    """Any publish to a workflow starts a run."""

    def __init__(self, name: str, input: Codec[T], result: Codec[R], partition: int | None) -> None:
        super().__init__(name, input, partition)
        self._result_codec = result

    def __repr__(self) -> str:
        return f"<Workflow {self._name!r}>"


def named_run(run: str | results.Started, key: str | bytes | None, data: bytearray) -> object:
    if isinstance(run, results.Started):
        return run.id, blob("key", run.key, data)
    return text("a run's id", run), None if key is None else blob("key", key, data)


def run_signal(
    run: str | results.Started,
    event: str,
    value: object,
    key: str | bytes | None,
    signal_id: str | None,
    data: bytearray,
) -> object:
    return {
        "run": named_run(run, key, data),
        "event": text("event", event),
        "id": None if signal_id is None else text("signal_id", signal_id),
        "json": encode(ANY, value).decode(),
    }


def queue_name(queue: BaseQueue[Any]) -> str:
    if not isinstance(queue, BaseQueue):
        raise ConfigError(f"expected a queue from client.queue(), not {queue!r}")
    return queue.name


def _named(message: int | str) -> object:
    if isinstance(message, str):
        return {"id": text("id", message)}
    return {"position": str(integer("position", message))}


def _codec_of(value: object) -> Codec[Any]:
    return Raw() if isinstance(value, BINARY) else ANY


class Started(list["BaseTransaction"]):
    """The transactions of one call of a handler. `job` names that call to the native worker."""

    __slots__ = ("job",)
    job: tuple[int, int, str]

    def add(self, transaction: BaseTransaction) -> None:
        transaction._job = self.job
        self.append(transaction)


class BaseTransaction:
    def __init__(self, link: Link) -> None:
        self._link = link
        self._job: tuple[int, int, str] | None = None
        self._steps: list[object] = []
        self._data = bytearray()
        self._acked: list[Received[Any]] = []
        self._sent = False
        self._is_committed = False
        self._is_decided = False  # a commit was tried, or it was abandoned

    def ack(self, message: Received[Any]) -> Self:
        """Acknowledges a delivery. The transaction fails if its lease is lost."""
        self._add(ack=self._held(message))._acked.append(message)
        return self

    def reply(self, message: Received[Any], value: object) -> Self:
        """Acknowledges a request, and answers it with JSON of at most 64 KiB."""
        reply = {"to": self._held(message), "json": encode(ANY, value).decode()}
        self._add(reply=reply)._acked.append(message)
        return self

    def result(self, message: Received[Any], value: object) -> Self:
        """Acknowledges a message, and stores JSON of at most 64 KiB in its status."""
        result = {"of": self._held(message), "json": json_text(value, "the result", RESULT_BYTES_MAX)}
        self._add(result=result)._acked.append(message)
        return self

    def publish(self, queue: BaseQueue[T], value: T | Message[T], **options: Unpack[MessageOptions]) -> Self:
        """Publishes to a queue in the namespace of the transaction's client."""
        return self._add(publish=self._outgoing(queue_name(queue), queue._codec, value, options))

    def route(self, value: object, **options: Unpack[MessageOptions]) -> Self:
        """Publishes bytes or JSON to every queue with a route for the `subject`."""
        return self._add(publish=self._outgoing("", _codec_of(value), value, options))

    def cancel(self, queue: BaseQueue[Any], message: int | str, *, if_delayed: bool = False) -> Self:
        """Cancels a delayed message by position or id. If it is due, this fails unless `if_delayed`."""
        named = {"queue": self._here(queue), "message": _named(message)}
        return self._add(cancel={**named, "if_delayed": if_delayed})

    def cancel_unfinished(self, queue: BaseQueue[Any], message: int | str) -> Self:
        """Cancels a message by position or id, also while it runs. This fails if it is finished."""
        return self._add(cancel_unfinished={"queue": self._here(queue), "message": _named(message)})

    def take_parked(self, queue: BaseQueue[Any], position: int, *, subscription: str = "default") -> Self:
        """Removes a parked message, such as to publish a repaired one. This fails if it is not parked."""
        place = {"queue": self._here(queue), "subscription": text("subscription", subscription)}
        return self._add(take_parked={**place, "position": str(integer("position", position))})

    def fan_in(
        self,
        name: str,
        index: int,
        of: int,
        queue: BaseQueue[T],
        value: T | Message[T],
        **options: Unpack[MessageOptions],
    ) -> Self:
        """Marks child `index` (from 0) as done. The one that completes all `of` publishes its `value`."""
        of = integer("of", of, 1, CHILDREN_MAX)
        child = {"name": text("name", name), "index": integer("index", index, 0, of - 1), "of": of}
        return self._add(fan_in=child | self._outgoing(queue_name(queue), queue._codec, value, options))

    def fan_in_timeout(
        self,
        name: str,
        of: int,
        timeout: Duration,
        queue: BaseQueue[T],
        value: T | Message[T],
        **options: Unpack[MessageOptions],
    ) -> Self:
        """Publishes `value` if the fan-in lacks one of its `of` children after `timeout`.

        Later children are late. Only a fan-in's first timeout counts.
        """
        step = {
            "name": text("name", name),
            "of": integer("of", of, 1, CHILDREN_MAX),
            "timeout_ms": seconds("timeout", timeout) * 1000,
        }
        then = self._outgoing(queue_name(queue), queue._codec, value, options)
        return self._add(fan_in_timeout=step | then)

    def wait_for_event(
        self,
        name: str,
        timeout: Duration,
        queue: BaseQueue[T],
        value: T | Message[T],
        **options: Unpack[WaiterOptions],
    ) -> Self:
        """Publishes `value` once, with the id `event/NAME`: when `name` is signalled, or after `timeout`.

        A name has one waiter.
        """
        wait = {"name": text("name", name), "timeout_ms": seconds("timeout", timeout) * 1000}
        then = self._outgoing(queue_name(queue), queue._codec, value, options)
        return self._add(wait_for_event=wait | then)

    def signal(self, name: str, value: object = None) -> Self:
        """Signals an event with JSON of at most 4 KiB. Only the first signal of a name counts.

        The commit's `outcomes` tell whether it came in time.
        """
        event = json_text(value, "the event", EVENT_BYTES_MAX)
        return self._add(signal={"name": text("name", name), "json": event})

    def signal_run(
        self,
        workflow: BaseWorkflow[Any, Any],
        run: str | results.Started,
        event: str,
        value: object = None,
        *,
        key: str | bytes | None = None,
        signal_id: str | None = None,
    ) -> Self:
        """Signals an event to a workflow's run. This fails if the run is unknown or has ended."""
        signal = run_signal(run, event, value, key, signal_id, self._data)
        return self._add(signal_run={"workflow": queue_name(workflow), "signal": signal})

    def put(self, key: str, value: object, *, ttl: Duration | None = None) -> Self:
        """Writes a key of the KV: bytes as they are, anything else as JSON."""
        stored = span(encode(_codec_of(value), value), self._data)
        return self._add(put={"key": text("key", key), "value": stored, "ttl_ms": millis("ttl", ttl)})

    def delete(self, key: str) -> Self:
        """Deletes a key of the KV."""
        return self._add(delete={"key": text("key", key)})

    def require_version(self, key: str, version: int) -> Self:
        """Requires the key to have this version. 0 means absent."""
        required = {"key": text("key", key), "version": str(integer("version", version))}
        return self._add(require_version=required)

    def require_absent(self, key: str) -> Self:
        """Requires that the key does not exist."""
        return self.require_version(key, 0)

    def require_unchanged(self, key: str, seen: Entry | None) -> Self:
        """Requires the key to be as `kv.get` returned it."""
        return self.require_version(key, seen.version if seen else 0)

    def require_tail(self, queue: BaseQueue[Any], position: int) -> Self:
        """Requires the last message published to have this position. 0 means that there was none."""
        return self._add(
            require_tail={"queue": self._here(queue), "position": str(integer("position", position))}
        )

    def require_length_below(
        self, queue: BaseQueue[Any], length: int, *, subscription: str = "default"
    ) -> Self:
        """Requires fewer than `length` unfinished messages."""
        required = {
            "queue": self._here(queue),
            "subscription": subscription,
            "length": integer("length", length),
        }
        return self._add(require_length_below=required)

    def require_held(self, message: Received[Any]) -> Self:
        """Requires the lease of a delivery or job to be valid, without settling it."""
        return self._add(require_held=self._held(message))

    def abandon(self) -> None:
        """Drops the steps. A handler that leaves a job's transaction unused without this fails."""
        self._sent = self._is_decided = True

    def _outgoing(
        self, queue: str, codec: Codec[Any], value: object, options: WaiterOptions
    ) -> dict[str, object]:
        message = outgoing(codec, value, options, self._data)
        return {"queue": queue, "content_type": codec.content_type, "message": message}

    def _here(self, queue: BaseQueue[Any]) -> str:
        """The step would otherwise act on another partition than the one that its queue is bound to."""
        name = queue_name(queue)
        if queue._partition not in (None, self._link.partition):
            raise ConfigError(
                f"{name!r} is bound to partition {queue._partition}, but the transaction is not"
            )
        return name

    def _held(self, message: Received[Any]) -> object:
        if not isinstance(message, Received) or message._source._link.root is not self._link.root:
            raise ConfigError(f"expected a delivery or job of the transaction's client, not {message!r}")
        return message._held()

    def _add(self, **step: object) -> Self:
        self._unsent().append(step)
        return self

    def _unsent(self) -> list[object]:
        if self._sent:
            raise ConfigError("the transaction has already been sent or abandoned; start a new one")
        return self._steps

    async def _commit(self) -> Committed:
        steps, self._sent = self._unsent(), True
        self._is_decided = True
        if self._job:
            steps = [*steps, {"of_job": self._job}]
        try:
            done, _ = await self._link.call("commit", steps, self._data)
        except QuorateError as error:
            self._sent = not error.retryable
            raise
        self._is_committed = True
        for message in self._acked:
            message._settled = True
        published = [Receipt(it["queue"], int(it["position"]), it["duplicate"]) for it in done["published"]]
        return Committed(published, [int(version) for version in done["versions"]], tuple(done["outcomes"]))
