//! Row values, encoded as protobuf by prost. Fields are written in tag order and defaults are
//! omitted, so each value has exactly one encoding. Tags are frozen.

use bytes::Bytes;
use prost::Message;

use crate::command::{QueueSettings, ReadyLimit, Selector};
use crate::reply::Span;
use crate::store::{Read, StoreError};
use crate::tables::Key;

pub(crate) use super::consumer::Consumer;
pub(crate) use super::forward::{Class, Forwarding, Target, Unsent};
pub use super::journal::Endings;
pub(crate) use super::journal::{Journal, Patch, ReturnAddress, SignalId, Workflow};
pub(crate) use super::limits::{Bucket, Limits, Tenant};
pub use super::log::LogBounds;
pub(crate) use super::log::{AppendedBatch, Appender, Log, LogChunk, LogSize};
pub(crate) use super::namespace::{Ends, Namespace, Namespaces};
pub(crate) use super::outbox::{Link, Outbox, Pin, Staged, StagedMessage};
pub(crate) use super::receipt::{Receipt, ReceiptPage};
pub(crate) use super::status::Status;
pub use super::sub::Counts;
pub(crate) use super::sub::Sub;
pub(crate) use super::topology::{Options, OwnedBinding, OwnedExchange};
pub(crate) use super::trace::{Event, Traced};
pub(crate) use super::transit::{Partitioning, Relayed, StoredParcel, Transit, Via};
pub(crate) use super::user::{Access, Caller, Heir, Owner, User};

/// The shard's id counters: the last id issued of each kind, or 0 if none was. See
/// [`super::Table::Meta`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Ids {
    #[prost(uint64, tag = "1")]
    pub last_queue: u64,
    #[prost(uint64, tag = "2")]
    pub last_producer: u64,
    #[prost(uint64, tag = "3")]
    pub last_consumer: u64,
    #[prost(uint64, tag = "4")]
    pub last_node: u64,
    #[prost(uint64, tag = "5")]
    pub last_job: u64,
    #[prost(uint64, tag = "6")]
    pub last_user: u64,
    #[prost(uint32, tag = "7")]
    pub last_namespace: u32,
    #[prost(uint64, tag = "8")]
    pub last_act: u64,
    /// How many times the cluster continued after losing its majority.
    #[prost(uint64, tag = "9")]
    pub data_loss_epoch: u64,
    /// After a data loss, the lowest position, token or id that may be issued. See
    /// [`crate::command::BeginEpoch`].
    #[prost(uint64, tag = "10")]
    pub numbers_from: u64,
    #[prost(uint64, tag = "11")]
    pub last_outbox: u64,
    #[prost(uint64, tag = "12")]
    pub last_shared: u64,
    #[prost(uint64, tag = "13")]
    pub last_relayed: u64,
}

/// What remains of a deleted queue, so that a new queue of the same name reuses no position or
/// lease token. See [`super::Table::Tombstone`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Tombstone {
    /// The position at which a new queue of this name starts. It is above every position that
    /// earlier queues of this name used.
    #[prost(uint64, tag = "1")]
    pub next_position: u64,
    /// The lease token at which a new queue of this name starts. It is above every token that
    /// earlier queues of this name issued, in any subscription.
    #[prost(uint64, tag = "2")]
    pub next_token: u64,
    /// The sequence number of this tombstone's row in [`super::Table::TombstoneOrder`].
    #[prost(uint64, tag = "3")]
    pub number: u64,
}

/// A value in a namespace's key-value store. See [`super::Table::Kv`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Value {
    #[prost(uint64, tag = "1")]
    pub version: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
    /// When the key expires. 0 means never.
    #[prost(uint64, tag = "3")]
    pub expires_ms: u64,
    /// Whether the value records an idempotency key. It then counts against the idempotency key
    /// quota instead of the KV quota.
    #[prost(bool, tag = "4")]
    pub is_record: bool,
    /// Whether this value is the state of a fan-in or event, written by the state machine. Only
    /// such values have index rows and can cause a message to be published.
    #[prost(bool, tag = "5")]
    pub is_join: bool,
}

