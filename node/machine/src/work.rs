//! Limits the work of one Raft entry, and records the background work that the entry performed.
//!
//! An entry touches a bounded number of rows, however much work is due. The remainder stays in the
//! state for the next entry. [`Step`]s record how far an entry got, so that the tests' reference
//! model can do the same amount of work.
//!
//! Work accounting determines where an entry stops, so it is part of the entry's semantics:
//! changing it requires a new format version.

use crate::tables::hash;

/// A piece of background work that a Raft entry performed, such as expiring leases. An entry lists
/// these steps in execution order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// When the work was due, by replicated time in milliseconds.
    pub time_ms: u64,
    /// The kind of work.
    pub kind: Kind,
    /// The id of the queue that the work concerns. 0 means none.
    pub queue: u64,
    /// The internal id of the subscription that the work concerns. 0 means none, or the whole
    /// queue.
    pub sub: u32,
    /// The position of the first message that was processed, or an id if the work is not about
    /// messages.
    pub first: u64,
    /// The position after the last message that was processed. Some kinds of work store a count
    /// here instead.
    pub end: u64,
}

/// The kinds of background work. Work that is due at the same time runs in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A tick (a command that runs due timers) begins. The work that is recorded next belongs to
    /// it.
    Tick,
    /// A redrive or discard of parked messages begins. The work that is recorded next belongs to
    /// it.
    Unpark,
    /// An ended consumer's leases were released. `Step::first` is the consumer's id, and
    /// `Step::end` the position reached. A tick does this before it runs any timer.
    Released,
    /// A consumer of a deleted subscription was ended, by the deletion itself or by a later tick
    /// before it runs any timer. `Step::first` is the consumer's id.
    Ended,
    /// A consumer lost the leases that it held before a seek or purge. `Step::first` is the
    /// consumer's id, and `Step::end` the position reached. Once no such lease is left, the
    /// consumer moves to the subscription's new id. This work is done by the seek or purge itself,
    /// or by a later tick before it runs any timer.
    Followed,
    /// Leases expire.
    Lease,
    /// Retry backoffs end, so their messages are ready again.
    Retry,
    /// A producer session is checked for idleness.
    Producer,
    /// Delayed messages are due.
    Delay,
    /// Messages expire, in every subscription of their queue.
    Expiry,
    /// A background job continues to redrive or discard parked messages.
    Job,
    /// Stored batches exceed the retention's age limit, and are deleted.
    Retain,
    /// A key of the KV expires.
    Kv,
    /// An unused queue expires. The work that is recorded next belongs to its deletion.
    Unused,
    /// The retry timer of an outbox of blocked copies fires. `Step::first` is the outbox's id. The
    /// retry itself follows after the commands, as [`Kind::Retried`].
    Outbox,
    /// The status of a finished message expires.
    Status,
    /// A rate limit allows a delivery again, or its burst is fully refilled. `Step::first`
    /// identifies the tenant (the header value that is limited).
    Refill,
    /// Compaction of a log queue continues, or one of its Kafka producers is checked for expiry.
    Log,
    /// A fan-in or a wait for an event times out. This is not recorded for a wait whose timer is a
    /// delayed message in the target partition, because that message simply becomes due. The work
    /// that is recorded next belongs to publishing the timeout message.
    Join,
    /// A finished workflow run expires. `Step::first` is the position of its message.
    Runs,
    /// A newly partitioned queue is checked for unfinished messages from before its partitioning.
    Cut,
    /// The selected parked messages between `Step::first` and `Step::end` were redriven or
    /// discarded, by a command or by the background job that was recorded just before.
    Unparked,
    /// Messages that were parked with their key were discarded, oldest first. `Step::end` is their
    /// count, and `Step::first` is the key's [`number_of_key`].
    DiscardedInKey,
    /// A parked message key was unparked. `Step::first` identifies the key.
    UnparkedKey,
    /// A redrive or discard is unfinished, and continues as a background job. `Step::first` is the
    /// job's id, and `Step::time_ms` is when it continues.
    JobLeft,
    /// A subscription that lags behind its queue scanned the messages from `Step::first` to
    /// `Step::end` into its backlog. A tick does this after all timers.
    Seen,
    /// A subscription scanned the messages from `Step::first` to `Step::end` into its backlog,
    /// during the command that created or moved it.
    Begun,
    /// A consumer detached, but not all its leases were released. `Step::first` is its id. Later
    /// ticks release the leases from the position `Step::end` on.
    Leaving,
    /// A publish dropped a full subscription's oldest messages, but too many remain. `Step::end` is
    /// the number dropped. `Step::first` is the queue's next position after the publish. It tells
    /// apart several publishes of one transaction to the same queue.
    Dropped,
    /// A subscription over its limit dropped `Step::end` ready messages. If a publish caused the
    /// drop, `Step::first` is as in [`Kind::Dropped`]. At the start of a Raft entry, this step is
    /// recorded for each subscription that is checked, with `Step::first` 0.
    Trimmed,
    /// A subscription leased `Step::end` messages to its consumers, after a Raft entry's commands.
    /// `Step::first` is 1 if more messages remain to be leased. The step is recorded only if the
    /// work budget cut leasing short, in this entry or an earlier one. While such leasing is
    /// unfinished, an entry without this step has leased nothing for the subscription.
    Assigned,
    /// A publish left the messages from `Step::first` to `Step::end` for the subscription to scan
    /// into its backlog later.
    Unseen,
    /// Dead letters and other copies were forwarded, after a Raft entry's commands. The entry tried
    /// to publish the oldest `Step::end` copies. It moved the next `Step::first` copies to their
    /// outboxes without trying. The work that is recorded next belongs to their publishes.
    Forwarded,
    /// Blocked copies were retried, before [`Kind::Forwarded`]. `Step::first` is the id of their
    /// outbox, and `Step::end` their count. The work that is recorded next belongs to their
    /// publishes.
    Retried,
    /// A publish added its messages, from `Step::first` to `Step::end`, to the stored batch of an
    /// earlier publish in the same Raft entry.
    Joined,
    /// A fan-in or event that was already confirmed to the client tries to store its message.
    /// `Step::first` is 1 if the byte quota refuses the message. The work that is recorded next
    /// belongs to that publish.
    JoinStores,
    /// A workflow step's outcome was sent to its run, after a Raft entry's commands. The fields of
    /// `Step` are reused: `first` is the run's position, `sub` its partition, `queue` the
    /// [`number_of_key`] of the encoded outcome, and `end` the kind of its journal entry.
    Outcome,
    /// A signal that a finished workflow run never read was forwarded, after a Raft entry's
    /// commands. `Step::first` is the run's position, and `Step::end` the signal's journal entry.
    Unread,
}

