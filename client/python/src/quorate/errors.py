"""One exception class per reason: `QueueFullError` for `QUEUE_FULL`, and so on."""

import builtins
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

if TYPE_CHECKING:
    from ._receipt import Receipt


@dataclass(frozen=True)
class Unmet:
    """The precondition that failed a transaction. `index` counts those of its kind, from 0."""

    kind: Literal["requirement", "lease", "parked"]
    index: int
    found: int


class QuorateError(Exception):
    """The base of all errors, and the class of a reason that this version does not know."""

    reason: str = ""
    """A stable code, such as `UNKNOWN_QUEUE`."""
    action: str = ""
    """What to do about it."""
    retryable: bool = False
    """Whether the same call may succeed later. False if its outcome is unknown."""
    backpressure: bool = False
    """Whether a queue, a quota or the disk is full. The same call succeeds once there is room."""
    details: Mapping[str, str] = {}

    def __init_subclass__(cls) -> None:
        if cls.__module__ == __name__ and "reason" not in vars(cls):
            cls.reason = "_".join(re.findall("[A-Z][a-z]*", cls.__name__)[:-1]).upper()
            _BY_REASON[cls.reason] = cls


_BY_REASON: dict[str, type[QuorateError]] = {}


def _from_wire(wire: dict[str, Any]) -> QuorateError:
    error = _BY_REASON.get(wire["reason"], QuorateError)(wire["message"])
    for name in ("reason", "action", "retryable", "backpressure", "details"):
        setattr(error, name, wire[name])
    if isinstance(error, PreconditionFailedError) and (unmet := wire["unmet"]):
        error.unmet = Unmet(unmet["kind"], unmet["index"], int(unmet["found"]))
    if wire["cause"]:
        error.__cause__ = _from_wire(wire["cause"])
    return error


class PublishError(QuorateError):
    """Some messages of `publish_many` failed. The reason and `__cause__` are those of the first."""

    reason = ""
    results: "Sequence[Receipt | QuorateError]" = ()
    """One for each message, in order."""


class SettleError(QuorateError):
    """Some of several settles failed. The reason and `__cause__` are those of the first."""

    reason = ""
    failures: Mapping[int, QuorateError] = {}
    """By position. Positions repeat between partitions, so it may hold only one of several failures."""
    by_partition: Mapping[int | None, Mapping[int, QuorateError]] = {}
    """The same for each partition. The key is `None` without partitions, and for `flush` and `close`."""


def _partial(error: QuorateError, first: QuorateError, **fields: object) -> QuorateError:
    vars(error).update(reason=first.reason, action=first.action, details=first.details, **fields)
    error.backpressure, error.__cause__ = first.backpressure, first
    return error


class ConfigError(QuorateError, ValueError):
    """An argument or option is invalid."""

    action = "fix the argument"


class EncodeError(QuorateError, ValueError):
    """A value cannot be encoded. It was not sent."""

    action = "fix the value"


class DecodeError(QuorateError, ValueError):
    """A body or stored value does not have the requested type."""

    action = "request the type it was written as, or read the bytes; park a message to stop its redelivery"


class ForkedError(QuorateError):
    """The producer, consumer or message belongs to the parent process."""

    action = "open producers and consumers in the child; the client itself can be shared"


class TimeoutError(QuorateError, builtins.TimeoutError):
    """The time is up. The request may or may not have been applied."""

    action = "check the outcome before retrying, or increase the timeout"


class PreconditionFailedError(QuorateError):
    """A transaction's precondition failed. Nothing was applied."""

    unmet: Unmet | None = None


class ClosedError(QuorateError):
    """The client, producer or consumer is closed."""


class NoLeaderError(QuorateError):
    """No leader was found in time. The request was not applied."""


class OutcomeUnknownError(QuorateError):
    """The request got no response, so it may or may not have been applied."""


class EarlierRejectedError(QuorateError):
    """The message was not stored because an earlier one was rejected."""


class MessagesLostError(QuorateError):
    """The cluster was recovered from a member that lacked confirmed messages of this producer."""


class ProtocolError(QuorateError):
    """The server sent a response that this version does not understand."""


class InTransitError(OutcomeUnknownError, QuorateError):
    """The request is committed, but has not reached another partition yet. Do not repeat it."""


class RunFailedError(QuorateError):
    """The workflow run has failed, and its steps are undone."""


class RunCancelledError(QuorateError):
    """The workflow run was cancelled."""


class RunParkedError(QuorateError):
    """The workflow run is parked until it is resumed or cancelled."""


# generated: python-reasons
class NotLeaderError(QuorateError):
    """The node is not the leader; another node is, or an election is in progress."""


class NoQuorumError(QuorateError):
    """A majority of nodes is unreachable."""