/// A queue's settings and counters. See [`super::Table::Queue`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Queue {
    #[prost(uint64, tag = "1")]
    pub created_at_ms: u64,
    /// The position of the next message. It starts above every position ever used under this name.
    #[prost(uint64, tag = "2")]
    pub next_position: u64,
    /// Encoded size of all messages ever published.
    #[prost(uint64, tag = "3")]
    pub bytes_published: u64,
    /// The current ids of the queue's subscriptions, ascending.
    #[prost(uint32, repeated, tag = "4")]
    pub subs: Vec<u32>,
    /// The highest subscription id that the queue has issued.
    #[prost(uint32, tag = "5")]
    pub last_sub: u32,
    #[prost(message, required, tag = "6")]
    pub settings: QueueSettings,
    /// The revision of the settings; starts at 1.
    #[prost(uint64, tag = "7")]
    pub revision: u64,
    /// The first position that may be within the retention limits on age, size and count. Earlier
    /// chunks stay stored only while a subscription needs them. This position never decreases
    /// unless the limits change.
    #[prost(uint64, tag = "8")]
    pub kept_from: u64,
    /// The time of the queue's retention timer in [`super::Table::Deadline`]; 0 if it has none. The
    /// timer fires no later than when the oldest retained batch expires.
    #[prost(uint64, tag = "9")]
    pub retain_due_ms: u64,
    /// The furthest position that retention has ever reached: the highest past value of
    /// `kept_from`.
    #[prost(uint64, tag = "10")]
    pub passed_to: u64,
    /// The first lease token of a new subscription. It is above all tokens that deleted
    /// subscriptions issued, in this queue or an earlier one of the same name.
    #[prost(uint64, tag = "11")]
    pub first_token: u64,
    /// The permanent ids ([seats](Sub::seat)) of the subscriptions, in the order of `subs`.
    #[prost(uint32, repeated, tag = "12")]
    pub seats: Vec<u32>,
    /// The sequence number of the newest row in the queue's message trace.
    #[prost(uint64, tag = "13")]
    pub traced_last: u64,
    /// The total size of the values in the queue's trace rows.
    #[prost(uint64, tag = "14")]
    pub traced_bytes: u64,
    /// Ranges of positions that were never used, ascending: one for each data loss.
    #[prost(message, repeated, tag = "15")]
    pub skipped: Vec<Skipped>,
    /// The positions up to this one belong to deleted queues of the same name. 0 means that there
    /// were none.
    #[prost(uint64, tag = "16")]
    pub former_last: u64,
    /// Whether the queue has a row in [`super::Table::Options`].
    #[prost(bool, tag = "17")]
    pub has_options: bool,
    /// The number of dead letters and other copies that wait in the queue's outboxes.
    #[prost(uint64, tag = "18")]
    pub pending: u64,
    /// The encoded size of the messages whose dead letters or other copies wait in the queue's
    /// outboxes.
    #[prost(uint64, tag = "19")]
    pub pending_bytes: u64,
    /// How many times the queue was purged while dead letters or other copies waited in its
    /// outboxes.
    #[prost(uint64, tag = "20")]
    pub purges: u64,
    /// How many of the `pending` copies are incoming: they were published to this queue, and wait
    /// for space in it.
    #[prost(uint64, tag = "21")]
    pub inbound: u64,
    /// The limit on ready messages, copied from the queue's options.
    #[prost(message, optional, tag = "22")]
    pub ready_limit: Option<ReadyLimit>,
    /// A running total of the body sizes that the queue has ever recorded in
    /// [`super::Table::BodySizes`].
    #[prost(uint64, tag = "23")]
    pub body_bytes: u64,
    /// The number of outboxes in which the queue's dead letters and other copies wait.
    #[prost(uint64, tag = "24")]
    pub outboxes: u64,
    /// The size of the stored statuses of the queue's finished messages, in
    /// [`super::Table::Status`].
    #[prost(uint64, tag = "25")]
    pub status_bytes: u64,
    /// The names of the headers that help to decide which outbox a blocked dead letter waits in.
    /// While the queue has outboxes, names are added to this list but never removed.
    #[prost(string, repeated, tag = "26")]
    pub class_headers: Vec<String>,
    /// For each subscription that keeps message statuses, the id under which they are stored. See
    /// [`Sub::status_set`].
    #[prost(uint32, repeated, tag = "27")]
    pub status_sets: Vec<u32>,
    /// How many ids the queue has ever allocated for storing its subscriptions' message statuses.
    #[prost(uint32, tag = "28")]
    pub status_sets_used: u32,
    #[prost(message, optional, tag = "29")]
    pub partitioning: Option<Partitioning>,
    /// The log state, such as offsets and compaction progress. Set only for a log queue.
    #[prost(message, optional, tag = "30")]
    pub log: Option<Log>,
    /// The bytes that compression saved out of `bytes_published`.
    #[prost(uint64, tag = "31")]
    pub bytes_saved: u64,
    /// How many times the queue was purged since version 7. A wait for an event usually has a
    /// delayed message in the queue as its timer. A wait without one uses this count to detect a
    /// purge.
    #[prost(uint64, tag = "32")]
    pub waiter_purges: u64,
    /// Whether the queue may replace one that vanished in a data loss. Consumers of the lost queue
    /// may still be running, and hold its offsets. So the new queue maps offset 0 to position 1,
    /// not to its own first position. That puts its first offset above any offset that those
    /// consumers hold.
    #[prost(bool, tag = "33")]
    pub may_replace_lost: bool,
    /// The workflow state. Set only if the queue's messages are workflow runs.
    #[prost(message, optional, boxed, tag = "34")]
    pub workflow: Option<Box<Workflow>>,
}

