//! Side effects that the leader must perform after applying an entry. Effects are plain data:
//! followers discard them, and a new leader derives them again from the state when consumers resume
//! their sessions.

/// The hash that identifies a KV key in [`Effect::KvChanged`]. A collision only wakes a watcher
/// needlessly.
pub fn key_hash(key: &str) -> u64 {
    twox_hash::XxHash3_64::oneshot(key.as_bytes())
}

/// The hash that identifies a message id in [`Effect::StatusChanged`].
pub fn id_hash(id: &str) -> u64 {
    crate::tables::hash::id_of(id) as u64
}

/// The hash that identifies a workflow run's journal in [`Effect::StatusChanged`]. It differs from
/// [`id_hash`], so that appending to the journal does not wake clients that only wait for the run
/// to end.
pub fn journal_hash(id: &str) -> u64 {
    !id_hash(id)
}

/// `count` consecutive messages leased to one consumer with consecutive tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Lease {
    /// The id of the queue's namespace.
    pub namespace: u32,
    /// The queue's id.
    pub queue: u64,
    /// Position of the first message.
    pub first_position: u64,
    /// The number of messages.
    pub count: u32,
    /// The lease token of the first message. The other messages have the following tokens.
    pub first_token: u64,
    /// The delivery attempt, counted from 1.
    pub attempt: u32,
    /// Whether the messages were leased before, even if that did not count as an attempt.
    pub redelivered: bool,
    /// When the leases end, by replicated time.
    pub deadline_ms: u64,
}

/// A side effect. Only the leader performs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Effect {
    /// A consumer session was attached. The leader must end it eventually, even if the consumer
    /// never opens its delivery stream.
    Attached {
        /// The consumer session.
        consumer: u64,
        /// The session's generation, which the leader must put in the [`crate::command::Detach`]
        /// that ends it.
        generation: u64,
        /// How long the session is kept after the consumer disconnects, in milliseconds.
        session_timeout_ms: u64,
    },
    /// Send these messages to the consumer.
    Assigned {
        /// The consumer session.
        consumer: u64,
        /// The new leases.
        lease: Lease,
    },
    /// Notify the consumer that it has lost leases which it did not settle.
    Revoked {
        /// The consumer session.
        consumer: u64,
        /// The revoked leases.
        lease: Lease,
        /// Set if the messages were cancelled or dropped, rather than requeued. The leases of later
        /// messages then remain valid.
        is_removed: bool,
    },
    /// A KV key was written, was deleted or has expired: wake its watchers.
    KvChanged {
        /// The id of the key's namespace.
        namespace: u32,
        /// [`key_hash`] of the key.
        key: u64,
    },
    /// Wake the watchers of a message or a workflow run. For a message in a subscription that keeps
    /// statuses: it finished, was parked or has new progress. For a run: it finished, was parked,
    /// or was sent a journal entry such as a signal.
    StatusChanged {
        /// [`id_hash`] or [`journal_hash`] of the message's id.
        id: u64,
    },
    /// The consumer session has ended: close its delivery stream.
    Ended {
        /// The consumer session.
        consumer: u64,
    },
    /// An outbox to another partition has changed, so the leader may have batches to relay.
    InTransit,
    /// A shard split has moved namespaces out of this shard or into it, or an existing queue was
    /// partitioned. Some requests may now have to go to another shard or partition.
    Moved,
}
