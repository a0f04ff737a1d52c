//! The schema: every table, with the layout of its keys and values.
//!
//! A key is the table's byte followed by its fields: big-endian integers (4 bytes for namespaces and
//! subscriptions; 8 for queues, positions, times and sessions), and any name as raw bytes at the end. Keys
//! therefore sort by their fields, and one queue's rows in a table form a single range. Table bytes and value
//! tags are frozen, because they are stored on disk and in snapshots.

pub(crate) mod body_sizes;
pub(crate) mod chunk;
mod consumer;
mod failures;
mod forward;
pub(crate) mod hash;
pub mod key;
pub(crate) mod lane_page;
mod limits;
mod log;
mod namespace;
mod outbox;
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
pub(crate) use key::{Key, LaneId, QueueId, SubId};
pub use outbox::Blocked;
pub use trace::EventKind;

/// The tables. The number is the first byte of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Table {
    /// Single rows. Key: 1 = replicated time (u64, ms); 2 = counters for ids (`row::Ids`); 3 = the digest
    /// (u128); 4 = the active version (u32), absent while it is the first; 5 = how many users there are
    /// (`row::Access`), absent while there are none; 6 = how many namespaces there are besides `default`
    /// (`row::Namespaces`), absent while there never was one; 7 = the key of the subscription that examines
    /// messages in the next tick, absent if that is the first one that is behind; 8 = `catalogue::Progress`
    /// and 9 = `command::Layout`, both absent until the cluster has a catalogue.
    Meta = 1,
    /// Key: namespace. Value: `row::Namespace`, its counters and quotas. Absent while all are zero.
    Namespace = 2,
    /// Key: namespace, name. Value: queue (u64), and the number of its partitions (u32) if it has some.
    QueueName = 3,
    /// Key: namespace, queue. Value: `row::Queue`.
    Queue = 4,
    /// Key: namespace, queue, name. Value: subscription (u32).
    SubName = 5,
    /// Key: namespace, queue, subscription. Value: `row::Sub`.
    Sub = 6,
    /// Key: namespace, queue, first position. Value: `chunk::Chunk`: the messages of one publish, but for
    /// their bytes.
    Chunk = 7,
    /// Key: as in [`Table::Chunk`]. Value: the encoded messages, back to back, as they stood in the entry:
    /// plain or [compressed](crate::compression).
    /// Under the queue 0 and a number instead: what several queues share, as `shared.rs` describes.
    Body = 8,
    /// Key: namespace, queue, subscription, first position. Value: `row::Run`. The runs of a subscription are
    /// disjoint and cover exactly the positions below its cursor that are not done.
    Run = 9,
    /// The runs that are ready. Key: namespace, queue, subscription, 255 less the priority (1 byte), first
    /// position. Of those that go out alone, but in order `total`: 127 less the priority. No value.
    ReadyRun = 10,
    /// The runs that a consumer holds. Key: namespace, queue, subscription, consumer, first position. No
    /// value.
    Held = 11,
    /// What falls due. Key: time (ms), kind (1 byte), then for a lease (1), a retry (2) or a delay (4) the
    /// key of the run, for an idle producer (3) or a job (6) its id, for an expiry (5) namespace, queue and
    /// first position, for the oldest batch that is retained for a time (7) namespace and queue, for a key of
    /// the KV (8) namespace and key, for an unused queue (9) namespace and queue, for an outbox (10) its id
    /// and key, for a status (11) or a bucket (12) its key, for compaction (13) namespace and queue, for an
    /// idle producer of `Append` (14) namespace, queue and its id.
    /// No value, but for an expiry: how many messages (u32), and of how many
    /// that was carried out already, if of some (u32).
    Deadline = 12,
    /// Key: consumer. Value: `row::Consumer`.
    Consumer = 13,
    /// Key: namespace, session name (16 bytes). Value: consumer (u64).
    ConsumerName = 14,
    /// Who is attached. Key: namespace, queue, seat of the subscription (`row::Sub`), consumer: in the order
    /// of attaching, since ids grow. No value.
    SubConsumer = 15,
    /// The attached consumers that have credit left. Key: namespace, queue, subscription, consumer. No value.
    Waiting = 16,
    /// Key: namespace, name. Value: producer (u64).
    ProducerName = 17,
    /// Key: producer. Value: `row::Producer`.
    Producer = 18,
    /// Receipts that may still be asked for. Key: producer, first sequence number. Value: `row::ProducerRun`.
    ProducerRun = 19,
    /// What ticks still have to do. Key: kind (1 byte), then for a subscription that has not looked at every
    /// message yet (0) namespace, queue and number; and what is to be swept: for a deleted queue (1)
    /// namespace and queue, for an ended producer (2) its id, for a subscription's former number (3)
    /// namespace, queue and number, for chunks that may not be needed any more (4) namespace and queue; for
    /// chunks that may be beyond the bounds of what is retained (5) namespace and queue; for a chunk that may
    /// not be needed any more (6) namespace, queue and first position; for a consumer that ended and whose
    /// leases are not released yet (7) namespace, queue, number and consumer; for a subscription that has
    /// something to hand out (8) whether it had a turn (1 byte), namespace, queue and number; for a
    /// subscription that got another number and whose consumers have not all followed (9) and for a deleted
    /// one whose consumers have not all ended (10) namespace, queue and seat; for the former names of a
    /// deleted namespace (11) the namespace; for a trace that may have less from now on (12) namespace and
    /// queue; for the ids of a deleted chunk (13) namespace, queue and first position; for messages of which
    /// copies are to be forwarded (14) a number (u64) that grows by one with each of them; for the body of a
    /// deleted chunk that such messages may lie in (15) namespace, queue and first position; for a
    /// subscription with more ready messages than its limit (16) namespace, queue and number. Value: the key
    /// from which the sweep goes on, empty before it has begun; of (7) 1 if the consumer died; of (9) the
    /// consumer (u64); of (13) each position (u64) with its id's hash (u128); of (14) `row::Unsent`. Since
    /// version 7, a key of (4) may end in a position; its value then lists superseded positions (u64).
    Garbage = 20,
    /// Key: namespace, queue, subscription. Value: `command::Filter`. Absent if it takes everything.
    Filter = 21,
    /// The keys of a subscription that orders by them and has messages of them. Key: namespace, queue,
    /// subscription, hash of the key (u64). Value: `row::Lane`. Since version 4, pages of them. Key:
    /// namespace, queue, subscription, 2^64 - 1, the highest hash that it covers. Value: see `lane_page`.
    Lane = 22,
    /// The messages of a key that are neither leased nor on offer. Key: as in [`Table::Lane`], position. No
    /// value.
    Queued = 23,
    /// The messages that only the holder of their key may get, and may get now. Key: namespace, queue,
    /// subscription, consumer, position. Value: hash of the key (u64).
    Next = 24,
    /// The runs that are parked, by the key of [`Table::Run`]. No value.
    ParkedRun = 25,
    /// The keys that are parked, by the key of [`Table::Lane`]. No value.
    ParkedLane = 26,
    /// Why a message failed. Key: namespace, queue, subscription, position. Value: `row::Failures`.
    Failures = 27,
    /// Redrives and discards under way. Key: id. Value: `row::Job`.
    Job = 28,
    /// The last message with an id. Key: namespace, queue, xxh3-128 of the id. Value: position (u64).
    MessageId = 29,
    /// Where the latest message of a key is, in a queue that retains it, while it is stored. Key: namespace,
    /// queue, xxh3-128 of the message's key. Value: its position (u64).
    Latest = 30,
    /// How many messages of a chunk are the latest of their keys, if any. Key: as in [`Table::Chunk`]. Value:
    /// their number (u32).
    LatestIn = 31,
    /// The KV of namespaces. Key: namespace, key. Value: `row::Value`.
    Kv = 32,
    /// Receipts of transactions that may still be asked for. Key: producer, number. Value:
    /// `reply::Transacted`. Since version 3 also pages of short receipts. Key: producer, 2^64 - 1, number of
    /// the page (u64). Value: `row::ReceiptPage`.
    Receipt = 33,
    /// Key: namespace, queue. Value: `row::Routes`. Absent if the queue has none.
    Routes = 34,
    /// The routes of a queue that begin with the same token. Key: namespace, hash of the token (u64), queue.
    /// Value: `row::Routed`.
    Route = 35,
    /// Names that no queue has any more, and where the next one of that name goes on. Key: namespace, name.
    /// Value: `row::Tombstone`. Absent if nothing was published or leased under it beyond the floors in
    /// `row::Namespace`.
    Tombstone = 36,
    /// The same names in the order in which they were given up. Key: namespace, number (u64). Value: the
    /// name.
    TombstoneOrder = 37,
    /// Key: name. Value: `row::User`.
    User = 38,
    /// What commands are held against. Key: id of a user. Value: `row::Caller`. The id 0 is anybody, and has
    /// a row as soon as there are users.
    Caller = 39,
    /// Namespaces but for `default`. Key: name. Value: namespace (u32).
    NamespaceName = 40,
    /// Names that no namespace has any more, and where the next one of that name goes on. Key: name. Value:
    /// `row::Ends`. Absent if there is nothing to go on from.
    NamespaceTombstone = 41,
    /// Administrative acts, the last ones. Key: number (u64). Value: `command::Recorded`.
    Act = 42,
    /// What became of a queue's messages, the last of it. Key: namespace, queue, number (u64). Value:
    /// `row::Traced`.
    Trace = 43,
    /// Key: namespace, queue, subscription. Value: `row::Forwarding`. Absent if it forwards nothing.
    Forward = 44,
    /// Key: namespace, queue. Value: `row::Options`. Absent if it has none.
    Options = 45,
    /// Key: namespace, name. Value: `row::OwnedExchange`. Built-in exchanges have no row.
    Exchange = 46,
    /// Key: namespace, hash of the source (u128), hash of the lookup key (u64), hash of the binding (u128).
    /// Value: `row::OwnedBinding`.
    Binding = 47,
    /// Bindings by target. Key: namespace, 1 for an exchange or 0 for a queue (1 byte), hash of the target
    /// (u128), hash of the binding (u128). Value: its key in [`Table::Binding`].
    Bound = 48,
    /// Key: namespace, source queue, hash of the target (u128). Value: `row::Outbox`. Absent while empty. It
    /// outlives a deleted queue until each copy was tried once more.
    Outbox = 49,
    /// The copies in an outbox, in order. Key: outbox (u64), number (u64). Value: `row::Unsent`.
    Pending = 50,
    /// The bodies that pending copies or links refer to. Key: as in [`Table::Body`]. Value: `row::Pin`.
    Pin = 51,
    /// The chunks whose one message has a shared body. Key: as in [`Table::Body`]. Value: `row::Link`.
    Link = 52,
    /// Sizes of message bodies, in queues that limit those of their ready messages. Key: as in
    /// [`Table::Chunk`]. Value: the total of the queue's earlier rows (u64), then for each message the total
    /// up to its end in this row (u32).
    BodySizes = 53,
    /// How many rows of [`Table::Binding`] or [`Table::Bound`] have a prefix, if they are many. Key: the
    /// prefix. Value: their number (u64).
    BindingCount = 54,
    /// Who took over the topology of a deleted user. Key: id of that user. Value: `row::Heir`.
    Heir = 55,
    /// Key: namespace, queue, subscription. Value: `command::SubOptions`. Absent if it has none.
    SubOptions = 56,
    /// Key: namespace, queue, subscription, tenant (u64). Value: `row::Tenant`. Absent while empty.
    Tenant = 57,
    /// The ready runs that were set aside because of their tenant's limit. Key: as in [`Table::Tenant`], then
    /// as the end of a key of [`Table::ReadyRun`]. No value.
    Throttled = 58,
    /// The first of those, for each tenant that is within its limits again. Key: as in [`Table::ReadyRun`].
    /// Value: tenant (u64).
    Unthrottled = 59,
    /// Rate limits whose burst is not whole. Key: namespace, queue, seat, tenant (u64). Value: `row::Bucket`.
    Bucket = 60,
    /// Finished messages. Key: namespace, queue, seat, xxh3-128 of the id. Value: `row::Status`.
    Status = 61,
    /// The namespaces in data shards. Key: name. Value: `command::Placement`.
    Placement = 62,
    /// Outboxes to other partitions. Key: namespace, queue or 0, cargo (1 byte), hash of the queue's name
    /// (u128), target (u32). Value: `row::Transit`. Absent while empty.
    Transit = 63,
    /// Their parcels, in order. Key: as in [`Table::Transit`], first number (u64). No value.
    TransitOrder = 64,
    /// Key: first number (u64). Value: `row::StoredParcel`.
    Parcel = 65,
    /// Key: namespace, queue or 0, source partition (u32), cargo (1 byte), 1 if for exchanges (1 byte).
    /// Value: `row::Relayed`.
    Relayed = 66,
    /// What log queues know besides, and the producers of `Append` in any queue. Key: namespace, queue, kind
    /// (1 byte), and more as `key::LogRow` describes.
    Log = 67,
    /// How far partition 0 has taken the unplaced messages of another. Key: namespace, source partition
    /// (u32), hash of the queue's name (u128). Value: the next number (u64). Without the hash, the value is
    /// the source's `Relay::floor`, which stands for all rows at or below it.
    Passed = 68,
    /// The parcels that this partition made of relayed ones. Key: namespace, source partition (u32), the
    /// source's number (u64), the own number (u64). No value.
    Onward = 69,
    /// Incomplete fan-ins, and the waiters with a timer for another partition. Key: namespace, hash of the
    /// name of their queue (u64), their KV key. No value.
    OpenJoin = 70,
    /// Key: namespace. Value: `command::AvoidPartitions`. Absent while it lists none.
    Avoided = 71,
    /// Finds the joins in an outbox by their names and the keys of their messages. Key: as in
    /// [`Table::Transit`], one of the parcel's tags (u64), its number (u64). No value.
    Tagged = 72,
}