/// A range of positions that were skipped after a data loss.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Skipped {
    #[prost(uint64, tag = "1")]
    pub from: u64,
    /// The position after the last skipped one.
    #[prost(uint64, tag = "2")]
    pub to: u64,
}

impl Queue {
    /// The number of partitions; 0 if the queue is not partitioned.
    pub(crate) fn partitions(&self) -> u32 {
        self.partitioning.as_ref().map_or(0, |row| row.count)
    }

    pub(crate) fn origin(&self) -> Option<u64> {
        self.partitioning.as_ref().map(|row| row.origin)
    }

    /// The number of messages published at or after `position`, excluding skipped positions.
    pub(crate) fn published_count_from(&self, position: u64) -> u64 {
        let skipped = self
            .skipped
            .iter()
            .map(|one| one.to.saturating_sub(one.from.max(position)))
            .sum();
        self.next_position
            .saturating_sub(position)
            .saturating_sub(skipped)
    }

    /// Maps a subscription's permanent id (its seat) to its current id, which changes with each
    /// seek or purge.
    pub(crate) fn sub_by_seat(&self, seat: u32) -> Option<u32> {
        let at = self.seats.iter().position(|one| *one == seat)?;
        self.subs.get(at).copied()
    }

    /// Removes a subscription's current id and its permanent id (its seat).
    pub(crate) fn remove_sub(&mut self, sub: u32) {
        if let Some(at) = self.subs.iter().position(|one| *one == sub) {
            self.subs.remove(at);
            self.seats.remove(at);
        }
    }

    /// Records that everything below `end` is outside the retention limits on age, size and count.
    pub(crate) fn advance_retention_start(&mut self, end: u64) {
        self.kept_from = self.kept_from.max(end);
        self.passed_to = self.passed_to.max(end);
    }
}

/// The subject patterns that route messages to a queue. See [`super::Table::Routes`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Routes {
    #[prost(string, repeated, tag = "1")]
    pub patterns: Vec<String>,
}

/// A group of one queue's subject patterns, which all begin with the same token. See
/// [`super::Table::Route`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Routed {
    /// The queue's name.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, repeated, tag = "2")]
    pub patterns: Vec<String>,
    #[prost(message, optional, tag = "3")]
    pub owner: Option<Owner>,
}

