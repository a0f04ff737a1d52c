//! The replies returned to the proposer of a command.

use crate::command::{QueueSettings, Settings};
use crate::effect::Lease;

pub use crate::refusal::{Found, Part, Problem, Refusal};

/// The answer to one command.
pub type Outcome = Result<Reply, Refusal>;

/// A command that took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// To [`crate::command::CreateQueue`].
    QueueCreated {
        /// The settings in force, defaults filled in.
        settings: Settings,
        /// False if the same queue was there already.
        created: bool,
        /// When it was created, by replicated time.
        created_at_ms: u64,
        /// The settings of the queue itself.
        queue: QueueSettings,
    },
    /// To [`crate::command::CreateSub`].
    SubCreated {
        /// The settings in force, defaults filled in.
        settings: Settings,
        /// False if the same subscription was there already.
        created: bool,
    },
    /// To [`crate::command::UpdateQueue`], [`crate::command::UpdateSub`], [`crate::command::PutUser`] and
    /// [`crate::command::PutNamespace`]: the revision of the settings, the user or the namespace now.
    Updated {
        /// Grows by one with every change.
        revision: u64,
    },
    /// To [`crate::command::Seek`]: where the subscription goes on.
    Sought {
        /// The first position that it has not done.
        position: u64,
    },
    /// To [`crate::command::Unpark`].
    Unparked {
        /// How many messages were redriven or discarded by this entry.
        messages: u64,
        /// What carries on with the rest; 0 if there is none.
        job: u64,
    },
    /// To [`crate::command::OpenProducer`].
    ProducerOpened(ProducerOpened),
    /// To [`crate::command::Publish`].
    Published {
        /// Positions of the messages, in order.
        positions: Vec<PositionRun>,
    },
    /// To [`crate::command::Publish`], if some of its messages belong to other partitions.
    Relaying {
        /// Positions of the messages, in order.
        positions: Vec<PositionRun>,
        /// Those that may be in transit.
        transit: Span,
    },
    /// To [`crate::command::Relay`].
    Relayed {
        /// The partition has everything below this number.
        next: u64,
        /// Why it takes no more now, unless only the entry was full.
        blocked: Option<Box<Refusal>>,
        /// Before version 7: what it has passed on to other partitions.
        onward: Option<Span>,
    },
    /// To [`crate::command::Transact`].
    Transacted(Transacted),
    /// The result of an [`Append`](crate::command::Append).
    Appended(Appended),
    /// To [`crate::command::Attach`].
    Attached(Attached),
    /// To [`crate::command::Settle`].
    Settled(Settled),
    /// To [`crate::command::GiveNodeIds`]: the last that was given out, those before it included.
    NodeIdsGiven(u64),
    /// To [`crate::command::RaiseVersion`]: the version that is active now.
    VersionActive(u32),
    /// To [`crate::command::RemoveExchange`].
    ExchangeRemoved {
        /// False if only some of its bindings were removed.
        is_gone: bool,
    },
    /// To every other command.
    Done,
}

/// See [`Reply::QueueCreated`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueCreated {
    /// The settings in force, defaults filled in.
    pub settings: Settings,
    /// False if the same queue was there already.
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
    /// False if the same subscription was there already.
    pub created: bool,
}

/// See [`Reply::Unparked`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unparked {
    /// How many messages were redriven or discarded by this entry.
    pub messages: u64,
    /// What carries on with the rest; 0 if there is none.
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

/// `count` consecutive positions. Like all that a receipt is made of, its encoding is frozen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct PositionRun {
    /// The first of them; 0: they were relayed, and have their positions in other partitions.
    #[prost(uint64, tag = "1")]
    pub first_position: u64,
    /// How many.
    #[prost(uint32, tag = "2")]
    pub count: u32,
    /// The queue had them already: from an earlier attempt, or by their ids.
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

/// A transaction was carried out.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Transacted {
    /// Where its messages went, for each batch that it published to a queue, and for each queue that a routed
    /// batch got into, by their names.
    #[prost(message, repeated, tag = "1")]
    pub published: Vec<Placed>,
    /// The version of each key that it wrote, and then that of each join's record.
    #[prost(uint64, repeated, tag = "2")]
    pub versions: Vec<u64>,
    /// It was carried out by an earlier attempt: nothing happened now.
    #[prost(bool, tag = "3")]
    pub duplicate: bool,
    /// The messages that reached no queue, by their index among all messages of the transaction.
    #[prost(uint32, repeated, tag = "4")]
    pub unroutable: Vec<u32>,
    /// The same for those that a queue rejected.
    #[prost(uint32, repeated, tag = "5")]
    pub rejected: Vec<u32>,
    /// Unless 0, later entries store the copies for the queues that `published` lacks: see
    /// [`crate::read::is_fanning_out`].
    #[prost(uint64, tag = "6")]
    pub fan_out: u64,
    /// Its messages for other partitions: see [`crate::read::in_transit`].
    #[prost(message, optional, tag = "7")]
    pub transit: Option<Span>,
    /// The result of each of its joins.
    #[prost(enumeration = "crate::command::JoinOutcome", repeated, tag = "8")]
    pub outcomes: Vec<i32>,
}

/// The numbers that a shard gave to messages for other partitions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Span {
    /// The lowest.
    #[prost(uint64, tag = "1")]
    pub first: u64,
    /// The highest.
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

/// Where messages went.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Placed {
    /// Name of the queue.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Their positions, in order.
    #[prost(message, repeated, tag = "2")]
    pub positions: Vec<PositionRun>,
    /// Which of the transaction's batches it was, counted from 0. Its joins count after them.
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
    /// Whether the session was there already.
    pub resumed: bool,
    /// The subscription's settings.
    pub settings: Settings,
    /// What the session held before this entry, in order of position. Leases assigned by the entry itself
    /// come as effects.
    pub leases: Vec<Lease>,
}

/// What came of a settle.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    /// What was not settled, and why.
    pub refused: Vec<NotSettled>,
    /// What was to go back, and left instead.
    pub left: Vec<Left>,
    /// What the consumer holds no more because something before it went back. The effects say so too; here it
    /// comes with the answer, so that nobody has to wonder whether news of it are still under way.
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

/// `count` messages that did not go back, though they were to be retried or released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Left {
    /// Position of the first.
    pub first_position: u64,
    /// How many.
    pub count: u32,
    /// What became of them.
    pub how: LeftHow,
}

/// See [`Left`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum LeftHow {
    /// They were exhausted, and are parked.
    Parked,
    /// They were exhausted, are parked in their places, and hold up what is behind them.
    Blocked,
    /// They were exhausted, and are done.
    Discarded,
    /// Their time to live was over.
    Expired,
}

/// `count` messages of a settle that were not settled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotSettled {
    /// Position of the first.
    pub first_position: u64,
    /// How many.
    pub count: u32,
    /// The token that the settle gave for the first; the others follow.
    pub first_token: u64,
    /// Why.
    pub refusal: Refusal,
}

/// What became of the batch of an [`Append`](crate::command::Append).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// It is stored, now or by an earlier attempt.
    Stored {
        /// Of its first message.
        offset: u64,
        /// When it was stored.
        time_ms: u64,
    },
    /// It does not follow its producer's last batch.
    OutOfOrder,
    /// Its producer has a higher epoch.
    Fenced,
    /// It is transactional while its producer has no open transaction in the partition, or the reverse.
    NotInTransaction,
}
