//! Commands that partition a queue, and that relay messages and queue settings between partitions.

use bytes::Bytes;
use quorate_terms::partitions;

use super::{CreateQueue, Filter, Forward, Op, QueueSettings, Settings, Start, SubOptions};
use crate::reply::Refusal;

/// Creates a partitioned queue, or raises the number of a queue's partitions.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PartitionQueue {
    /// The queue to create. With `raises`, only its namespace and name are used, to find the
    /// existing queue.
    #[prost(message, required, tag = "1")]
    pub create: CreateQueue,
    /// The queue's new number of partitions.
    #[prost(uint32, tag = "2")]
    pub partitions: u32,
    /// If set, the command raises the partition count of an existing queue instead of creating one.
    #[prost(bool, tag = "3")]
    pub raises: bool,
    /// If set, the caller accepts that message keys move to other partitions. Messages with the
    /// same key may then be delivered out of order.
    #[prost(bool, tag = "4")]
    pub remaps_keys: bool,
    /// Set by the leader if the namespace has too few partitions. The command is then checked for
    /// other errors, but always refused.
    #[prost(bool, tag = "5")]
    pub lacks_partitions: bool,
    /// Matters if `partitions` equals the queue's current partition count. If set, the command then
    /// changes nothing. If unset, it may still spread the namespace's partition-local KV keys over
    /// that many partitions. Since version 7.
    #[prost(bool, tag = "6")]
    pub is_idempotent: bool,
    /// Normally, new partitions deliver nothing in order `key` until partition 0 has finished the
    /// messages from before the queue was partitioned. If set, they stop waiting. Since version 7.
    #[prost(bool, tag = "7")]
    pub releases: bool,
}

/// Delivers the oldest batches (parcels) that one partition holds for another. The receiving
/// partition skips those that it already has.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Relay {
    /// The receiving partition, as `namespace@partition`.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The partition that sends the relayed batches.
    #[prost(uint32, tag = "2")]
    pub source: u32,
    /// A [`Cargo`]: the kind of item that is relayed, such as messages or queue definitions.
    #[prost(enumeration = "Cargo", tag = "3")]
    pub cargo: i32,
    /// The queue that the relayed messages are for. Empty if they are routed by subject, or if the
    /// command relays something other than messages.
    #[prost(string, tag = "4")]
    pub queue: String,
    /// The relayed batches, in ascending order of their relay numbers.
    #[prost(message, repeated, tag = "5")]
    pub parcels: Vec<Parcel>,
    /// The source partition has deleted all its batches below this relay number, so the receiver
    /// need not remember them for deduplication. Only for `Cargo::Unplaced`. Since version 7.
    #[prost(uint64, tag = "6")]
    pub floor: u64,
    /// If set, the batches hold workflow messages (child runs, signals, cancels and resumes) and
    /// are delivered out of order. They overtake earlier batches that are blocked because the
    /// workflow's queue refuses them. Since version 7.
    #[prost(bool, tag = "7")]
    pub overtakes: bool,
    /// Confirms that the source partition has deleted the batches that were delivered out of order.
    /// The value is the last relay number in the latest
    /// [`Reply::Overtaken`](crate::reply::Reply::Overtaken). Since version 7.
    #[prost(uint64, tag = "8")]
    pub overtaken: u64,
}

/// Replaces the list of a namespace's partitions that are down. Messages without a key are placed
/// only in the partitions that are up. Since version 7.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AvoidPartitions {
    /// The namespace, without a partition.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The partitions that are down, in ascending order.
    #[prost(uint32, repeated, tag = "2")]
    pub partitions: Vec<u32>,
}

/// The kind of item that one partition relays to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Cargo {
    /// Messages that belong in the target partition.
    Placed = 0,
    /// Messages for a queue that the source partition does not have. They go to partition 0, which
    /// chooses a partition for each message and relays it there.
    Unplaced = 1,
    /// Changes to partitioned queues: each relayed item is one encoded [`Definition`].
    Definitions = 2,
    /// Changes to fan-ins and events: each relayed item is one encoded [`Join`](super::Join). Since
    /// version 7.
    Joins = 3,
    /// Results of workflow steps: each relayed item is one encoded
    /// [`StepOutcome`](super::StepOutcome). Since version 7.
    Outcomes = 4,
}

impl Cargo {
    /// Whether the receiving partition may relay these messages again, to further partitions. The
    /// source partition then keeps each batch until its messages have reached their final
    /// partitions.
    pub fn is_passed_on(self) -> bool {
        matches!(self, Self::Unplaced | Self::Joins)
    }
}

