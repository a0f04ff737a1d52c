//! Commands for consumer sessions and for settling (acknowledging, retrying or parking) messages.

use bytes::Bytes;

/// Opens or resumes a consumer session.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Attach {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "3")]
    pub subscription: String,
    /// Name of the session: 16 bytes chosen by the client.
    #[prost(bytes = "bytes", tag = "4")]
    pub session: Bytes,
    /// How many unsettled messages the consumer may hold.
    #[prost(uint32, tag = "5")]
    pub credit: u32,
    /// How long the session is kept after the consumer disconnects, in milliseconds.
    #[prost(uint64, tag = "6")]
    pub session_timeout_ms: u64,
    /// The consumer's name, for display only.
    #[prost(string, tag = "7")]
    pub name: String,
    /// Deliveries pause while the consumer holds this many bytes of unsettled messages. 0 means the
    /// default.
    #[prost(uint64, tag = "8")]
    pub credit_bytes: u64,
    /// A [`Role`](super::Role): whether the consumer is shared, exclusive or passive. Since version
    /// 5.
    #[prost(enumeration = "super::Role", tag = "9")]
    pub role: i32,
    /// The consumer's priority. It gets messages only while no consumer of a higher priority has
    /// credit left. Since version 6.
    #[prost(sint32, tag = "10")]
    pub priority: i32,
    /// If set, messages that the consumer parks are discarded, unless the subscription has a
    /// forward rule (dead-letter queue) for them. Since version 6.
    #[prost(bool, tag = "11")]
    pub discards: bool,
    /// Makes the attach a single poll: if the same Raft entry leases any messages to the consumer,
    /// its credit drops to 0. Since version 6.
    #[prost(bool, tag = "12")]
    pub once: bool,
    /// Whether the consumer executes workflow runs. Must be set if, and only if, the queue is a
    /// workflow. Since version 7.
    #[prost(bool, tag = "13")]
    pub executes_runs: bool,
}

/// Sets a consumer's credit: how many unsettled messages it may hold.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Credit {
    /// The consumer session, as returned in [`crate::reply::Attached`].
    #[prost(uint64, tag = "1")]
    pub consumer: u64,
    /// The session's generation, which grows with every attach. A stale value is refused.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    /// How many unsettled messages the consumer may hold from now on.
    #[prost(uint32, tag = "3")]
    pub credit: u32,
    /// An [`Away`]: whether the consumer is disconnected. It applies until the session is attached
    /// again.
    #[prost(enumeration = "Away", tag = "4")]
    pub away: i32,
}

/// Whether a consumer is disconnected. This decides how an expired lease counts against its
/// message: as a failed attempt, as a consumer death, or not at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Away {
    /// The consumer is connected, so a lease expiry counts as a failure.
    No = 0,
    /// The leader saw the consumer disconnect, so a lease expiry counts as a consumer death.
    Lost = 1,
    /// The consumer has not reconnected since the leader changed. It may still be alive, so a lease
    /// expiry counts as neither a failure nor a death.
    Unheard = 2,
}

/// Ends a consumer session and releases its leases.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Detach {
    /// The consumer session.
    #[prost(uint64, tag = "1")]
    pub consumer: u64,
    /// The session's generation, which grows with every attach. A stale value is refused, so a
    /// session that was resumed in the meantime is not ended.
    #[prost(uint64, tag = "2")]
    pub generation: u64,
    /// Set if the consumer did not detach itself, but disconnected and did not return in time.
    #[prost(bool, tag = "3")]
    pub died: bool,
}

/// Acknowledges, returns, parks or extends leases.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Settle {
    /// The consumer session.
    #[prost(uint64, tag = "1")]
    pub consumer: u64,
    /// The leases and their outcomes. Each message succeeds or fails independently.
    #[prost(message, repeated, tag = "2")]
    pub ranges: Vec<SettleRange>,
    /// Failure reasons, which the ranges refer to by number. Since version 6, each reason may be
    /// followed by a stack trace, as [`quorate_terms::failure`] describes.
    #[prost(string, repeated, tag = "3")]
    pub reasons: Vec<String>,
}

/// `count` messages at consecutive positions, leased with consecutive tokens.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SettleRange {
    /// Position of the first message.
    #[prost(uint64, tag = "1")]
    pub first_position: u64,
    /// The number of messages.
    #[prost(uint32, tag = "2")]
    pub count: u32,
    /// The lease token of the first message.
    #[prost(uint64, tag = "3")]
    pub first_token: u64,
    /// An [`Outcome`]: acknowledge, retry, release, extend or park.
    #[prost(enumeration = "Outcome", tag = "4")]
    pub outcome: i32,
    /// In milliseconds: the delay of a retry or release, or the new lease time of an extension. See
    /// [`Outcome`].
    #[prost(uint64, tag = "5")]
    pub delay_ms: u64,
    /// For [`Outcome::Retry`] and [`Outcome::Park`]: the number of the failure reason in
    /// [`Settle::reasons`], counted from 1. 0 means no reason.
    #[prost(uint32, tag = "6")]
    pub reason: u32,
}

impl SettleRange {
    /// The value of `reason` if the failure reason was too long to include. This range of messages
    /// is then refused, but the rest of the command is applied.
    pub const REASON_TOO_LONG: u32 = u32::MAX;
}

/// The outcome of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Outcome {
    /// Invalid: the range is refused.
    Unspecified = 0,
    /// The message was processed, and is done.
    Ack = 1,
    /// Processing failed, which counts as an attempt. The message is ready again after `delay_ms`.
    /// If `delay_ms` is 0, the subscription's backoff is used. Since version 6, a delay of 1 means
    /// immediately.
    Retry = 2,
    /// The message is returned without counting an attempt, and is ready again after `delay_ms`.
    Release = 3,
    /// The message is still being processed, so its lease now ends after `delay_ms`. If `delay_ms`
    /// is 0, the subscription's lease time is used.
    Extend = 4,
    /// The message is set aside until it is redriven or discarded. If the subscription parks whole
    /// keys, the key's later messages are held too.
    Park = 5,
}