/// The number that identifies a message key in a [`Step`].
pub fn number_of_key(key: &[u8]) -> u64 {
    hash::lane_of(key)
}

/// The tenant id that is used when a subscription's delivery limits apply to it as a whole, instead
/// of to each value of a header.
pub const WHOLE_SUBSCRIPTION: u64 = 1;

/// Hashes a header's name and value to the id of a tenant (the messages that share a delivery
/// limit), as used in a [`Step`].
pub fn number_of_tenant(name: &str, value: &[u8]) -> u64 {
    twox_hash::XxHash3_64::oneshot_with_seed(hash::lane_of(name.as_bytes()), value) >> 1 | 2
}

/// The limit on the work of one Raft entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// How many stored rows a Raft entry may touch before it leaves the remaining work to the next
    /// one.
    pub(crate) rows_max: u64,
}

/// The most rows touched to process one message individually: to remove it from one stored range,
/// add it to another, and complete it.
const ROWS_PER_MESSAGE: u64 = 20;
/// The most rows touched for a message in order `key`, where other messages of its key may move
/// too.
const ROWS_PER_KEYED_MESSAGE: u64 = 56;

/// The most rows touched for one message in a subscription.
pub(crate) fn rows_per_message(keyed: bool) -> u64 {
    if keyed {
        ROWS_PER_KEYED_MESSAGE
    } else {
        ROWS_PER_MESSAGE
    }
}

impl Budget {
    /// How many items of `rows_each` rows fit in the remaining budget. At least one, so that
    /// started work always progresses.
    pub(crate) fn budget_for(self, touched: u64, rows_each: u64) -> u64 {
        (self.rows_max.saturating_sub(touched) / rows_each.max(1)).max(1)
    }
}
