"""The keyword arguments of the client's calls. An option that is absent or `None` has its default."""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime, timedelta
from os import PathLike
from typing import Any, Literal, TypeAlias, TypedDict

Duration: TypeAlias = float | timedelta
"""A number means seconds."""
Start: TypeAlias = Literal["earliest", "latest"] | int | datetime
"""A number is a position."""


class ClientOptions(TypedDict, total=False):
    namespace: str | None
    timeout: Duration | None
    """For each call, including the search for a leader."""
    token: str | None
    token_file: str | PathLike[str] | None
    user: str | None
    password: str | None
    ca_cert: str | PathLike[str] | None
    client_cert: str | PathLike[str] | None
    client_key: str | PathLike[str] | None


class WaiterOptions(TypedDict, total=False):
    """For the message of `wait_for_event`, which gets its id and its time from the event."""

    key: str | bytes | None
    """Messages with the same key stay in order if the subscription has `order="key"`."""
    subject: str | None
    headers: Mapping[str, str | bytes] | None
    ttl: Duration | None
    priority: int | None
    """0 to 127, in a queue with `priorities`."""
    partition: int | None
    """In a partitioned queue. By default the key decides, and then the id."""


class MessageOptions(WaiterOptions, total=False):
    id: str | None
    delay: Duration | None
    deliver_at: datetime | None


class OutboxOptions(TypedDict, total=False):
    """The options of a message that the PostgreSQL outbox can store."""

    key: str | bytes | None
    id: str | None
    subject: str | None
    headers: Mapping[str, str | bytes] | None
    priority: int | None
    delay: Duration | None
    """Counted from the insert."""


class ProducerOptions(TypedDict, total=False):
    session: str | None
    """Reopening a name fences its last holder, and `last_seq` says how many messages were stored."""
    ttl: Duration | None
    """How long the session outlives its process. Default one hour."""
    window: int | None
    """The most unconfirmed messages. Default 1024."""
    linger: Duration | None
    """How long a message waits for others to share a request. Default 0."""


class ConsumerOptions(TypedDict, total=False):
    subscription: str | None
    prefetch: int | None
    """A consumer's limit of unsettled messages (default 256), or how many wait for a worker's handlers."""
    session_timeout: Duration | None
    """How long the leases survive a disconnect. Default 10 s."""
    name: str | None


class WorkerOptions(ConsumerOptions, total=False):
    concurrency: int | None
    """Default 16."""
    grace: Duration | None
    """How long handlers may go on once the worker is stopped. Default 15 s."""
    timeout: Duration | None
    """A handler that takes longer is cancelled, and its message retried."""
    rate_limit: int | None
    """Handler starts per second."""
    on_conflict: Literal["run_again", "retry"] | None
    """After an unmet requirement, the handler runs again (default), or the message counts an attempt."""
    on_undecodable: Literal["park", "retry", "discard"] | None
    """What happens to a message that does not fit the type. Default "park"."""
    middleware: Sequence[Callable[[Any, Any], object]] | None
    """Functions `(job, call_next)` around the handler, outermost first. They are async if it is."""


class WorkflowWorkerOptions(TypedDict, total=False):
    concurrency: int | None
    """How many runs it executes at once. Waiting runs do not count. Default 64."""
    prefetch: int | None
    grace: Duration | None
    """How long running steps may go on once the worker is stopped. Default 15 s."""
    session_timeout: Duration | None
    name: str | None
    replay_always: bool | None
    """For tests: replays each run after every record, which exposes code that is not deterministic."""


class StepOptions(TypedDict, total=False):
    name: str | None
    """By which replays find its result. Default: that of the function or queue."""
    returns: Any
    """The type of its result. Default: the function's annotation."""
    timeout: Duration | None
    """For a function, cancels each attempt after this time, and waits for it to end. For a queue, the
    message's time to live."""


class LocalStepOptions(StepOptions, total=False):
    attempts: int | None
    """The step raises `StepFailed` after this many. By default, the workflow's limit parks the run."""
    backoff: tuple[Duration, Duration] | None
    """The first and the longest delay between attempts. Default: the workflow's."""


class QueueStepOptions(StepOptions, total=False):
    id: str | None
    """Of the message or the child. Default: the step's id."""
    key: str | bytes | None
    subject: str | None
    headers: Mapping[str, str | bytes] | None
    priority: int | None
    subscription: str | None
    """The one whose acknowledgement ends the step. Default "default"."""


class Filter(TypedDict, total=False):
    """Selects the messages of a subscription."""

    subject: str | None
    headers: Mapping[str, str | bytes] | None


