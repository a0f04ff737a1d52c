/** The precondition that made a transaction fail. */
export interface Unmet {
  readonly kind: 'requirement' | 'lease' | 'parked';
  /** Counts from 0 among the steps of its kind. */
  readonly index: number;
  /** The actual version, position or length. */
  readonly found: bigint;
}

export interface QuorateErrorOptions {
  reason?: string;
  action?: string;
  retryable?: boolean;
  backpressure?: boolean;
  details?: Readonly<Record<string, string>>;
  unmet?: Unmet;
  cause?: unknown;
}

/** The base of all errors, and the class of reasons that this version does not know. */
export class QuorateError extends Error {
  /** The reason that the class stands for. */
  static readonly reason: string = 'UNKNOWN';
  /** A stable code, such as `UNKNOWN_QUEUE`. */
  readonly reason: string;
  /** A suggested fix. */
  readonly action: string;
  /** Whether the same call may succeed later. False if the outcome is unknown. */
  readonly retryable: boolean;
  /** Whether a queue, a quota or the disk is full. A worker then waits, and counts no attempt. */
  readonly backpressure: boolean;
  readonly details: Readonly<Record<string, string>>;
  /** Set with `PRECONDITION_FAILED`. */
  declare readonly unmet?: Unmet;

  constructor(message: string, options: QuorateErrorOptions = {}) {
    super(message, options.cause === undefined ? {} : { cause: options.cause });
    this.name = new.target.name;
    this.reason = options.reason ?? new.target.reason;
    this.action = options.action ?? '';
    this.retryable = options.retryable ?? false;
    this.backpressure = options.backpressure ?? false;
    this.details = options.details ?? {};
    if (options.unmet) this.unmet = options.unmet;
  }
}

/** An option or argument is invalid. */
export class ConfigError extends QuorateError {
  static override readonly reason = 'CONFIG';
  declare readonly reason: 'CONFIG';
}
/** No leader was found in time. The call was not applied. */
export class NoLeaderError extends QuorateError {
  static override readonly reason = 'NO_LEADER';
  declare readonly reason: 'NO_LEADER';
}
/** The call timed out. It may have been applied. */
export class TimeoutError extends QuorateError {
  static override readonly reason = 'TIMEOUT';
  declare readonly reason: 'TIMEOUT';
}
/** The call got no response. It may have been applied. */
export class OutcomeUnknownError extends QuorateError {
  static override readonly reason = 'OUTCOME_UNKNOWN';
  declare readonly reason: 'OUTCOME_UNKNOWN';
}
/** The message was not stored because an earlier one was rejected. */
export class EarlierRejectedError extends QuorateError {
  static override readonly reason = 'EARLIER_REJECTED';
  declare readonly reason: 'EARLIER_REJECTED';
}
/** The cluster lost confirmed messages when it was recovered from a minority. */
export class MessagesLostError extends QuorateError {
  static override readonly reason = 'MESSAGES_LOST';
  declare readonly reason: 'MESSAGES_LOST';
}
/** A value cannot be encoded. It was not sent. */
export class EncodeError extends QuorateError {
  static override readonly reason = 'ENCODE';
  declare readonly reason: 'ENCODE';
}
/** A value cannot be decoded, or failed validation. */
export class DecodeError extends QuorateError {
  static override readonly reason = 'DECODE';
  declare readonly reason: 'DECODE';
}
/** The client, producer, consumer or transaction is closed. */
export class ClosedError extends QuorateError {
  static override readonly reason = 'CLOSED';
  declare readonly reason: 'CLOSED';
}
/** The server sent a response that this client does not understand. */
export class ProtocolError extends QuorateError {
  static override readonly reason = 'PROTOCOL';
  declare readonly reason: 'PROTOCOL';
}

/** The workflow run has failed, and its steps are undone. */
export class RunFailedError extends QuorateError {
  static override readonly reason = 'RUN_FAILED';
  declare readonly reason: 'RUN_FAILED';
}
/** The workflow run was cancelled. */
export class RunCancelledError extends QuorateError {
  static override readonly reason = 'RUN_CANCELLED';
  declare readonly reason: 'RUN_CANCELLED';
}
/** The workflow run is parked until it is resumed or cancelled. */
export class RunParkedError extends QuorateError {
  static override readonly reason = 'RUN_PARKED';
  declare readonly reason: 'RUN_PARKED';
}

