//! The replies returned to the proposer of a command.

use crate::command::{QueueSettings, Settings};
use crate::effect::Lease;

pub use crate::refusal::{Found, Part, Problem, Refusal};

/// The answer to one command.
pub type Outcome = Result<Reply, Refusal>;

/// A command that took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The reply to [`crate::command::CreateQueue`].
    QueueCreated {
        /// The settings in force, defaults filled in.
        settings: Settings,
        /// False if an identical queue already existed.
        created: bool,
        /// When it was created, by replicated time.
        created_at_ms: u64,
        /// The settings of the queue itself.
        queue: QueueSettings,
    },
    /// The reply to [`crate::command::CreateSub`].
    SubCreated {
        /// The settings in force, defaults filled in.
        settings: Settings,
        /// False if an identical subscription already existed.
        created: bool,
    },
    /// The reply to [`crate::command::UpdateQueue`], [`crate::command::UpdateSub`],
    /// [`crate::command::PutUser`] and [`crate::command::PutNamespace`].
    Updated {
        /// The new revision of the settings, user or namespace. It grows by one with every change.
        revision: u64,
    },
    /// The reply to [`crate::command::Seek`].
    Sought {
        /// The position at which the subscription resumes.
        position: u64,
    },
    /// The reply to [`crate::command::Unpark`].
    Unparked {
        /// How many messages were redriven or discarded by this entry.
        messages: u64,
        /// The id of the background job that handles the remaining messages, or 0 if none remain.
        job: u64,
    },
    /// The reply to [`crate::command::OpenProducer`].
    ProducerOpened(ProducerOpened),
    /// The reply to [`crate::command::Publish`].
    Published {
        /// Positions of the messages, in order.
        positions: Vec<PositionRun>,
    },
    /// The reply to [`crate::command::Publish`], if some of its messages belong to other
    /// partitions.
    Relaying {
        /// Positions of the messages, in order.
        positions: Vec<PositionRun>,
        /// The relay numbers of the messages that may be in transit.
        transit: Span,
    },
    /// The reply to [`crate::command::Relay`].
    Relayed {
        /// The partition has received all messages below this relay number.
        next: u64,
        /// Why the partition accepts no more for now. `None` if it stopped only because the entry
        /// was full.
        blocked: Option<Box<Refusal>>,
        /// Before version 7: the relay numbers of the messages that the partition has passed on to
        /// others.
        onward: Option<Span>,
    },
    /// The reply to a [`crate::command::Relay`] that delivers parcels out of order, or whose source
    /// has not learned the result of the last such relay.
    Overtaken {
        /// The partition has received all messages below this relay number.
        next: u64,
        /// Parcels that the partition has also received, out of order. The source must delete them
        /// before its next relay.
        numbers: Vec<u64>,
    },
    /// The reply to [`crate::command::Transact`].
    Transacted(Transacted),
    /// The result of an [`Append`](crate::command::Append).
    Appended(Appended),
    /// The reply to [`crate::command::Attach`].
    Attached(Attached),
    /// The reply to [`crate::command::Settle`].
    Settled(Settled),
    /// The reply to [`crate::command::GiveNodeIds`]: the highest node id allocated so far.
    NodeIdsGiven(u64),
    /// The reply to [`crate::command::RaiseVersion`]: the version that is now active.
    VersionActive(u32),
    /// The reply to [`crate::command::RemoveExchange`].
    ExchangeRemoved {
        /// False if only some of its bindings were removed.
        is_gone: bool,
    },
    /// The reply to every other command.
    Done,
}

/// See [`Reply::QueueCreated`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueCreated {
    /// The settings in force, defaults filled in.
    pub settings: Settings,
    /// False if an identical queue already existed.
    pub created: bool,
    /// When it was created, by replicated time.
    pub created_at_ms: u64,
    /// The settings of the queue itself.
    pub queue: QueueSettings,
}

/// See [`Reply::SubCreated`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubCreated {
    /// The settings in force, defaults filled in.
    pub settings: Settings,
    /// False if an identical subscription already existed.
    pub created: bool,
}

/// See [`Reply::Unparked`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unparked {
    /// How many messages were redriven or discarded by this entry.
    pub messages: u64,
    /// The id of the background job that handles the remaining messages, or 0 if none remain.
    pub job: u64,
}

/// A producer session is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerOpened {
    /// Names the session in later commands.
    pub producer: u64,
    /// Counts how often the session was opened.
    pub epoch: u64,
    /// The last sequence number it published; 0 if none.
    pub last_seq: u64,
}

/// `count` consecutive positions. The encoding is frozen, like that of every part of a receipt.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct PositionRun {
    /// The first position; 0 if the messages were relayed, and so get their positions in other
    /// partitions.
    #[prost(uint64, tag = "1")]
    pub first_position: u64,
    /// The number of positions.
    #[prost(uint32, tag = "2")]
    pub count: u32,
    /// The queue already had these messages, from an earlier attempt or by their ids.
    #[prost(bool, tag = "3")]
    pub duplicate: bool,
}

impl PositionRun {
    /// The position of the message that would continue the run.
    pub fn end(&self) -> u64 {
        if self.first_position == 0 {
            0
        } else {
            self.first_position + u64::from(self.count)
        }
    }
}

