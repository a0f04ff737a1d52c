//! The replies returned to the proposer of a command.

use crate::command::{QueueSettings, Settings};
use crate::effect::Lease;

pub use crate::refusal::{Found, Part, Problem, Refusal};

/// The answer to one command.
pub type Outcome = Result<Reply, Refusal>;

/// The result of a command that took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The reply to [`crate::command::CreateQueue`].
    QueueCreated {
        /// The settings in force, defaults filled in.
        settings: Settings,
        /// False if an identical queue already existed.
        created: bool,
        /// When the queue was created, by replicated time.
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
        /// How many parked messages the command itself redrove or discarded.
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
        /// The relay numbers of the messages that went to other partitions, and may not have
        /// arrived yet.
        transit: Span,
    },
    /// The reply to [`crate::command::Relay`].
    Relayed {
        /// The target partition has received all messages below this relay number.
        next: u64,
        /// Why the target partition accepts no more relayed messages for now. `None` if it stopped
        /// only because the Raft entry's work budget was spent.
        blocked: Option<Box<Refusal>>,
        /// Before version 7: the relay numbers of the messages that the receiving partition has
        /// relayed again, to further partitions.
        onward: Option<Span>,
    },
    /// The reply to a [`crate::command::Relay`] that delivers batches out of order. It is also the
    /// reply to later relays, until the source partition confirms that it has deleted those
    /// batches.
    Overtaken {
        /// The target partition has received all messages below this relay number.
        next: u64,
        /// The relay numbers of the batches that the target partition has received out of order.
        /// The source partition must delete them before its next relay.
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
        /// Whether the exchange is deleted. If false, only some of its bindings were removed, and
        /// the command must be repeated.
        is_gone: bool,
    },
    /// The reply to every other command.
    Done,
}

/// The result of creating a queue. See [`Reply::QueueCreated`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueCreated {
    /// The settings in force, defaults filled in.
    pub settings: Settings,
    /// False if an identical queue already existed.
    pub created: bool,
    /// When the queue was created, by replicated time.
    pub created_at_ms: u64,
    /// The settings of the queue itself.
    pub queue: QueueSettings,
}

/// The result of creating a subscription. See [`Reply::SubCreated`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubCreated {
    /// The settings in force, defaults filled in.
    pub settings: Settings,
    /// False if an identical subscription already existed.
    pub created: bool,
}

/// The result of redriving or discarding parked messages. See [`Reply::Unparked`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unparked {
    /// How many parked messages the command itself redrove or discarded.
    pub messages: u64,
    /// The id of the background job that handles the remaining messages, or 0 if none remain.
    pub job: u64,
}

/// The result of opening a producer session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerOpened {
    /// The session's id, which later commands must carry.
    pub producer: u64,
    /// Counts how often the session was opened.
    pub epoch: u64,
    /// The last sequence number that the session has published. 0 means none.
    pub last_seq: u64,
}

/// `count` consecutive message positions. They are stored in receipts, so the encoding must never
/// change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct PositionRun {
    /// The first position; 0 if the messages were relayed, and so get their positions in other
    /// partitions.
    #[prost(uint64, tag = "1")]
    pub first_position: u64,
    /// The number of positions.
    #[prost(uint32, tag = "2")]
    pub count: u32,
    /// Set if the queue already had these messages: from an earlier attempt of the publish, or
    /// under the same ids.
    #[prost(bool, tag = "3")]
    pub duplicate: bool,
}

