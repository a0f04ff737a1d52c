//! Commands for transactions and their key-value writes.

use bytes::Bytes;

use super::SettleRange;

/// Keys that begin with this hold schedules. Only the leader writes them.
pub const SCHEDULE_PREFIX: &str = "$schedule/";

/// Settles leases, cancels, takes parked messages, publishes and writes keys in one step, if all of it is
/// possible and every requirement holds; otherwise nothing of it happens.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Transact {
    /// Namespace of everything in it.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The producer session under which it is carried out once, as [`crate::reply::ProducerOpened`] named it;
    /// 0: none.
    #[prost(uint64, tag = "2")]
    pub producer: u64,
    /// Refused unless it is the session's epoch.
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    /// Number of the transaction in the session, at least 1; not used for another one. These numbers have
    /// nothing to do with those of [`super::Publish`], and may leave gaps.
    #[prost(uint64, tag = "4")]
    pub seq: u64,
    /// The producer has the receipts of its transactions up to here.
    #[prost(uint64, tag = "5")]
    pub acked_seq: u64,
    /// What has to hold before anything else is looked at.
    #[prost(message, repeated, tag = "6")]
    pub require: Vec<Require>,
    /// Leases to settle.
    #[prost(message, repeated, tag = "7")]
    pub settle: Vec<SettleLease>,
    /// Messages to publish, after that.
    #[prost(message, repeated, tag = "8")]
    pub publish: Vec<PublishTo>,
    /// Keys to write, at last.
    #[prost(message, repeated, tag = "9")]
    pub put: Vec<Put>,
    /// Why messages failed; the ranges of `settle` say which of them is theirs.
    #[prost(string, repeated, tag = "10")]
    pub reasons: Vec<String>,
    /// Messages that are not due yet, to cancel after the leases are settled.
    #[prost(message, repeated, tag = "11")]
    pub cancel: Vec<Cancel>,
    /// Parked messages to take out of their subscriptions, after that.
    #[prost(message, repeated, tag = "12")]
    pub take_parked: Vec<TakeParked>,
    /// A [`Tolerance`](super::Tolerance). Since version 5.
    #[prost(enumeration = "super::Tolerance", tag = "13")]
    pub tolerance: i32,
    /// Progress and results for some of `settle`. Since version 6.
    #[prost(message, repeated, tag = "14")]
    pub reports: Vec<Report>,
    /// In a partition after the first, which has no routes: those of its subjects. Since version 6.
    #[prost(message, repeated, tag = "15")]
    pub routes: Vec<super::SubjectRoute>,
    /// Likewise, the queues that its exchanges route to. Since version 6.
    #[prost(message, repeated, tag = "16")]
    pub exchange_routes: Vec<super::ExchangeRoute>,
    /// Steps of fan-ins and events, applied after all other parts. Since version 7.
    #[prost(message, repeated, tag = "17")]
    pub joins: Vec<super::Join>,
    /// A [`QuotaUse`], for its keys. Only the node sets it. Since version 7.
    #[prost(enumeration = "QuotaUse", tag = "18")]
    pub quota_use: i32,
}

/// How the quotas apply to the keys that a transaction writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum QuotaUse {
    /// They have to fit.
    Normal = 0,
    /// They help to drain the namespace. Its messages do not count, and its KV has a reserve.
    Reserve = 1,
    /// They finish what has begun, and hardly grow.
    Exempt = 2,
}

/// The result of a message that is acknowledged, or the progress of one whose lease is extended. It is
/// ignored if the message has no id, or its subscription keeps no status.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Report {
    /// Index in [`Transact::settle`]. That range has one message.
    #[prost(uint32, tag = "1")]
    pub nth: u32,
    /// Any bytes.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// A message that is not due yet, which a transaction cancels in every subscription.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Cancel {
    /// The queue.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Position of the message; 0 if it is named by its id.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// Id of the message; empty if it is named by its position.
    #[prost(string, tag = "3")]
    pub id: String,
    /// Where there is no such message, or it was due already, nothing happens to it. Without this the
    /// transaction is refused.
    #[prost(bool, tag = "4")]
    pub if_delayed: bool,
    /// Also cancels a message that is ready, leased, retrying or parked. Since version 6.
    #[prost(bool, tag = "5")]
    pub in_any_state: bool,
}

/// A parked message that a transaction takes out of a subscription: it is done there, and what it held up
/// goes on, also what was parked with its key.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct TakeParked {
    /// The queue.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "2")]
    pub subscription: String,
    /// Position of the message.
    #[prost(uint64, tag = "3")]
    pub position: u64,
}

/// A requirement of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Require {
    /// Without a condition that is known, the transaction is refused.
    #[prost(oneof = "Condition", tags = "1, 2, 3, 4")]
    pub condition: Option<Condition>,
}

/// See [`Require`].
#[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
pub enum Condition {
    /// A key of the KV has a version.
    #[prost(message, tag = "1")]
    Version(RequireVersion),
    /// A queue ends at a position.
    #[prost(message, tag = "2")]
    Tail(RequireTail),
    /// A subscription has fewer messages than so many.
    #[prost(message, tag = "3")]
    LengthBelow(RequireLengthBelow),
    /// Leases are current.
    #[prost(message, tag = "4")]
    Held(LeaseRange),
}

/// See [`Condition::Version`].
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RequireVersion {
    /// The key.
    #[prost(string, tag = "1")]
    pub key: String,
    /// Its version; 0: the key is absent.
    #[prost(uint64, tag = "2")]
    pub version: u64,
}

/// See [`Condition::Tail`].
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RequireTail {
    /// The queue.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Position of the last message that was published to it; 0: none ever was.
    #[prost(uint64, tag = "2")]
    pub position: u64,
}

/// See [`Condition::LengthBelow`].
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RequireLengthBelow {
    /// The queue.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "2")]
    pub subscription: String,
    /// It has fewer messages that are not done.
    #[prost(uint64, tag = "3")]
    pub length: u64,
}

/// `count` messages at consecutive positions, leased to one consumer with consecutive tokens.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct LeaseRange {
    /// The queue.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "2")]
    pub subscription: String,
    /// Position of the first.
    #[prost(uint64, tag = "3")]
    pub first_position: u64,
    /// How many.
    #[prost(uint32, tag = "4")]
    pub count: u32,
    /// Token of the first.
    #[prost(uint64, tag = "5")]
    pub first_token: u64,
}

/// Leases that a transaction settles, whoever holds them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SettleLease {
    /// The queue.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "2")]
    pub subscription: String,
    /// Which leases, all of one consumer, and what becomes of them.
    #[prost(message, required, tag = "3")]
    pub range: SettleRange,
}

/// Messages that a transaction publishes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PublishTo {
    /// The queue; empty: each message gets into every queue with a route that matches its subject.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// As in [`super::Publish`].
    #[prost(uint32, repeated, tag = "2")]
    pub lengths: Vec<u32>,
    /// As in [`super::Publish`].
    #[prost(bytes = "bytes", tag = "3")]
    pub messages: Bytes,
    /// As in [`super::Publish`].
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
    /// The key is absent afterwards; then there is no value.
    #[prost(bool, tag = "3")]
    pub delete: bool,
    /// The key is absent again so long after, in milliseconds; 0: never.
    #[prost(uint64, tag = "4")]
    pub ttl_ms: u64,
}