class UnknownNamespaceError(QuorateError):
    """No such namespace."""


class NamespaceExistsError(QuorateError):
    """A namespace with that name already exists."""


class NamespaceInUseError(QuorateError):
    """The namespace still has queues or keys."""


class QuotaReachedError(QuorateError):
    """A namespace quota has been reached."""


class UnknownQueueError(QuorateError):
    """No such queue."""


class UnknownSubscriptionError(QuorateError):
    """No such subscription."""


class QueueExistsError(QuorateError):
    """A queue with that name exists with different settings."""


class SubscriptionExistsError(QuorateError):
    """A subscription with that name exists with different settings."""


class RevisionChangedError(QuorateError):
    """The settings have changed since the given revision."""


class LastSubscriptionError(QuorateError):
    """A queue's last subscription cannot be deleted."""


class OutOfRangeError(QuorateError):
    """The position is outside the queue's stored range."""


class QueueFullError(QuorateError):
    """The queue has reached a configured limit."""


class UnroutableError(QuorateError):
    """No queue has a route for the subject."""


class UnknownMessageError(QuorateError):
    """No subscription has that message."""


class NotDelayedError(QuorateError):
    """The message is already due."""


class InvalidError(QuorateError):
    """A request field is invalid."""


class LimitReachedError(QuorateError):
    """A server limit has been reached."""


class UnknownProducerError(QuorateError):
    """The producer session expired or was closed."""


class ProducerFencedError(QuorateError):
    """The producer session was reopened, which fenced this producer."""


class SequenceGapError(QuorateError):
    """An earlier batch is missing or was rejected."""


class ReceiptForgottenError(QuorateError):
    """The producer resent a request whose receipt it had already acknowledged."""


class UnknownConsumerError(QuorateError):
    """The consumer session ended."""


class ConsumerFencedError(QuorateError):
    """The consumer session was attached on another stream, which fenced this one."""


class StaleLeaseError(QuorateError):
    """The lease expired, was revoked or was already settled."""


class NeverLeasedError(QuorateError):
    """The message was never leased under this token."""


class NoSpaceError(QuorateError):
    """The cluster is out of disk space."""


class UnauthenticatedError(QuorateError):
    """Authentication is required, or the credentials are invalid."""


class PermissionDeniedError(QuorateError):
    """The user lacks a permission, which the details name."""


class AccessChangedError(QuorateError):
    """The user's credentials or permissions changed during the request."""


class UnknownUserError(QuorateError):
    """No such user, or no such token."""


class UserExistsError(QuorateError):
    """A user with that name already exists."""


class LastAdminError(QuorateError):
    """The change would leave the cluster without an administrator."""


class OverloadedError(QuorateError):
    """A memory, rate or concurrency limit has been reached."""


class UnknownMemberError(QuorateError):
    """No such member."""


class QuorumAtRiskError(QuorateError):
    """Removing the member would lose the quorum."""


class VersionNotReadError(QuorateError):
    """A member does not support the requested format version, or has not confirmed that it does."""


class MemberUnfitError(QuorateError):
    """The member is unreachable or not eligible for the operation."""


class WrongShardError(QuorateError):
    """The namespace is in another shard. This client redirects automatically."""


class ClientTooOldError(QuorateError):
    """The request names no shard, and needs one. This client always names one."""


class UnknownShardError(QuorateError):
    """The shard does not exist."""


class ShardsLaggingError(QuorateError):
    """A revocation is committed, but the shards in the detail `shards` have not confirmed it."""


class ShuttingDownError(QuorateError):
    """The node is shutting down."""


class InternalError(QuorateError):
    """An internal server error; see the node's log."""


class InUseError(QuorateError):
    """Consumers, messages, bindings or exchanges prevent a deletion or exclusive use."""


class UnknownExchangeError(QuorateError):
    """No such exchange."""


class PartitionRequiredError(QuorateError):
    """The call needs one partition of a partitioned queue. Make it through `client.partition(n)`."""


class CrossPartitionError(QuorateError):
    """A transaction spans partitions, or mixes KV keys and a partitioned lease without `job.local()`."""


class TooFewPartitionsError(QuorateError):
    """The namespace has fewer partitions than the queue needs."""


class UnknownRunError(QuorateError):
    """The workflow has no run with that id. It was never started, or is no longer kept."""


class RunFinishedError(QuorateError):
    """The workflow run has already ended."""


class JournalFullError(QuorateError):
    """The journal of the workflow run is at its limit."""


class UnknownSchemaError(QuorateError):
    """The schema registry has no such subject, version or id."""


class IncompatibleSchemaError(QuorateError):
    """The schema breaks the compatibility level of its subject."""


# end generated