// generated: typescript-reasons
/** The node is not the leader; another node is, or an election is in progress. */
export class NotLeaderError extends QuorateError {
  static override readonly reason = 'NOT_LEADER';
  declare readonly reason: 'NOT_LEADER';
}
/** A majority of nodes is unreachable. */
export class NoQuorumError extends QuorateError {
  static override readonly reason = 'NO_QUORUM';
  declare readonly reason: 'NO_QUORUM';
}
/** No such namespace. */
export class UnknownNamespaceError extends QuorateError {
  static override readonly reason = 'UNKNOWN_NAMESPACE';
  declare readonly reason: 'UNKNOWN_NAMESPACE';
}
/** A namespace with that name already exists. */
export class NamespaceExistsError extends QuorateError {
  static override readonly reason = 'NAMESPACE_EXISTS';
  declare readonly reason: 'NAMESPACE_EXISTS';
}
/** The namespace still has queues or keys. */
export class NamespaceInUseError extends QuorateError {
  static override readonly reason = 'NAMESPACE_IN_USE';
  declare readonly reason: 'NAMESPACE_IN_USE';
}
/** A namespace quota has been reached. */
export class QuotaReachedError extends QuorateError {
  static override readonly reason = 'QUOTA_REACHED';
  declare readonly reason: 'QUOTA_REACHED';
}
/** No such queue. */
export class UnknownQueueError extends QuorateError {
  static override readonly reason = 'UNKNOWN_QUEUE';
  declare readonly reason: 'UNKNOWN_QUEUE';
}
/** No such subscription. */
export class UnknownSubscriptionError extends QuorateError {
  static override readonly reason = 'UNKNOWN_SUBSCRIPTION';
  declare readonly reason: 'UNKNOWN_SUBSCRIPTION';
}
/** A queue with that name exists with different settings. */
export class QueueExistsError extends QuorateError {
  static override readonly reason = 'QUEUE_EXISTS';
  declare readonly reason: 'QUEUE_EXISTS';
}
/** A subscription with that name exists with different settings. */
export class SubscriptionExistsError extends QuorateError {
  static override readonly reason = 'SUBSCRIPTION_EXISTS';
  declare readonly reason: 'SUBSCRIPTION_EXISTS';
}
/** The settings have changed since the given revision. */
export class RevisionChangedError extends QuorateError {
  static override readonly reason = 'REVISION_CHANGED';
  declare readonly reason: 'REVISION_CHANGED';
}
/** A queue's last subscription cannot be deleted. */
export class LastSubscriptionError extends QuorateError {
  static override readonly reason = 'LAST_SUBSCRIPTION';
  declare readonly reason: 'LAST_SUBSCRIPTION';
}
/** The position is outside the queue's stored range. */
export class OutOfRangeError extends QuorateError {
  static override readonly reason = 'OUT_OF_RANGE';
  declare readonly reason: 'OUT_OF_RANGE';
}
/** The queue has reached a configured limit. */
export class QueueFullError extends QuorateError {
  static override readonly reason = 'QUEUE_FULL';
  declare readonly reason: 'QUEUE_FULL';
}
/** No queue has a route for the subject. */
export class UnroutableError extends QuorateError {
  static override readonly reason = 'UNROUTABLE';
  declare readonly reason: 'UNROUTABLE';
}
/** A transaction's precondition failed. */
export class PreconditionFailedError extends QuorateError {
  static override readonly reason = 'PRECONDITION_FAILED';
  declare readonly reason: 'PRECONDITION_FAILED';
}
/** No subscription has that message. */
export class UnknownMessageError extends QuorateError {
  static override readonly reason = 'UNKNOWN_MESSAGE';
  declare readonly reason: 'UNKNOWN_MESSAGE';
}
/** The message is already due. */
export class NotDelayedError extends QuorateError {
  static override readonly reason = 'NOT_DELAYED';
  declare readonly reason: 'NOT_DELAYED';
}
/** A request field is invalid. */
export class InvalidError extends QuorateError {
  static override readonly reason = 'INVALID';
  declare readonly reason: 'INVALID';
}
/** A server limit has been reached. */
export class LimitReachedError extends QuorateError {
  static override readonly reason = 'LIMIT_REACHED';
  declare readonly reason: 'LIMIT_REACHED';
}
/** The producer session expired or was closed. */
export class UnknownProducerError extends QuorateError {
  static override readonly reason = 'UNKNOWN_PRODUCER';
  declare readonly reason: 'UNKNOWN_PRODUCER';
}
/** The producer session was reopened, which fenced this producer. */
export class ProducerFencedError extends QuorateError {
  static override readonly reason = 'PRODUCER_FENCED';
  declare readonly reason: 'PRODUCER_FENCED';
}
/** An earlier batch is missing or was rejected. */
export class SequenceGapError extends QuorateError {
  static override readonly reason = 'SEQUENCE_GAP';
  declare readonly reason: 'SEQUENCE_GAP';
}
/** The producer resent a request whose receipt it had already acknowledged. */
export class ReceiptForgottenError extends QuorateError {
  static override readonly reason = 'RECEIPT_FORGOTTEN';
  declare readonly reason: 'RECEIPT_FORGOTTEN';
}
/** The consumer session ended. */
export class UnknownConsumerError extends QuorateError {
  static override readonly reason = 'UNKNOWN_CONSUMER';
  declare readonly reason: 'UNKNOWN_CONSUMER';
}
/** The consumer session was attached on another stream, which fenced this one. */
export class ConsumerFencedError extends QuorateError {
  static override readonly reason = 'CONSUMER_FENCED';
  declare readonly reason: 'CONSUMER_FENCED';
}
/** The lease expired, was revoked or was already settled. */
export class StaleLeaseError extends QuorateError {
  static override readonly reason = 'STALE_LEASE';
  declare readonly reason: 'STALE_LEASE';
}
/** The message was never leased under this token. */
export class NeverLeasedError extends QuorateError {
  static override readonly reason = 'NEVER_LEASED';
  declare readonly reason: 'NEVER_LEASED';
}
/** The cluster is out of disk space. */
export class NoSpaceError extends QuorateError {
  static override readonly reason = 'NO_SPACE';
  declare readonly reason: 'NO_SPACE';
}
/** Authentication is required, or the credentials are invalid. */
export class UnauthenticatedError extends QuorateError {
  static override readonly reason = 'UNAUTHENTICATED';
  declare readonly reason: 'UNAUTHENTICATED';
}
/** The user lacks a permission, which the details name. */
export class PermissionDeniedError extends QuorateError {
  static override readonly reason = 'PERMISSION_DENIED';
  declare readonly reason: 'PERMISSION_DENIED';
}
/** The user's credentials or permissions changed during the request. */
export class AccessChangedError extends QuorateError {
  static override readonly reason = 'ACCESS_CHANGED';
  declare readonly reason: 'ACCESS_CHANGED';
}
/** No such user, or no such token. */
export class UnknownUserError extends QuorateError {
  static override readonly reason = 'UNKNOWN_USER';
  declare readonly reason: 'UNKNOWN_USER';
}
/** A user with that name already exists. */
export class UserExistsError extends QuorateError {
  static override readonly reason = 'USER_EXISTS';
  declare readonly reason: 'USER_EXISTS';
}
/** The change would leave the cluster without an administrator. */
export class LastAdminError extends QuorateError {
  static override readonly reason = 'LAST_ADMIN';
  declare readonly reason: 'LAST_ADMIN';
}
/** A memory, rate or concurrency limit has been reached. */
export class OverloadedError extends QuorateError {
  static override readonly reason = 'OVERLOADED';
  declare readonly reason: 'OVERLOADED';
}
/** No such member. */
export class UnknownMemberError extends QuorateError {
  static override readonly reason = 'UNKNOWN_MEMBER';
  declare readonly reason: 'UNKNOWN_MEMBER';
}
/** Removing the member would lose the quorum. */
export class QuorumAtRiskError extends QuorateError {
  static override readonly reason = 'QUORUM_AT_RISK';
  declare readonly reason: 'QUORUM_AT_RISK';
}
/** A member does not support the requested format version, or has not confirmed that it does. */
export class VersionNotReadError extends QuorateError {
  static override readonly reason = 'VERSION_NOT_READ';
  declare readonly reason: 'VERSION_NOT_READ';
}
/** The member is unreachable or not eligible for the operation. */
export class MemberUnfitError extends QuorateError {
  static override readonly reason = 'MEMBER_UNFIT';
  declare readonly reason: 'MEMBER_UNFIT';
}
/** The namespace is in another shard. This client redirects automatically. */
export class WrongShardError extends QuorateError {
  static override readonly reason = 'WRONG_SHARD';
  declare readonly reason: 'WRONG_SHARD';
}
/** The request names no shard, and needs one. This client always names one. */
export class ClientTooOldError extends QuorateError {
  static override readonly reason = 'CLIENT_TOO_OLD';
  declare readonly reason: 'CLIENT_TOO_OLD';
}
/** The shard does not exist. */
export class UnknownShardError extends QuorateError {
  static override readonly reason = 'UNKNOWN_SHARD';
  declare readonly reason: 'UNKNOWN_SHARD';
}
/** A revocation is committed, but the shards in the detail `shards` have not confirmed it. */
export class ShardsLaggingError extends QuorateError {
  static override readonly reason = 'SHARDS_LAGGING';
  declare readonly reason: 'SHARDS_LAGGING';
}
/** The node is shutting down. */
export class ShuttingDownError extends QuorateError {
  static override readonly reason = 'SHUTTING_DOWN';
  declare readonly reason: 'SHUTTING_DOWN';
}
/** An internal server error; see the node's log. */
export class InternalError extends QuorateError {
  static override readonly reason = 'INTERNAL';
  declare readonly reason: 'INTERNAL';
}
/** Consumers, messages, bindings or exchanges prevent a deletion or exclusive use. */
export class InUseError extends QuorateError {
  static override readonly reason = 'IN_USE';
  declare readonly reason: 'IN_USE';
}
/** No such exchange. */
export class UnknownExchangeError extends QuorateError {
  static override readonly reason = 'UNKNOWN_EXCHANGE';
  declare readonly reason: 'UNKNOWN_EXCHANGE';
}
/** The call needs one partition of a partitioned queue. Make it through `client.partition(n)`. */
export class PartitionRequiredError extends QuorateError {
  static override readonly reason = 'PARTITION_REQUIRED';
  declare readonly reason: 'PARTITION_REQUIRED';
}
/** A transaction spans partitions, or mixes KV keys and a partitioned lease without `job.local()`. */
export class CrossPartitionError extends QuorateError {
  static override readonly reason = 'CROSS_PARTITION';
  declare readonly reason: 'CROSS_PARTITION';
}
/** The namespace has fewer partitions than the queue needs. */
export class TooFewPartitionsError extends QuorateError {
  static override readonly reason = 'TOO_FEW_PARTITIONS';
  declare readonly reason: 'TOO_FEW_PARTITIONS';
}
/** The request is committed, but has not reached another partition yet. Do not repeat it. */
export class InTransitError extends QuorateError {
  static override readonly reason = 'IN_TRANSIT';
  declare readonly reason: 'IN_TRANSIT';
}
/** The workflow has no run with that id. It was never started, or is no longer kept. */
export class UnknownRunError extends QuorateError {
  static override readonly reason = 'UNKNOWN_RUN';
  declare readonly reason: 'UNKNOWN_RUN';
}
/** The workflow run has already ended. */
export class RunFinishedError extends QuorateError {
  static override readonly reason = 'RUN_FINISHED';
  declare readonly reason: 'RUN_FINISHED';
}
/** The journal of the workflow run is at its limit. */
export class JournalFullError extends QuorateError {
  static override readonly reason = 'JOURNAL_FULL';
  declare readonly reason: 'JOURNAL_FULL';
}
/** The schema registry has no such subject, version or id. */
export class UnknownSchemaError extends QuorateError {
  static override readonly reason = 'UNKNOWN_SCHEMA';
  declare readonly reason: 'UNKNOWN_SCHEMA';
}
/** The schema breaks the compatibility level of its subject. */
export class IncompatibleSchemaError extends QuorateError {
  static override readonly reason = 'INCOMPATIBLE_SCHEMA';
  declare readonly reason: 'INCOMPATIBLE_SCHEMA';
}
// end generated

// Code that handles `OutcomeUnknownError` must catch it too. The literal reasons rule out `extends`.
Object.setPrototypeOf(InTransitError.prototype, OutcomeUnknownError.prototype);
