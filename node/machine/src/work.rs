//! The work budget of one entry, and the record of the deferred work that it completed.
//!
//! An entry touches a bounded number of rows, however much work is due. The remainder stays in the
//! state for the next entry. [`Step`]s record how far an entry got, so that the reference model can
//! do the same amount.
//!
//! Work accounting determines where an entry stops, so it is part of the entry's semantics:
//! changing it requires a new format version.

use crate::tables::hash;

/// A piece of background work that an entry performed. An entry's steps are in execution order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// When it was due, by replicated time in milliseconds.
    pub time_ms: u64,
    /// The kind of work.
    pub kind: Kind,
    /// The queue; 0 if it concerns none.
    pub queue: u64,
    /// The subscription's internal id; 0 if the step concerns none, or the whole queue.
    pub sub: u32,
    /// The first position, or an id if the step is not about messages.
    pub first: u64,
    /// The position after the last.
    pub end: u64,
}

/// The kinds of background work. Work that is due at the same time runs in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A tick begins. The following steps belong to it.
    Tick,
    /// A redrive or discard begins. The following steps belong to it.
    Unpark,
    /// The leases of the ended consumer `first` were released up to the position `end`. A tick does
    /// this before any deadline.
    Released,
    /// The consumer `first` of a deleted subscription was ended: by the deletion itself, or by a
    /// tick before any deadline.
    Ended,
    /// The consumer `first` lost the leases that it held before a seek or purge, up to the position
    /// `end`. If no such lease was left, it moved to the subscription's new id. Done by the seek or
    /// purge itself, or by a tick before any deadline.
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
    /// A redrive or discard job continues.
    Job,
    /// Chunks exceed the retention's age limit, and are evicted.
    Retain,
    /// A key of the KV expires.
    Kv,
    /// An unused queue expires. The following steps belong to its deletion.
    Unused,
    /// The retry timer of the outbox with the id `first` fires. [`Kind::Retried`] follows after the
    /// commands.
    Outbox,
    /// The status of a finished message expires.
    Status,
    /// The rate limit of the tenant `first` allows a delivery again, or its burst is fully
    /// refilled.
    Refill,
    /// Compaction of a log queue takes a step, or a producer of `Append` may have expired.
    Log,
    /// A timeout is due, for a fan-in or for a waiter whose message has no timer in its own
    /// partition. The following steps belong to its publish.
    Join,
    /// The finished workflow run at the position `first` expires.
    Runs,
    /// A newly partitioned queue is checked for unfinished messages from before its partitioning.
    Cut,
    /// The parked messages in this range that match the selector were redriven or discarded, by a
    /// command or by the job of the preceding step.
    Unparked,
    /// The lowest `end` messages that were parked with a key were discarded. `first` is the key's
    /// [`number_of_key`].
    DiscardedInKey,
    /// The key `first` was unparked.
    UnparkedKey,
    /// A redrive or discard is unfinished. `first` is the job's id, and `time_ms` is when it
    /// continues.
    JobLeft,
    /// A subscription that was behind has scanned the messages `first..end`. A tick does this after
    /// all deadlines.
    Seen,
    /// A subscription scanned the messages `first..end` during the command that created it or moved
    /// it.
    Begun,
    /// The consumer `first` detached, and keeps its leases from the position `end` on until ticks
    /// release them.
    Leaving,
    /// A publish dropped a subscription's `end` oldest messages, and too many remain. `first` is
    /// the queue's next position after that publish; it distinguishes a transaction's publishes to
    /// the same queue.
    Dropped,
    /// A subscription dropped `end` ready messages. If `first` is 0, this happened at the start of
    /// an entry, which records a step for each subscription that it visited. Otherwise `first` has
    /// the same meaning as in [`Kind::Dropped`].
    Trimmed,
    /// A subscription assigned `end` messages. `first` is 1 if it has more for its waiting
    /// consumers. Recorded after an entry's commands, for each subscription whose assignment this
    /// or an earlier entry left unfinished. An unfinished subscription without this step assigned
    /// nothing.
    Assigned,
    /// A publish left the messages `first..end` for the subscription to scan later.
    Unseen,
    /// Forwarding was attempted for the `end` oldest waiting messages, and the next `first`
    /// messages were moved to their outbox without an attempt. Recorded after an entry's commands.
    /// The following steps belong to the publishes of the copies.
    Forwarded,
    /// `end` copies from the outbox `first` were retried, before [`Kind::Forwarded`]. The following
    /// steps belong to their publishes.
    Retried,
    /// A publish added the messages `first..end` to the chunk of an earlier publish in this entry.
    Joined,
    /// A fan-in or event that can no longer be refused tries to store its message. `first` is 1 if
    /// the byte quota prevents that. The following steps belong to its publish.
    JoinStores,
    /// The outcome of a workflow step was sent to the run at the position `first` of the partition
    /// `sub`. `queue` is the [`number_of_key`] of the encoded outcome, and `end` the kind of its
    /// journal entry. Recorded after a Raft entry's commands.
    Outcome,
    /// The unread signal `end` of the finished workflow run at the position `first` was forwarded.
    /// Recorded after an entry's commands.
    Unread,
}

/// The number that identifies a message key in a [`Step`].
pub fn number_of_key(key: &[u8]) -> u64 {
    hash::lane_of(key)
}

/// The tenant number used when limits apply to the whole subscription instead of per header value.
pub const WHOLE_SUBSCRIPTION: u64 = 1;

/// The number that identifies a tenant in a [`Step`], from a header's name and value.
pub fn number_of_tenant(name: &str, value: &[u8]) -> u64 {
    twox_hash::XxHash3_64::oneshot_with_seed(hash::lane_of(name.as_bytes()), value) >> 1 | 2
}

/// An entry's work budget.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// Rows that an entry may touch before it leaves the rest to the next.
    pub(crate) rows_max: u64,
}

/// The most rows touched for a message that is stored as its own run (range): to remove it from one
/// run, add it to another, and complete it.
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