/// The stored form of a run: a range of a subscription's messages that are in the same state.
/// `runs.rs` decodes it. See [`super::Table::Run`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Run {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
    /// The messages' state: 1 leased, 2 ready, 3 retrying, 4 delayed, 5 parked, 6 blocked, 7
    /// waiting.
    #[prost(uint32, tag = "3")]
    pub state: u32,
    /// For leased messages: the consumer that holds them.
    #[prost(uint64, tag = "4")]
    pub consumer: u64,
    /// For leased messages: the lease token of the first one.
    #[prost(uint64, tag = "5")]
    pub first_token: u64,
    /// When the current state ends: the lease's deadline, the end of the retry backoff, or the due
    /// time of delayed messages.
    #[prost(uint64, tag = "6")]
    pub time_ms: u64,
    #[prost(uint32, tag = "7")]
    pub priority: u32,
    /// Whether the messages are exempt from expiry. This is set when they are parked, or when their
    /// time to live ends while their key is parked.
    #[prost(bool, tag = "8")]
    pub kept: bool,
    /// Whether any of the messages may have a row in [`super::Table::Failures`].
    #[prost(bool, tag = "9")]
    pub noted: bool,
    /// How many consumers in a row died while holding the messages.
    #[prost(uint32, tag = "10")]
    pub deaths: u32,
    /// How many times the messages were leased since version 5, capped at 2.
    #[prost(uint32, tag = "11")]
    pub leases: u32,
    /// For leased messages, the tenant whose limits they count against. For ready messages, the
    /// tenant whose limit throttles them.
    #[prost(uint64, tag = "12")]
    pub tenant: u64,
}

/// The ordering state of one message key, in a subscription with order `key`. See
/// [`super::Table::Lane`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Lane {
    /// The consumer that holds messages of the key, if any.
    #[prost(uint64, tag = "1")]
    pub holder: u64,
    /// The positions of the key's leased messages, ascending.
    #[prost(uint64, repeated, tag = "2")]
    pub leased: Vec<u64>,
    /// The position of the key's one message that is offered for delivery to any consumer, or 0 if
    /// there is none. That message may already [be leased](crate::subs::lanes), because leasing
    /// does not always update this field.
    #[prost(uint64, tag = "3")]
    pub offered: u64,
    /// The number of the key's messages that are neither leased nor offered for delivery. Each has
    /// a row in [`super::Table::Queued`].
    #[prost(uint64, tag = "4")]
    pub queued: u64,
    /// How many of the `queued` messages only wait for earlier ones of their key. The others are
    /// retrying or blocked.
    #[prost(uint64, tag = "5")]
    pub waiting: u64,
    /// Whether the message key is parked, so that none of its messages is delivered.
    #[prost(bool, tag = "6")]
    pub parked: bool,
    /// The position of the message that the consumer holding this key may get next, as indexed in
    /// [`super::Table::Next`]. 0 means none.
    #[prost(uint64, tag = "7")]
    pub next: u64,
}

impl Lane {
    pub(crate) fn is_empty(&self) -> bool {
        self.leased.is_empty() && self.offered == 0 && self.queued == 0 && !self.parked
    }
}

/// A background job that redrives or discards parked messages. See [`super::Table::Job`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Job {
    #[prost(uint32, tag = "1")]
    pub namespace: u32,
    #[prost(uint64, tag = "2")]
    pub queue: u64,
    #[prost(uint32, tag = "3")]
    pub sub: u32,
    #[prost(enumeration = "crate::command::Action", tag = "4")]
    pub action: i32,
    #[prost(message, required, tag = "5")]
    pub selector: Selector,
    #[prost(uint32, tag = "6")]
    pub per_second: u32,
    #[prost(uint64, tag = "7")]
    pub started_at_ms: u64,
    /// How many messages the job has redriven or discarded.
    #[prost(uint64, tag = "8")]
    pub done: u64,
    /// The position at which the job resumes its scan of the parked messages.
    #[prost(uint64, tag = "9")]
    pub next_position: u64,
    /// The end of the job's range: the queue's next position when the job was requested.
    #[prost(uint64, tag = "10")]
    pub end: u64,
    /// When the job's timer in [`super::Table::Deadline`] fires.
    #[prost(uint64, tag = "11")]
    pub due_ms: u64,
    /// The hash of the next parked message key for the job to examine. Set once the job has
    /// finished the individually parked messages.
    #[prost(uint64, optional, tag = "12")]
    pub lane: Option<u64>,
}