impl PositionRun {
    /// The position that follows the last one in this range.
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
    /// Where the transaction's messages were stored. A batch published to a queue has one item. A
    /// routed batch has one item for each queue that it reached, in name order.
    #[prost(message, repeated, tag = "1")]
    pub published: Vec<Placed>,
    /// The new version of each KV key that the transaction wrote, followed by the new version of
    /// each fan-in or event that it changed.
    #[prost(uint64, repeated, tag = "2")]
    pub versions: Vec<u64>,
    /// An earlier attempt committed the transaction, so this one changed nothing.
    #[prost(bool, tag = "3")]
    pub duplicate: bool,
    /// The messages that reached no queue, by their index among all messages of the transaction.
    #[prost(uint32, repeated, tag = "4")]
    pub unroutable: Vec<u32>,
    /// The messages that a queue rejected, by their index among all messages of the transaction.
    #[prost(uint32, repeated, tag = "5")]
    pub rejected: Vec<u32>,
    /// If nonzero, the id of an unfinished fan-out. Some target queues are then missing from
    /// `published`, and get their messages in later Raft entries. See
    /// [`crate::read::is_fanning_out`].
    #[prost(uint64, tag = "6")]
    pub fan_out: u64,
    /// The relay numbers of the messages for other partitions: see [`crate::read::in_transit`].
    #[prost(message, optional, tag = "7")]
    pub transit: Option<Span>,
    /// The `JoinOutcome` of each of the transaction's changes to fan-ins and events.
    #[prost(enumeration = "crate::command::JoinOutcome", repeated, tag = "8")]
    pub outcomes: Vec<i32>,
    /// Where the transaction's entries were appended to a workflow run's journal, if it had any
    /// `Record`.
    #[prost(message, optional, tag = "9")]
    pub journaled: Option<Journaled>,
}

/// Where in a workflow run's journal the entries of a [`Record`](crate::command::Record) were
/// appended.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Journaled {
    /// The number of the first appended journal entry. If it is higher than the worker expected,
    /// others have appended entries in between, such as signals.
    #[prost(uint64, tag = "1")]
    pub first: u64,
    /// The time at which the journal entries were appended.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// Asks the worker to suspend the workflow run, so that it is replayed from its journal. Only
    /// the `quorate chaos` test tool sets it.
    #[prost(bool, tag = "3")]
    pub replays: bool,
}

/// A range of relay numbers: the sequence numbers that a shard gives to messages for other
/// partitions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Span {
    /// The lowest relay number in the range.
    #[prost(uint64, tag = "1")]
    pub first: u64,
    /// The highest relay number in the range.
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
    /// The positions of the batch's messages, in order.
    #[prost(message, repeated, tag = "2")]
    pub positions: Vec<PositionRun>,
    /// The index of the batch in the transaction, from 0. For a message that a fan-in or event
    /// published: the number of batches plus the index of the `Join`.
    #[prost(uint32, tag = "3")]
    pub nth: u32,
}

/// The result of opening or resuming a consumer session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attached {
    /// The session's id, which later commands must carry.
    pub consumer: u64,
    /// Grows with every attach of the session.
    pub generation: u64,
    /// Whether the session already existed.
    pub resumed: bool,
    /// The subscription's settings.
    pub settings: Settings,
    /// The leases that the session already held, in order of position. New leases from the same
    /// Raft entry are reported as effects instead.
    pub leases: Vec<Lease>,
}

/// The result of a settle.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    /// What was not settled, and why.
    pub refused: Vec<NotSettled>,
    /// The messages that were to be requeued, but were parked, discarded or expired instead.
    pub left: Vec<Left>,
    /// The leases that were revoked because an earlier message was requeued. The consumer also gets
    /// a separate notice for each. This list lets the consumer learn of them with the reply,
    /// without waiting for those notices.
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

/// `count` messages that a consumer retried or released, but that were parked, discarded or expired
/// instead of being requeued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Left {
    /// The position of the first message.
    pub first_position: u64,
    /// The number of messages.
    pub count: u32,
    /// What happened to the messages instead of being requeued.
    pub how: LeftHow,
}

/// What happened to messages instead of being requeued. See [`Left`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum LeftHow {
    /// The messages ran out of attempts, and were parked.
    Parked,
    /// The messages ran out of attempts, and were parked in place, blocking later messages.
    Blocked,
    /// The messages ran out of attempts, and were discarded.
    Discarded,
    /// The messages' time to live had elapsed.
    Expired,
}

/// `count` consecutive messages that a settle command named, but could not settle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotSettled {
    /// The position of the first message.
    pub first_position: u64,
    /// The number of messages.
    pub count: u32,
    /// The lease token that the command gave for the first message. The other messages have the
    /// following tokens.
    pub first_token: u64,
    /// Why the messages were not settled.
    pub refusal: Refusal,
}

/// What became of the batch of an [`Append`](crate::command::Append).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The batch was stored, now or by an earlier attempt.
    Stored {
        /// The offset of the batch's first message.
        offset: u64,
        /// When the batch was stored.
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