class Selector(Filter, total=False):
    """Selects the parked messages that meet all given conditions. `None` or an empty one is refused."""

    position: int | None
    from_position: int | None
    to_position: int | None
    """Inclusive."""
    key: str | bytes | None


class Forward(TypedDict, total=False):
    """The queues that get the messages that a subscription gives up on."""

    exhausted: str | None
    parked: str | None
    expired: str | None
    dropped: str | None


class Retain(TypedDict, total=False):
    """Keeps messages for replay. Without `until_done`, the limits also drop unread messages."""

    until_done: bool | None
    age: Duration | None
    bytes: int | None
    count: int | None
    latest_per_key: bool | None


class SubscriptionOptions(TypedDict, total=False):
    backoff: tuple[Duration, Duration] | None
    """The first and the longest delay of a retry. Default 1 s and 60 s."""
    filter: Filter | None
    forward: Forward | None
    # generated: python subscription
    order: Literal["none", "key", "total"] | None
    """The delivery order. Fixed when the subscription is created. Default: none."""
    lease: Duration | None
    """The length of a lease. Default: 30 seconds."""
    jitter_percent: int | None
    """The largest random reduction of a retry backoff, in percent. Default: 20."""
    max_attempts: int | None
    """The number of failed attempts after which a message is exhausted. Default: no limit."""
    on_exhausted: Literal["park", "park_key", "block", "discard"] | None
    """What happens to an exhausted message. Requires `max_attempts`. Default: park."""
    max_deaths: int | None
    """A message is also exhausted if this many consumers in a row died holding it. Default: 5."""
    per_key_inflight: int | None
    """With order by key, how many messages of one key may be leased at once. Default: 1."""
    auto_ack: bool | None
    """Acknowledges messages before sending them: at-most-once delivery."""
    max_lag: int | None
    """The maximum backlog, in messages. Default: no limit."""
    on_lag: Literal["reject", "drop_oldest"] | None
    """The overflow policy for a backlog at its limit. Requires `max_lag`. Default: reject."""
    keep_status: Duration | None
    """How long a finished message with an id keeps its status and result. Default: not at all."""
    rate: int | None
    """The most deliveries per `rate_period`, across all consumers. Default: no limit."""
    rate_period: Duration | None
    """The period of `rate`. An update that sets `rate` without it restores the default. Default: 1 second."""
    burst: int | None
    """The most deliveries at once after an idle time. An update that sets `rate` without it restores the
    default. Default: 100 ms worth of deliveries, at least 1."""
    max_concurrency: int | None
    """The most messages that are leased at the same time, across all consumers. Default: no limit."""
    limit_per: str | None
    """The name of a header, such as a tenant. `rate` and `max_concurrency` then apply to each of its
    values."""
    # end generated


class QueueOptions(SubscriptionOptions, total=False):
    """The inherited options apply to the subscription `default`."""

    # generated: python queue
    ttl: Duration | None
    """The time to live of new messages that have none of their own, counted from when they become due.
    Default: no expiry."""
    priorities: bool | None
    """Whether messages may have priorities. Requires `order` none in every subscription."""
    max_length: int | None
    """The maximum backlog of any one subscription, in messages. Default: no limit."""
    max_bytes: int | None
    """The maximum backlog of any one subscription, in bytes. Default: no limit."""
    on_full: Literal["reject", "drop_oldest"] | None
    """The overflow policy of a queue that has `max_length` or `max_bytes`. Default: reject."""
    trace_bytes: int | None
    """The size of the message history kept for `quorate trace`, 64 KiB to 1 GiB. Default: no tracing."""
    compression: Literal["none", "lz4", "zstd"] | None
    """How new batches of 4 KiB or more are stored and replicated. Limits count uncompressed bytes.
    Default: lz4."""
    workflow: bool | None
    """Whether each message starts a run of a workflow. Fixed when the queue is created."""
    keep_runs: Duration | None
    """How long a `workflow` keeps a finished run. Its id cannot be reused during that time. Default: 7
    days."""
    journal_entries: int | None
    """A run of a `workflow` parks once its journal has this many entries. Default: 25,000."""
    journal_bytes: int | None
    """A run of a `workflow` parks once its journal has this size. Default: 64 MiB."""
    schema_id: int | None
    """The id of a registered schema that every published body must match. Default: no schema."""
    schema_prefix: bool | None
    """Whether each body must start with a schema id of the subject QUEUE-value, as Kafka's serializers
    write it, and match that schema."""
    # end generated
    retain: Retain | None
    routes: Sequence[str] | None
    partitions: int | None
    """2 to 1024. Only `Queue.repartition` changes it."""
