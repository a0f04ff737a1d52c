//! The schema: every table, with the layout of its keys and values.
//!
//! A key is the table's byte followed by its fields: big-endian integers (4 bytes for namespaces
//! and subscriptions; 8 for queues, positions, times and sessions), and any name as raw bytes at
//! the end. Keys therefore sort by their fields, and one queue's rows in a table form a single
//! range. Table bytes and value tags are frozen, because they are stored on disk and in snapshots.

pub(crate) mod body_sizes;
pub(crate) mod chunk;
mod consumer;
mod failures;
mod forward;
pub(crate) mod hash;
mod journal;
pub mod key;
pub(crate) mod lane_page;
mod limits;
mod log;
mod namespace;
mod outbox;
pub mod ownership;
mod receipt;
pub(crate) mod row;
mod status;
mod sub;
pub(crate) mod time;
mod topology;
mod trace;
mod transit;
mod user;

pub use failures::Failure;
pub(crate) use failures::Failures;
pub(crate) use key::{Key, LaneId, QueueId, RunId, SubId};
pub use outbox::Blocked;
pub use trace::EventKind;

/// The tables of the replicated state. Each variant's number is the first byte of its rows' keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(u8)]
pub enum Table {
    /// Shard-wide values, one row each. Key: 1 = replicated time (u64, ms); 2 = counters for ids
    /// (`row::Ids`); 3 = the digest (u128); 4 = the active version (u32), absent while version 1 is
    /// active; 5 = how many users there are (`row::Access`), absent while there are none; 6 = how
    /// many namespaces there are besides `default` (`row::Namespaces`), absent until the first such
    /// namespace is created; 7 = the key of the subscription that the next tick scans first, absent
    /// if the tick starts with the first subscription that has messages to scan; 8 =
    /// `catalogue::Progress` and 9 = `command::Layout`, both absent until the cluster has a
    /// catalogue or a number of voters; 10 = `command::SplitOutcome`, absent until the shard has
    /// been the source of a split.
    Meta = 1,
    /// Key: namespace. Value: `row::Namespace`, its counters and quotas. Absent while all are zero.
    Namespace = 2,
    /// Queues by name. Key: namespace, name. Value: queue (u64), and its number of partitions (u32)
    /// if it is partitioned.
    QueueName = 3,
    /// The settings and counters of each queue. Key: namespace, queue. Value: `row::Queue`.
    Queue = 4,
    /// Subscriptions by name. Key: namespace, queue, name. Value: subscription (u32).
    SubName = 5,
    /// The settings and counters of each subscription. Key: namespace, queue, subscription. Value:
    /// `row::Sub`.
    Sub = 6,
    /// Key: namespace, queue, first position. Value: `chunk::Chunk`, the metadata of one published
    /// batch.
    Chunk = 7,
    /// The contents of each published batch. Key: as in [`Table::Chunk`]. Value: the encoded
    /// messages, back to back as in the entry, plain or [compressed](crate::compression). Bodies
    /// that several queues share are stored under queue 0 and a number: see `shared.rs`.
    Body = 8,
    /// Runs: ranges of messages in one state. Key: namespace, queue, subscription, first position.
    /// Value: `row::Run`. The runs of a subscription are disjoint and cover exactly the positions
    /// below its cursor that are not done.
    Run = 9,
    /// An index of the ready runs (ranges of messages). Key: namespace, queue, subscription, 255
    /// minus the priority (1 byte), first position. Suspected poison messages use 127 minus the
    /// priority, except in order `total`. No value.
    ReadyRun = 10,
    /// An index of the ranges of messages that each consumer has leased. Key: namespace, queue,
    /// subscription, consumer, first position. No value.
    Held = 11,
    /// Timers. Key: time (ms), kind (1 byte), and then by kind:
    ///
    /// - 1 (lease), 2 (retry), 4 (delay): the key of the run.
    /// - 3 (idle producer), 6 (job): its id.
    /// - 5 (expiry): namespace, queue, first position.
    /// - 7 (retention by age), 9 (unused queue), 13 (compaction), 16 (finished runs), 17 (newly
    ///   partitioned queue): namespace, queue.
    /// - 8 (KV expiry), 15 (join): namespace, KV key.
    /// - 10 (outbox): its id and key.
    /// - 11 (status), 12 (bucket): its key.
    /// - 14 (idle producer of `Append`): namespace, queue, its id and owner.
    ///
    /// Only an expiry has a value: the number of messages (u32), then the number already processed
    /// (u32), if any were.
    Deadline = 12,
    /// Consumer sessions. Key: consumer. Value: `row::Consumer`.
    Consumer = 13,
    /// Consumer sessions by name. Key: namespace, session name (16 bytes). Value: consumer (u64).
    ConsumerName = 14,
    /// The attached consumers. Key: namespace, queue, the subscription's permanent id (`seat` in
    /// `row::Sub`), consumer. Ids grow, so they sort in order of attachment. No value.
    SubConsumer = 15,
    /// The attached consumers that have credit left. Key: namespace, queue, subscription, consumer.
    /// No value.
    Waiting = 16,
    /// Producer sessions by name. Key: namespace, name. Value: producer (u64).
    ProducerName = 17,
    /// Producer sessions. Key: producer. Value: `row::Producer`.
    Producer = 18,
    /// Publish receipts that a retry may still need. Key: producer, first sequence number. Value:
    /// `row::ProducerRun`.
    ProducerRun = 19,
    /// Work that is left for ticks. Key: kind (1 byte), and then by kind:
    ///
    /// - 0, a subscription with messages left to scan: namespace, queue, subscription.
    /// - 1, a deleted queue: namespace, queue.
    /// - 2, an ended producer: its id.
    /// - 3, a subscription id that is no longer used: namespace, queue, subscription.
    /// - 4, chunks that may no longer be needed: namespace, queue. With no further fields, the logs
    ///   of version 6 whose size is not measured yet.
    /// - 5, chunks that may be outside the retention limits: namespace, queue.
    /// - 6, one chunk that may no longer be needed: namespace, queue, first position.
    /// - 7, an ended consumer that still has leases: namespace, queue, subscription, consumer.
    /// - 8, deliveries left to assign: had a turn (1 byte), namespace, queue, subscription.
    /// - 9, consumers left to move to a subscription's new id: namespace, queue, seat.
    /// - 10, consumers of a deleted subscription left to end: namespace, queue, seat.
    /// - 11, the queue tombstones of a deleted namespace: namespace.
    /// - 12, a trace over its size limit: namespace, queue.
    /// - 13, the message ids of a deleted chunk: namespace, queue, first position.
    /// - 14, messages to forward: a number (u64) that grows by one per message.
    /// - 15, a deleted chunk's body, which messages to forward may still need: namespace, queue,
    ///   first position.
    /// - 16, a subscription over its limit on ready messages: namespace, queue, subscription.
    /// - 17, the outcome of a workflow's step: a number (u64) that grows by one per outcome.
    /// - 18, a journal to clean up: namespace, queue, position.
    /// - 19, namespaces that have left in a split, and 20, an unfinished import: nothing. Either is
    ///   the table's last row, so the lookup that tells whether the table is empty also finds it.
    ///
    /// The value is the key at which the sweep continues, or empty before it starts. Exceptions:
    ///
    /// - 4, since version 7, if the key ends in a position: superseded positions (u64).
    /// - 7: 1 if the consumer died.
    /// - 9: the consumer (u64).
    /// - 13: each position (u64) with the hash of its id (u128).
    /// - 14: `row::Unsent`.
    /// - 17: `command::StepOutcome`.
    /// - 18: the number of the entry at which the cleanup continues (u64).
    /// - 19: `split::Departure`. 20: `split::Importing`.
    Garbage = 20,
    /// Subscription filters. Key: namespace, queue, subscription. Value: `command::Filter`. Absent
    /// if it has no filter.
    Filter = 21,
    /// The state of each message key that has messages in a subscription with order `key`. Key:
    /// namespace, queue, subscription, hash of the key (u64). Value: `row::Lane`. Since version 4,
    /// lanes are stored in pages. Key: namespace, queue, subscription, 2^64 - 1, the highest hash
    /// that the page covers. Value: see `lane_page`.
    Lane = 22,
    /// The messages that wait behind others of their message key, and so are neither leased nor
    /// offered for delivery. Key: as in [`Table::Lane`], position. No value.
    Queued = 23,
    /// The messages that are deliverable now, but only to the consumer that already holds messages
    /// with the same message key. Key: namespace, queue, subscription, consumer, position. Value:
    /// hash of the key (u64).
    Next = 24,
    /// An index of the ranges of parked messages, by the key of [`Table::Run`]. No value.
    ParkedRun = 25,
    /// An index of the parked message keys. Key: as in [`Table::Lane`]. No value.
    ParkedLane = 26,
    /// Why a message failed. Key: namespace, queue, subscription, position. Value: `row::Failures`.
    Failures = 27,
    /// Background jobs that redrive or discard parked messages. Key: job id. Value: `row::Job`.
    Job = 28,
    /// An index from each message id to the latest message that has it. Key: namespace, queue,
    /// xxh3-128 of the id. Value: position (u64).
    MessageId = 29,
    /// The latest stored message of each key, in a queue that retains only the latest message per
    /// key. Key: namespace, queue, xxh3-128 of the message's key. Value: its position (u64).
    Latest = 30,
    /// How many of a chunk's messages are the latest message for their key; absent if none is. Key:
    /// as in [`Table::Chunk`]. Value: the count (u32).
    LatestIn = 31,
    /// Each namespace's key-value store. Key: namespace, key. Value: `row::Value`.
    Kv = 32,
    /// Transaction receipts that a retry may still need. Key: producer, number. Value:
    /// `reply::Transacted`. Since version 3 also pages of short receipts. Key: producer, 2^64 - 1,
    /// number of the page (u64). Value: `row::ReceiptPage`.
    Receipt = 33,
    /// The subject patterns that route messages to each queue. Key: namespace, queue. Value:
    /// `row::Routes`. Absent if the queue has none.
    Routes = 34,
    /// An index of the queues' subject patterns by their first token. Key: namespace, hash of the
    /// token (u64), queue. Value: `row::Routed`.
    Route = 35,
    /// Tombstones of deleted queues: the position and lease token at which a new queue of the same
    /// name continues. Key: namespace, name. Value: `row::Tombstone`. Absent if the queue's
    /// positions and tokens never exceeded the namespace's defaults for new queues (see
    /// `row::Namespace`).
    Tombstone = 36,
    /// The names in [`Table::Tombstone`], in order of deletion. Key: namespace, number (u64).
    /// Value: the name.
    TombstoneOrder = 37,
    /// Users. Key: name. Value: `row::User`.
    User = 38,
    /// Each user's current revision, to detect commands that were authorized before the user
    /// changed. Key: id of a user. Value: `row::Caller`. Id 0 is the anonymous caller, and has a
    /// row as soon as there are users.
    Caller = 39,
    /// Namespaces other than `default`. Key: name. Value: namespace (u32).
    NamespaceName = 40,
    /// The names of deleted namespaces, with the position, lease token and KV version at which a
    /// new one of that name continues. Key: name. Value: `row::Ends`. Absent if there are no such
    /// numbers.
    NamespaceTombstone = 41,
    /// The most recent audit records. Key: number (u64). Value: `command::Recorded`.
    Act = 42,
    /// Traces: the most recent lifecycle events of a queue's messages. Key: namespace, queue,
    /// number (u64). Value: `row::Traced`.
    Trace = 43,
    /// Each subscription's forward rules. Key: namespace, queue, subscription. Value:
    /// `row::Forwarding`. Absent if it forwards nothing.
    Forward = 44,
    /// Queue options, such as the dead-letter exchange. Key: namespace, queue. Value:
    /// `row::Options`. Absent if it has none.
    Options = 45,
    /// Exchanges. Key: namespace, name. Value: `row::OwnedExchange`. Built-in exchanges have no
    /// row.
    Exchange = 46,
    /// Bindings by source exchange. Key: namespace, hash of the source (u128), hash of the lookup
    /// key (u64), hash of the binding (u128). Value: `row::OwnedBinding`.
    Binding = 47,
    /// Bindings by target. Key: namespace, 1 for an exchange or 0 for a queue (1 byte), hash of the
    /// target (u128), hash of the binding (u128). Value: its key in [`Table::Binding`].
    Bound = 48,
    /// Outboxes, in which dead letters and other copies wait until their target accepts them. Key:
    /// namespace, source queue, hash of the target (u128). Value: `row::Outbox`. Absent while
    /// empty. After its queue is deleted, an outbox remains until each copy has been tried once
    /// more.
    Outbox = 49,
    /// The dead letters and other copies in an outbox, in order. Key: outbox (u64), number (u64).
    /// Value: `row::Unsent`.
    Pending = 50,
    /// Reference counts for message bodies that are shared, or that pending copies still need. Key:
    /// as in [`Table::Body`]. Value: `row::Pin`.
    Pin = 51,
    /// The chunks that consist of a single message with a shared body. Key: as in [`Table::Body`].
    /// Value: `row::Link`.
    Link = 52,
    /// Sizes of message bodies, in queues that limit the total body size of their ready messages.
    /// Key: as in [`Table::Chunk`]. Value: the total of the queue's earlier rows (u64), then for
    /// each message the total up to its end in this row (u32).
    BodySizes = 53,
    /// How many rows of [`Table::Binding`] or [`Table::Bound`] share a key prefix. Present only for
    /// prefixes with many rows. Key: the prefix. Value: the count (u64).
    BindingCount = 54,
    /// Records which user inherited a deleted user's topology. Key: id of the deleted user. Value:
    /// `row::Heir`.
    Heir = 55,
    /// Subscription options: limits, and how long statuses are kept. Key: namespace, queue,
    /// subscription. Value: `command::SubOptions`. Absent if it has none.
    SubOptions = 56,
    /// The counters for each tenant of a subscription with rate or concurrency limits. Key:
    /// namespace, queue, subscription, tenant (u64). Value: `row::Tenant`. Absent while empty.
    Tenant = 57,
    /// The ranges of ready messages that were set aside because of their tenant's rate or
    /// concurrency limit. Key: as in [`Table::Tenant`], then the priority byte and first position,
    /// as in [`Table::ReadyRun`]. No value.
    Throttled = 58,
    /// The first range of throttled messages of each tenant that is within its limits again. Key:
    /// as in [`Table::ReadyRun`]. Value: tenant (u64).
    Unthrottled = 59,
    /// Rate limit buckets that are not full. Key: namespace, queue, the subscription's permanent
    /// id, tenant (u64). Value: `row::Bucket`.
    Bucket = 60,
    /// The statuses of finished messages. Key: namespace, queue, status set (see `row::Sub`),
    /// xxh3-128 of the id. Value: `row::Status`.
    Status = 61,
    /// The placement of each namespace that is stored outside shard 0. Key: name. Value:
    /// `command::Placement`.
    Placement = 62,
    /// Outboxes to other partitions. Key: namespace, queue or 0, kind of item (1 byte), hash of the
    /// queue's name (u128), target (u32). Value: `row::Transit`. Absent while empty.
    Transit = 63,
    /// The batches waiting in each outbox to another partition, in order. Key: as in
    /// [`Table::Transit`], first number (u64). No value.
    TransitOrder = 64,
    /// The batches that wait to be relayed to other partitions. Key: relay number of the first
    /// message (u64). Value: `row::StoredParcel`.
    Parcel = 65,
    /// How far each outbox of another partition has been received. Key: namespace, queue or 0,
    /// source partition (u32), kind of item (1 byte). Value: `row::Relayed`.
    Relayed = 66,
    /// The extra state of log queues, and the producers of `Append` in any queue. Key: namespace,
    /// queue, kind (1 byte), and more as `key::LogRow` describes.
    Log = 67,
    /// Deduplicates messages that a partition relays to partition 0 because it does not store their
    /// queue. Key: namespace, source partition (u32), hash of the queue's name (u128). Value: the
    /// next expected relay number (u64). A key without a hash holds the source's `Relay::floor`.
    /// Rows of that source with a value at or below the floor are obsolete.
    Passed = 68,
    /// Links each batch received from another partition to the batches that pass its messages on.
    /// Key: namespace, source partition (u32), relay number there (u64), relay number here (u64).
    /// No value.
    Onward = 69,
    /// An index of incomplete fan-ins. It also lists each wait for an event that has a timeout and
    /// will publish to another partition. Key: namespace, hash of the name of their queue (u64),
    /// their KV key. No value.
    OpenJoin = 70,
    /// The partitions that are skipped when a message has no key. Key: namespace. Value:
    /// `command::AvoidPartitions`. Absent while no partition is avoided.
    Avoided = 71,
    /// An index of the `Join`s that wait to be relayed to another partition, by join name and by
    /// message key. Key: as in [`Table::Transit`], one of the `Join`'s hashes (u64), its relay
    /// number (u64). No value.
    Tagged = 72,
    /// The header of a workflow run's journal. It is created when the run first needs an entry.
    /// Key: namespace, queue, position. Value: `row::Journal`.
    Journal = 73,
    /// The entries of workflow journals. Key: as in [`Table::Journal`], 0 (1 byte), number (u64).
    /// Value: `command::Entry`. Also the ids of the run's signals. Key: as in [`Table::Journal`], 1
    /// (1 byte), xxh3-128 of the id. Value: `row::SignalId`.
    JournalEntry = 74,
    /// The latest finished workflow run with a given id. Key: namespace, queue, xxh3-128 of the id.
    /// Value: position (u64).
    FinishedId = 75,
    /// The finished workflow runs, newest first. Key: namespace, queue, how it ended (1 byte), the
    /// complement of its time (u64), position. No value.
    FinishedRun = 76,
    /// The workflow run that waits for a message's outcome. Key: namespace, queue, subscription,
    /// position. Value: `row::ReturnAddress`.
    ReturnAddress = 77,
}