/// Messages that were published together and are relayed to another partition. They have
/// consecutive relay numbers, which a shard never reuses.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Parcel {
    /// The relay number (sequence number for relaying between partitions) of the first message.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The encoded length of each message in `messages`, as in [`super::Publish`].
    #[prost(uint32, repeated, tag = "2")]
    pub lengths: Vec<u32>,
    /// The encoded messages, back to back, as in [`super::Publish`].
    #[prost(bytes = "bytes", tag = "3")]
    pub messages: Bytes,
    /// The bitwise OR of all the messages' attribute flags, as in [`super::Publish`].
    #[prost(uint32, tag = "4")]
    pub attributes: u32,
    /// Whether the messages are dead letters or forwarded copies.
    #[prost(bool, tag = "5")]
    pub is_forwarded: bool,
    /// Whether an exchange chose the messages' queue. If so, they are adapted to that queue's
    /// options, and discarded if the queue has been deleted.
    #[prost(bool, tag = "6")]
    pub is_routed: bool,
    /// The id of the messages' queue in partition 0. It distinguishes that queue from others with
    /// the same name. Set for `Cargo::Placed`, and for messages that an exchange routed.
    #[prost(uint64, tag = "7")]
    pub origin: u64,
    /// The relay number of the latest queue definition (settings) that the source partition had.
    /// The messages wait until the receiving partition has that definition too. Only for
    /// `Cargo::Placed`.
    #[prost(uint64, tag = "8")]
    pub defined: u64,
    /// Whether this batch holds the message that a fan-in or an event publishes when it ends. Since
    /// version 7.
    #[prost(bool, tag = "9")]
    pub is_join: bool,
    /// Keeps a fan-in's or event's message from overtaking earlier messages for the same queue. Set
    /// on a relayed `Join` if its source partition still has messages to relay to that queue. The
    /// message that the `Join` publishes inherits the flag, and waits until those messages have
    /// arrived. Since version 7.
    #[prost(bool, tag = "10")]
    pub is_behind: bool,
    /// Set if the batch is a single message that concerns a workflow run, such as a step or a
    /// signal. Since version 7.
    #[prost(message, optional, boxed, tag = "11")]
    pub address: Option<Box<super::Address>>,
}

/// The queues that a subject is routed to. Only partition 0 stores routes, so it reports this to
/// the leaders of other partitions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SubjectRoute {
    /// The subject.
    #[prost(string, tag = "1")]
    pub subject: String,
    /// The names of the queues.
    #[prost(string, repeated, tag = "2")]
    pub queues: Vec<String>,
}

/// A queue that a transaction's messages reach through exchanges. Only partition 0 stores
/// exchanges, so it reports this to the leaders of other partitions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ExchangeRoute {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// The messages that reach this queue, in ascending order. Each is given by its index among all
    /// messages that the transaction publishes through exchanges.
    #[prost(uint32, repeated, tag = "2")]
    pub numbers: Vec<u32>,
    /// The queue's id in partition 0. A later queue with the same name gets none of these messages.
    #[prost(uint64, tag = "3")]
    pub id: u64,
}

impl Parcel {
    /// The relay number that follows this batch's last message.
    pub fn end(&self) -> u64 {
        self.number.saturating_add(self.lengths.len() as u64)
    }
}

/// Deletes relayed batches from their source partition, once their target partitions have received
/// them.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TrimRelayed {
    /// The batches to delete, each named by the relay number of its first message. A batch that is
    /// already deleted is skipped.
    #[prost(uint64, repeated, tag = "1")]
    pub numbers: Vec<u64>,
}

/// All settings of a partitioned queue after a change. A partition adopts these settings unless it
/// has newer ones.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Definition {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The queue's partition count: partitions from this number on do not have the queue. 0 means
    /// that the queue was deleted.
    #[prost(uint32, tag = "2")]
    pub partitions: u32,
    /// The number of partitions over which the namespace's partition-local KV keys are spread.
    #[prost(uint32, tag = "3")]
    pub key_partitions: u32,
    /// The settings of the queue itself.
    #[prost(message, required, tag = "4")]
    pub queue: QueueSettings,
    /// The queue's subscriptions, sorted by name.
    #[prost(message, repeated, tag = "5")]
    pub subs: Vec<SubDefinition>,
    /// The queue's id in partition 0, which distinguishes it from earlier and later queues of the
    /// same name.
    #[prost(uint64, tag = "6")]
    pub origin: u64,
    /// For recovery after a data loss: identifies the newest definition of this queue that survived
    /// the loss in the sending partition, by its relay number.
    #[prost(uint64, tag = "7")]
    pub known: u64,
    /// For recovery after a data loss: partition 0 has lost the queue's definitions whose relay
    /// numbers lie between `known` and `lost_below`.
    #[prost(uint64, tag = "8")]
    pub lost_below: u64,
    /// The names of the subscriptions that were created, updated or deleted since the queue's
    /// previous definition.
    #[prost(string, repeated, tag = "9")]
    pub changed_subs: Vec<String>,
    /// The queue's previous definition, with only the subscriptions in `changed_subs`. Absent if
    /// nothing has changed.
    #[prost(message, optional, boxed, tag = "10")]
    pub before: Option<Box<Definition>>,
    /// After a data loss, partition 0 may send an outdated definition. The receiving partition then
    /// replies with its own newer definition, and sets this field to the relay number of the
    /// outdated one.
    #[prost(uint64, tag = "11")]
    pub answers: u64,
    /// The log settings, if the queue is a log queue.
    #[prost(message, optional, tag = "12")]
    pub log: Option<super::LogSettings>,
    /// How many partitions of a log queue may already have issued offsets. Since version 7.
    #[prost(uint32, tag = "13")]
    pub used_partitions: u32,
}