/// The receipt of a committed transaction.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Transacted {
    /// The positions of its messages: one item per batch published to a queue, and for a routed
    /// batch one per queue reached, in name order.
    #[prost(message, repeated, tag = "1")]
    pub published: Vec<Placed>,
    /// The new version of each key that the transaction wrote, followed by the version of each
    /// join's record.
    #[prost(uint64, repeated, tag = "2")]
    pub versions: Vec<u64>,
    /// An earlier attempt committed the transaction, so this one changed nothing.
    #[prost(bool, tag = "3")]
    pub duplicate: bool,
    /// The messages that reached no queue, by their index among all messages of the transaction.
    #[prost(uint32, repeated, tag = "4")]
    pub unroutable: Vec<u32>,
    /// The messages that a queue rejected, by the same index.
    #[prost(uint32, repeated, tag = "5")]
    pub rejected: Vec<u32>,
    /// If nonzero, the id of an unfinished fan-out: later entries store the copies for the queues
    /// that `published` lacks. See [`crate::read::is_fanning_out`].
    #[prost(uint64, tag = "6")]
    pub fan_out: u64,
    /// The relay numbers of the messages for other partitions: see [`crate::read::in_transit`].
    #[prost(message, optional, tag = "7")]
    pub transit: Option<Span>,
    /// The `JoinOutcome` of each of the transaction's joins.
    #[prost(enumeration = "crate::command::JoinOutcome", repeated, tag = "8")]
    pub outcomes: Vec<i32>,
    /// Set if the transaction has a `Record` for a workflow run's journal.
    #[prost(message, optional, tag = "9")]
    pub journaled: Option<Journaled>,
}

/// Where in the journal the entries of a [`Record`](crate::command::Record) were appended.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Journaled {
    /// The number of the first appended entry. Any lower number that the worker has not seen
    /// belongs to an entry that it did not write, such as a signal.
    #[prost(uint64, tag = "1")]
    pub first: u64,
    /// The time of the entries.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// Asks the worker to suspend the run, so that it is replayed. Only `quorate chaos` sets it.
    #[prost(bool, tag = "3")]
    pub replays: bool,
}

/// A range of relay numbers, which a shard assigns to messages for other partitions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Span {
    /// The lowest number.
    #[prost(uint64, tag = "1")]
    pub first: u64,
    /// The highest number.
    #[prost(uint64, tag = "2")]
    pub last: u64,
}

impl Span {
    /// The smallest span that covers both.
    pub fn join(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        let both = |one: Self, other: Self| Self {
            first: one.first.min(other.first),
            last: one.last.max(other.last),
        };
        one.into_iter().chain(other).reduce(both)
    }
}

/// The queue and positions at which a transaction stored one batch.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Placed {
    /// Name of the queue.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Their positions, in order.
    #[prost(message, repeated, tag = "2")]
    pub positions: Vec<PositionRun>,
    /// The index of the batch in the transaction, from 0. The transaction's joins are numbered
    /// after its batches.
    #[prost(uint32, tag = "3")]
    pub nth: u32,
}

/// A consumer session is open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attached {
    /// Names the session in later commands.
    pub consumer: u64,
    /// Grows with every attach of the session.
    pub generation: u64,
    /// Whether the session already existed.
    pub resumed: bool,
    /// The subscription's settings.
    pub settings: Settings,
    /// The leases that the session held before this entry, in order of position. Leases assigned by
    /// the entry itself come as effects.
    pub leases: Vec<Lease>,
}

/// The result of a settle.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    /// What was not settled, and why.
    pub refused: Vec<NotSettled>,
    /// The messages that were to be requeued, but were parked, discarded or expired instead.
    pub left: Vec<Left>,
    /// The leases that were revoked because an earlier message was requeued. The effects report
    /// them too, but having them in the reply tells the consumer that no such notice is still
    /// outstanding.
    pub revoked: Vec<Lease>,
}

impl Settled {
    /// Adds the reply to a later part of the same request.
    pub fn append(&mut self, later: Self) {
        self.refused.extend(later.refused);
        self.left.extend(later.left);
        self.revoked.extend(later.revoked);
    }
}

/// `count` messages that were retried or released, but not requeued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Left {
    /// Position of the first.
    pub first_position: u64,
    /// The number of messages.
    pub count: u32,
    /// What happened to the messages instead of being requeued.
    pub how: LeftHow,
}

/// See [`Left`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum LeftHow {
    /// They ran out of attempts, and were parked.
    Parked,
    /// They ran out of attempts, and were parked in place, blocking later messages.
    Blocked,
    /// They ran out of attempts, and were discarded.
    Discarded,
    /// Their time to live had elapsed.
    Expired,
}

/// `count` messages of a settle that were not settled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotSettled {
    /// Position of the first.
    pub first_position: u64,
    /// The number of messages.
    pub count: u32,
    /// The token that the settle gave for the first; the others follow.
    pub first_token: u64,
    /// The reason.
    pub refusal: Refusal,
}

/// What became of the batch of an [`Append`](crate::command::Append).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The batch was stored, now or by an earlier attempt.
    Stored {
        /// The offset of its first message.
        offset: u64,
        /// When it was stored.
        time_ms: u64,
    },
    /// The batch's sequence number does not follow the producer's last batch.
    OutOfOrder,
    /// The producer has since moved to a higher epoch.
    Fenced,
    /// The batch is transactional but the producer has no open transaction in the partition, or
    /// vice versa.
    NotInTransaction,
}
