//! Commands for transactions and their key-value writes.

use bytes::Bytes;

use super::SettleRange;

/// The prefix of the KV keys that hold schedules. Only the leader writes them.
pub const SCHEDULE_PREFIX: &str = "$schedule/";

/// Atomically settles leases, cancels messages, removes parked messages, publishes and writes keys.
/// Nothing happens unless every part succeeds and every requirement holds.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Transact {
    /// The namespace of everything in the transaction.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The producer session that deduplicates the transaction, as returned in
    /// [`crate::reply::ProducerOpened`]. 0 means no session.
    #[prost(uint64, tag = "2")]
    pub producer: u64,
    /// The producer session's epoch, which grows each time it is opened. A stale value is refused.
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    /// The transaction's sequence number: unique in the session, and at least 1. Transactions are
    /// numbered independently of [`super::Publish`] commands, and may skip numbers.
    #[prost(uint64, tag = "4")]
    pub seq: u64,
    /// The producer has received its transaction receipts up to this sequence number, so those
    /// receipts can be deleted.
    #[prost(uint64, tag = "5")]
    pub acked_seq: u64,
    /// Preconditions, which are checked first.
    #[prost(message, repeated, tag = "6")]
    pub require: Vec<Require>,
    /// Leases to settle.
    #[prost(message, repeated, tag = "7")]
    pub settle: Vec<SettleLease>,
    /// The messages to publish. This happens after `settle`, `cancel` and `take_parked` are
    /// applied.
    #[prost(message, repeated, tag = "8")]
    pub publish: Vec<PublishTo>,
    /// The KV keys to write, after the messages are published.
    #[prost(message, repeated, tag = "9")]
    pub put: Vec<Put>,
    /// Failure reasons, which the ranges of `settle` refer to by number.
    #[prost(string, repeated, tag = "10")]
    pub reasons: Vec<String>,
    /// Delayed messages to cancel after the leases are settled.
    #[prost(message, repeated, tag = "11")]
    pub cancel: Vec<Cancel>,
    /// Parked messages to remove from their subscriptions, after the cancels.
    #[prost(message, repeated, tag = "12")]
    pub take_parked: Vec<TakeParked>,
    /// A [`Tolerance`](super::Tolerance): which failures to publish through an exchange are skipped
    /// instead of refusing the transaction. Since version 5.
    #[prost(enumeration = "super::Tolerance", tag = "13")]
    pub tolerance: i32,
    /// Progress and results for some of the leases in `settle`. Since version 6.
    #[prost(message, repeated, tag = "14")]
    pub reports: Vec<Report>,
    /// The queues that the transaction's subjects are routed to. Needed in partitions other than 0,
    /// because only partition 0 stores routes. Since version 6.
    #[prost(message, repeated, tag = "15")]
    pub routes: Vec<super::SubjectRoute>,
    /// The queues that the transaction's messages reach through exchanges. Needed in partitions
    /// other than 0, because only partition 0 stores exchanges. Since version 6.
    #[prost(message, repeated, tag = "16")]
    pub exchange_routes: Vec<super::ExchangeRoute>,
    /// Changes to fan-ins and events, applied after all other parts. Since version 7.
    #[prost(message, repeated, tag = "17")]
    pub joins: Vec<super::Join>,
    /// A [`QuotaUse`]: whether the transaction's KV writes may exceed the quotas. Only the server
    /// sets it. Since version 7.
    #[prost(enumeration = "QuotaUse", tag = "18")]
    pub quota_use: i32,
    /// Entries to append to a workflow run's journal, applied before the publishes. Since version
    /// 7.
    #[prost(message, optional, boxed, tag = "19")]
    pub record: Option<Box<super::Record>>,
    /// Marks batches in `publish` as workflow steps, or as signals, cancels or resumes for workflow
    /// runs. Since version 7.
    #[prost(message, repeated, tag = "20")]
    pub addresses: Vec<super::Address>,
    /// The indexes in `settle` of the leases that report a failure. For these leases, the value in
    /// `reports` is the text of the failure. If the leased message is a workflow step, the step
    /// fails. Since version 7.
    #[prost(uint32, repeated, tag = "21")]
    pub failures: Vec<u32>,
    /// For each queue, the schema against which the leader validated the messages. Sorted by queue.
    /// Since version 7.
    #[prost(message, repeated, tag = "22")]
    pub validated: Vec<super::Validated>,
}

/// How the quotas apply to the keys that a transaction writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum QuotaUse {
    /// The keys must fit within the quotas.
    Normal = 0,
    /// For KV writes that help to drain a full namespace: stored messages do not count against the
    /// byte quota, and the KV may exceed its own quota by a fixed reserve.
    Reserve = 1,
    /// No quota applies. For small KV writes that finish work which has already begun.
    Exempt = 2,
}