/// A subscription's settings, as part of a partitioned queue's [`Definition`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct SubDefinition {
    /// The subscription's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The subscription's settings.
    #[prost(message, required, tag = "2")]
    pub settings: Settings,
    /// The subscription's filter. `None` matches every message.
    #[prost(message, optional, tag = "3")]
    pub filter: Option<Filter>,
    /// The subscription's forward rules: the dead-letter queues for the messages that it gives up
    /// on.
    #[prost(message, required, tag = "4")]
    pub forward: Forward,
    /// The id of the user who set `forward`, or 0 if the rules have no owner.
    #[prost(uint64, tag = "5")]
    pub owner: u64,
    /// The subscription's rate limits, concurrency limit and status retention.
    #[prost(message, required, tag = "6")]
    pub options: SubOptions,
    /// Whether the subscription is paused.
    #[prost(bool, tag = "7")]
    pub is_paused: bool,
    /// Where the subscription starts in a partition that does not have it yet.
    #[prost(message, required, tag = "8")]
    pub start: Start,
    /// Preserves per-key order when an existing queue is partitioned: the new partitions deliver
    /// nothing until partition 0 has finished its messages below this position. 0 means that they
    /// need not wait. Since version 7.
    #[prost(uint64, tag = "9")]
    pub cut: u64,
    /// The lowest token for new leases, so that a key's fencing tokens keep rising when the key
    /// moves to another partition. Since version 7.
    #[prost(uint64, tag = "10")]
    pub token_floor: u64,
}

impl Op {
    /// The namespace and name of the queue or exchange that this operation creates, configures or
    /// deletes, if any.
    pub fn defines(&self) -> Option<(&str, &str)> {
        let (namespace, name) = match self {
            Op::CreateQueue(one) => (&one.namespace, &one.name),
            Op::PartitionQueue(one) => (&one.create.namespace, &one.create.name),
            Op::DeclareQueue(one) => (&one.create.namespace, &one.create.name),
            Op::UpdateQueue(one) => (&one.namespace, &one.name),
            Op::CreateLog(one) => (&one.namespace, &one.name),
            Op::UpdateLog(one) => (&one.namespace, &one.name),
            Op::RenewQueue(one) => (&one.namespace, &one.name),
            Op::DeleteQueue(one) => (&one.namespace, &one.name),
            Op::RemoveQueue(one) => (&one.namespace, &one.name),
            Op::CreateSub(one) => (&one.namespace, &one.queue),
            Op::UpdateSub(one) => (&one.namespace, &one.queue),
            Op::DeleteSub(one) => (&one.namespace, &one.queue),
            Op::Pause(one) => (&one.namespace, &one.queue),
            Op::SetSubOptions(one) => (&one.namespace, &one.queue),
            Op::DeclareExchange(one) => (&one.namespace, &one.name),
            Op::RemoveExchange(one) => (&one.namespace, &one.name),
            Op::Bind(one) => (&one.namespace, &one.binding.target),
            _ => return None,
        };
        Some((namespace, name))
    }

    /// The operation's namespace, if this kind of change is relayed to the other partitions of a
    /// partitioned queue.
    pub(crate) fn relayed_namespace(&mut self) -> Option<&mut String> {
        Some(match self {
            Op::DeclareQueue(one) => &mut one.create.namespace,
            Op::UpdateQueue(one) => &mut one.namespace,
            Op::UpdateLog(one) => &mut one.namespace,
            Op::RenewQueue(one) => &mut one.namespace,
            Op::DeleteQueue(one) => &mut one.namespace,
            Op::RemoveQueue(one) => &mut one.namespace,
            Op::CreateSub(one) => &mut one.namespace,
            Op::UpdateSub(one) => &mut one.namespace,
            Op::DeleteSub(one) => &mut one.namespace,
            Op::Pause(one) => &mut one.namespace,
            Op::SetSubOptions(one) => &mut one.namespace,
            _ => return None,
        })
    }

    pub(super) fn refuse_partition_in_settings_change(&self) -> Result<(), Refusal> {
        if self
            .defines()
            .is_some_and(|(namespace, _)| partitions::split(namespace).1.is_some())
        {
            let problem =
                "definitions apply to all partitions, so the request must not name one".into();
            return Err(Refusal::Invalid {
                field: "partition",
                problem,
            });
        }
        Ok(())
    }
}
