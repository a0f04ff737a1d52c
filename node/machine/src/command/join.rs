//! Commands for joins: fan-ins, which wait for a number of children to finish, and events, which
//! wait for a signal. Since version 7.

use bytes::Bytes;

/// One change to a fan-in or an event, such as a finished child or a signal. It is applied as part
/// of a transaction, and is also called a step.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Join {
    /// The KV key that stores the state of the fan-in or event: `fan-in/NAME` or `event/NAME`.
    #[prost(string, tag = "1")]
    pub key: String,
    /// A [`JoinKind`]: a finished child, a fan-in's timeout, a wait for an event, or a signal.
    #[prost(enumeration = "JoinKind", tag = "2")]
    pub kind: i32,
    /// For a fan-in's child: the child's index, from 0.
    #[prost(uint32, tag = "3")]
    pub index: u32,
    /// For a fan-in: the number of children.
    #[prost(uint32, tag = "4")]
    pub of: u32,
    /// The timeout of a fan-in or of a wait for an event. It starts when this `Join` is applied in
    /// the partition that stores the state of the fan-in or event.
    #[prost(uint64, tag = "5")]
    pub timeout_ms: u64,
    /// The queue that `message` is published to. Empty for a signal.
    #[prost(string, tag = "6")]
    pub queue: String,
    /// The encoded message to publish when the fan-in or event completes or times out.
    #[prost(bytes = "bytes", tag = "7")]
    pub message: Bytes,
    /// For a signal: the event's payload, as JSON.
    #[prost(string, tag = "8")]
    pub event: String,
    /// The partition that stores the state of the fan-in or event. This is normally 0. It differs
    /// if the leader found that an older client had written the state in another partition.
    #[prost(uint32, tag = "9")]
    pub home: u32,
    /// If set, this `Join` is a removal, which is only sent between partitions. With a `queue`, it
    /// cancels the wait that would publish to that queue. Without one, it deletes the state of the
    /// fan-in or event.
    #[prost(bool, tag = "10")]
    pub removes: bool,
    /// With `removes`: if set, the stored state is not deleted while the fan-in or event is
    /// incomplete. [`Join::is_continued`] says when this is needed.
    #[prost(bool, tag = "11")]
    pub keeps_open: bool,
}

impl Join {
    /// Whether the first `Join` in `all` with this KV key reports a finished child or a signal. If
    /// so, the transaction must not delete that key while the fan-in or event is incomplete.
    /// Deletions are applied before joins, so the `Join` would otherwise find no state.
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
    /// Marks a child of a fan-in as done. If this is the last child to finish, `Join::message` is
    /// published.
    Child = 0,
    /// Sets a fan-in's timeout. If the fan-in is still incomplete by then, it ends and
    /// `Join::message` is published.
    Timeout = 1,
    /// Waits for an event. `Join::message` is published when the event is signalled or the timeout
    /// passes.
    Wait = 2,
    /// Signals an event.
    Signal = 3,
}

/// The result of a [`Join`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum JoinOutcome {
    /// This `Join` completed the fan-in or event, whose message is now published.
    Delivered = 0,
    /// This `Join` is recorded, and the fan-in or event is still incomplete.
    Kept = 1,
    /// The fan-in or event had already timed out, or the wait for the event was cancelled.
    Late = 2,
    /// This `Join` repeats an earlier one, and has no effect.
    Duplicate = 3,
    /// The join's state is in another partition. This `Join` is relayed there and applied exactly
    /// once.
    Relayed = 4,
}
