//! The steps of fan-ins and events, together called joins. Since version 7.

use bytes::Bytes;

/// One step of a fan-in or an event, as a part of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Join {
    /// The KV key of its record: `fan-in/NAME` or `event/NAME`.
    #[prost(string, tag = "1")]
    pub key: String,
    /// A [`JoinKind`].
    #[prost(enumeration = "JoinKind", tag = "2")]
    pub kind: i32,
    /// For a child: its index, from 0.
    #[prost(uint32, tag = "3")]
    pub index: u32,
    /// For a fan-in: the number of children.
    #[prost(uint32, tag = "4")]
    pub of: u32,
    /// The timeout of a wait or a fan-in, counted from when the record's partition applies this
    /// step.
    #[prost(uint64, tag = "5")]
    pub timeout_ms: u64,
    /// The queue of `message`. Empty for a signal.
    #[prost(string, tag = "6")]
    pub queue: String,
    /// The encoded message to publish when the join is decided.
    #[prost(bytes = "bytes", tag = "7")]
    pub message: Bytes,
    /// For a signal: the event's JSON.
    #[prost(string, tag = "8")]
    pub event: String,
    /// The partition of its record: 0, unless the leader found one that an older client left in
    /// another.
    #[prost(uint32, tag = "9")]
    pub home: u32,
    /// Only between partitions: instead of a step, it cancels the waiter in `queue`. Without a
    /// queue, it deletes the record.
    #[prost(bool, tag = "10")]
    pub removes: bool,
    /// With `removes`: keeps the record if it is still open. See [`Join::is_continued`].
    #[prost(bool, tag = "11")]
    pub keeps_open: bool,
}

impl Join {
    /// Whether a transaction's first step with this key is a child or a signal. Deleting the key
    /// then spares an open record, because puts come first and the step would lose it.
    pub fn is_continued(all: &[Self], key: &str) -> bool {
        all.iter()
            .find(|join| join.key == key)
            .is_some_and(|first| matches!(first.kind(), JoinKind::Child | JoinKind::Signal))
    }
}

/// What a [`Join`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum JoinKind {
    /// Marks a child of a fan-in as done. The last one publishes its message.
    Child = 0,
    /// Ends a fan-in that is incomplete after the timeout, and publishes its own message then.
    Timeout = 1,
    /// Publishes its message at the event's signal, or after the timeout.
    Wait = 2,
    /// Signals an event.
    Signal = 3,
}

/// The result of a [`Join`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum JoinOutcome {
    /// It decided the join, whose message is published.
    Delivered = 0,
    /// It is recorded, and the join is still open.
    Kept = 1,
    /// The join had timed out, or its waiter was cancelled.
    Late = 2,
    /// It repeats an earlier step, and has no effect.
    Duplicate = 3,
    /// The record is in another partition, which applies the step exactly once.
    Relayed = 4,
}
