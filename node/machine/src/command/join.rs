//! Commands for joins: fan-ins, which wait for a number of children to finish, and events, which
//! wait for a signal. Since version 7.

use bytes::Bytes;

/// One step of a fan-in or an event, as a part of a transaction.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Join {
    /// The KV key of the join's record: `fan-in/NAME` or `event/NAME`.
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
    /// The queue that `message` is published to. Empty for a signal.
    #[prost(string, tag = "6")]
    pub queue: String,
    /// The encoded message to publish when the join completes or times out.
    #[prost(bytes = "bytes", tag = "7")]
    pub message: Bytes,
    /// For a signal: the event's JSON.
    #[prost(string, tag = "8")]
    pub event: String,
    /// The partition that stores the join's record. This is 0, unless the leader found a record
    /// that an older client wrote in another partition.
    #[prost(uint32, tag = "9")]
    pub home: u32,
    /// If set, cancels the event's waiter in `queue`, or deletes the join's record if `queue` is
    /// empty, instead of applying a step. Used only between partitions.
    #[prost(bool, tag = "10")]
    pub removes: bool,
    /// With `removes`: keeps the record if the join is still incomplete. See
    /// [`Join::is_continued`].
    #[prost(bool, tag = "11")]
    pub keeps_open: bool,
}

impl Join {
    /// Whether a transaction's first step with this key is a child or a signal. If so, deleting the
    /// key in that transaction does not delete an incomplete join's record. Key writes are applied
    /// before steps, so the step would otherwise find its record gone.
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
    /// Marks a child of a fan-in as done. The last child to finish publishes its message.
    Child = 0,
    /// Sets a fan-in's timeout. If the fan-in is still incomplete by then, it ends and this step's
    /// message is published.
    Timeout = 1,
    /// Waits for an event. The step's message is published when the event is signalled or the
    /// timeout passes.
    Wait = 2,
    /// Signals an event.
    Signal = 3,
}

/// The result of a [`Join`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum JoinOutcome {
    /// The step completed the join, and the join's message is published.
    Delivered = 0,
    /// The step is recorded, and the join is still open.
    Kept = 1,
    /// The join had timed out, or its waiter was cancelled.
    Late = 2,
    /// The step repeats an earlier one, and has no effect.
    Duplicate = 3,
    /// The record is in another partition, which applies the step exactly once.
    Relayed = 4,
}