/// A consumer's report on a message: the result when it acknowledges, or the progress when it
/// extends the lease. The report is ignored if the message has no id, or if the subscription keeps
/// no statuses.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Report {
    /// The index of the lease in [`Transact::settle`]. Its range must have exactly one message.
    #[prost(uint32, tag = "1")]
    pub nth: u32,
    /// The result or progress, as opaque bytes.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// A message that is not due yet, which a transaction cancels in every subscription.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Cancel {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Position of the message; 0 if it is named by its id.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// Id of the message; empty if it is named by its position.
    #[prost(string, tag = "3")]
    pub id: String,
    /// Skips the cancel if the message does not exist or is already due. Without this, the
    /// transaction is refused.
    #[prost(bool, tag = "4")]
    pub if_delayed: bool,
    /// Also cancels a message that is ready, leased, retrying or parked. Since version 6.
    #[prost(bool, tag = "5")]
    pub in_any_state: bool,
}

/// A parked message that a transaction removes from a subscription, where it then counts as done.
/// The removal also releases the messages that were blocked behind it, or parked because they share
/// its key.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct TakeParked {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "2")]
    pub subscription: String,
    /// Position of the message.
    #[prost(uint64, tag = "3")]
    pub position: u64,
}

/// A precondition of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Require {
    /// The condition. The transaction is refused if it is missing or unknown.
    #[prost(oneof = "Condition", tags = "1, 2, 3, 4")]
    pub condition: Option<Condition>,
}

/// The kinds of precondition that a transaction can have. See [`Require`].
#[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
pub enum Condition {
    /// A KV key is at the given version.
    #[prost(message, tag = "1")]
    Version(RequireVersion),
    /// A queue's last message is at the given position.
    #[prost(message, tag = "2")]
    Tail(RequireTail),
    /// A subscription's backlog is below a given length.
    #[prost(message, tag = "3")]
    LengthBelow(RequireLengthBelow),
    /// The given leases are still held.
    #[prost(message, tag = "4")]
    Held(LeaseRange),
}

/// Requires a KV key to have a given version. See [`Condition::Version`].
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RequireVersion {
    /// The KV key.
    #[prost(string, tag = "1")]
    pub key: String,
    /// The required version. 0 means that the key must be absent.
    #[prost(uint64, tag = "2")]
    pub version: u64,
}

/// Requires a queue's last message to be at a given position. See [`Condition::Tail`].
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RequireTail {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Position of the last message that was published to the queue; 0 if nothing was ever
    /// published.
    #[prost(uint64, tag = "2")]
    pub position: u64,
}

/// Requires a subscription's backlog to be below a given length. See [`Condition::LengthBelow`].
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RequireLengthBelow {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "2")]
    pub subscription: String,
    /// The number of unfinished messages must be below this.
    #[prost(uint64, tag = "3")]
    pub length: u64,
}

/// `count` messages at consecutive positions, leased to one consumer with consecutive tokens.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct LeaseRange {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "2")]
    pub subscription: String,
    /// Position of the first message.
    #[prost(uint64, tag = "3")]
    pub first_position: u64,
    /// The number of messages.
    #[prost(uint32, tag = "4")]
    pub count: u32,
    /// The lease token of the first message.
    #[prost(uint64, tag = "5")]
    pub first_token: u64,
}

/// Leases that a transaction settles. The caller need not be the consumer that holds them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SettleLease {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "2")]
    pub subscription: String,
    /// The leases, which must belong to one consumer, and their outcome.
    #[prost(message, required, tag = "3")]
    pub range: SettleRange,
}

/// Messages that a transaction publishes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PublishTo {
    /// The queue. If empty, each message goes to every queue with a route that matches its subject.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The encoded length of each message in `messages`, as in [`super::Publish`].
    #[prost(uint32, repeated, tag = "2")]
    pub lengths: Vec<u32>,
    /// The encoded messages, back to back, as in [`super::Publish`].
    #[prost(bytes = "bytes", tag = "3")]
    pub messages: Bytes,
    /// The bitwise OR of all the messages' attribute flags, as in [`super::Publish`].
    #[prost(uint32, tag = "4")]
    pub attributes: u32,
}

/// Writes or deletes a key of the namespace's KV.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Put {
    /// The key, 1 to 200 bytes.
    #[prost(string, tag = "1")]
    pub key: String,
    /// The value, at most 64 KiB.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
    /// Deletes the key. `value` must then be empty.
    #[prost(bool, tag = "3")]
    pub delete: bool,
    /// The key's time to live, in milliseconds. 0 means that the key never expires.
    #[prost(uint64, tag = "4")]
    pub ttl_ms: u64,
}