/// The stored state of a producer session. See [`super::Table::Producer`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Producer {
    #[prost(uint32, tag = "1")]
    pub namespace: u32,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(uint64, tag = "3")]
    pub epoch: u64,
    #[prost(uint64, tag = "4")]
    pub last_seq: u64,
    #[prost(uint64, tag = "5")]
    pub acked_seq: u64,
    #[prost(uint64, tag = "6")]
    pub ttl_ms: u64,
    #[prost(uint64, tag = "7")]
    pub used_at_ms: u64,
    /// When the session's idle timer in [`super::Table::Deadline`] fires. This may be before
    /// `used_at_ms + ttl_ms`, since a publish does not reschedule the timer.
    #[prost(uint64, tag = "8")]
    pub idle_check_ms: u64,
    /// The client that last opened the session. Only this client may resume it.
    #[prost(bytes = "bytes", tag = "9")]
    pub holder: Bytes,
    /// The producer has received the receipts of its transactions up to this number.
    #[prost(uint64, tag = "10")]
    pub transactions_acked: u64,
    /// Whether some of the producer's transaction receipts may be packed several to a row (a page).
    /// Since version 3.
    #[prost(bool, tag = "11")]
    pub paged: bool,
}

/// The receipt of a publish, kept so that a retry gets the same answer. See
/// [`super::Table::ProducerRun`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct ProducerRun {
    #[prost(uint64, tag = "1")]
    pub queue: u64,
    #[prost(uint64, tag = "2")]
    pub first_position: u64,
    #[prost(uint64, tag = "3")]
    pub count: u64,
    /// The messages' relay numbers, if they were relayed to other partitions. They then have no
    /// position here.
    #[prost(message, optional, tag = "4")]
    pub transit: Option<Span>,
}

/// Decodes the value of a row.
pub(crate) fn decode<T: Message + Default>(key: &[u8], value: Bytes) -> Result<T, StoreError> {
    T::decode(value)
        .map_err(|error| StoreError(format!("cannot decode the record at {key:02x?}: {error}")))
}

/// Reads and decodes a row.
pub(crate) fn get<T: Message + Default>(
    rows: &impl Read,
    key: &Key,
) -> Result<Option<T>, StoreError> {
    rows.get(key)?.map(|value| decode(key, value)).transpose()
}

/// Reads a row that holds an id.
pub(crate) fn get_u64(rows: &impl Read, key: &Key) -> Result<Option<u64>, StoreError> {
    rows.get(key)?.as_deref().map(to_u64).transpose()
}

pub(crate) fn to_u64(value: &[u8]) -> Result<u64, StoreError> {
    value
        .try_into()
        .map(u64::from_be_bytes)
        .map_err(|_| StoreError("an id record is not 8 bytes".into()))
}

/// Decodes the queue id and partition count from a row of [`super::Table::QueueName`].
pub(crate) fn decode_queue_name_row(value: &[u8]) -> Result<(u64, u32), StoreError> {
    match value.split_last_chunk().filter(|_| value.len() == 12) {
        Some((queue, partitions)) => Ok((to_u64(queue)?, u32::from_be_bytes(*partitions))),
        None => Ok((to_u64(value)?, 0)),
    }
}

/// Encodes the id and partition count of a partitioned queue. The reverse of
/// [`decode_queue_name_row`].
pub(crate) fn encode_queue_name_row(queue: u64, partitions: u32) -> Bytes {
    [&queue.to_be_bytes()[..], &partitions.to_be_bytes()]
        .concat()
        .into()
}

/// Reads a row that holds a subscription's id.
pub(crate) fn get_u32(rows: &impl Read, key: &Key) -> Result<Option<u32>, StoreError> {
    let decode = |value: Bytes| {
        let bytes: [u8; 4] = value[..]
            .try_into()
            .map_err(|_| StoreError("an id record is not 4 bytes".into()))?;
        Ok(u32::from_be_bytes(bytes))
    };
    rows.get(key)?.map(decode).transpose()
}

/// Encodes a subscription id or a count as a row value.
pub(crate) fn of_u32(value: u32) -> Bytes {
    Bytes::copy_from_slice(&value.to_be_bytes())
}

/// Encodes an id as a row value.
pub(crate) fn of_u64(value: u64) -> Bytes {
    Bytes::copy_from_slice(&value.to_be_bytes())
}
