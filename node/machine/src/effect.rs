//! Side effects that the leader must perform after applying an entry. Effects are plain data:
//! followers discard them, and a new leader derives them again from the state when consumers resume
//! their sessions.

/// Identifies a KV key in [`Effect::KvChanged`]. A hash collision only causes a spurious wake-up.
pub fn key_hash(key: &str) -> u64 {
    twox_hash::XxHash3_64::oneshot(key.as_bytes())
}

/// Identifies a message id in [`Effect::StatusChanged`].
pub fn id_hash(id: &str) -> u64 {
    crate::tables::hash::id_of(id) as u64
}

/// Identifies a workflow run's journal in [`Effect::StatusChanged`]. It differs from [`id_hash`],
/// so that a new entry does not wake those who wait for the run's end.
pub fn journal_hash(id: &str) -> u64 {
    !id_hash(id)
}

/// `count` consecutive messages leased to one consumer with consecutive tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Lease {
    /// Namespace of the queue.
    pub namespace: u32,
    /// The queue.
    pub queue: u64,
    /// Position of the first message.
    pub first_position: u64,
    /// The number of messages.
    pub count: u32,
    /// Token of the first message; the others follow.
    pub first_token: u64,
    /// 1 for the first delivery.
    pub attempt: u32,
    /// Whether the messages were leased before, even if that did not count as an attempt.
    pub redelivered: bool,
    /// When the leases end, by replicated time.
    pub deadline_ms: u64,
}

/// A side effect. Only the leader performs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Effect {
    /// A session was attached. It must be ended eventually, even if its stream never opens.
    Attached {
        /// The consumer session.
        consumer: u64,
        /// The generation that its next [`crate::command::Detach`] must carry.
        generation: u64,
        /// How long the session outlives its stream, in milliseconds.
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
        /// Set if the messages were cancelled or dropped. Unlike a requeue, that does not revoke
        /// the leases ordered after them.
        is_removed: bool,
    },
    /// A KV key was written, was deleted or has expired: wake its watchers.
    KvChanged {
        /// The namespace.
        namespace: u32,
        /// [`key_hash`] of the key.
        key: u64,
    },
    /// A message has finished, was parked or has new progress, in a subscription that keeps
    /// statuses. Or a workflow run has finished, was parked, or was sent an entry.
    StatusChanged {
        /// [`id_hash`] or [`journal_hash`] of the message's id.
        id: u64,
    },
    /// The session is over: close its stream.
    Ended {
        /// The consumer session.
        consumer: u64,
    },
    /// The outboxes to other partitions have changed, so the leader may have parcels to relay.
    InTransit,
    /// A split has moved namespaces out of this shard or into it, or a running queue was
    /// partitioned.
    Moved,
}
