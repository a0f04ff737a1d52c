//! Limits internal to the state machine, each with its unit in its name. Limits shared with clients are in
//! [`quorate_terms::limits`].

pub use quorate_terms::limits::*;

/// Longest key of a row, in bytes; LMDB allows 511.
pub const KEY_BYTES_MAX: usize = 255;

/// Names of deleted queues in a namespace, of which each is remembered by itself; see `former.rs`.
pub const TOMBSTONES_MAX: u64 = 100_000;

/// Rows that one entry touches before it leaves what it may leave to the next: some 4 to 8 ms of one core.
/// What it has begun by then it goes through with.
pub const ENTRY_ROWS: u64 = 8192;

/// So many of them a tick may touch. While much is due, ticks follow each other, and every publish may have
/// to wait for one.
pub const TICK_ROWS: u64 = 2048;

/// Weight of an entry's commands, as [`crate::command::Op::weight`] gives, above which it takes no more; a
/// single command may weigh more.
pub const ENTRY_WEIGHT: u64 = 24_576;

/// Rows above which a command is refused that is carried out whole or not at all, and whose work follows from
/// the state: a transaction, and what a publish looks up.
pub const COMMAND_ROWS_MAX: u64 = 16_384;

/// Messages of a chunk that have rows of their own, for their ids, their expiry or the latest of their keys:
/// all of these go with the chunk, in one entry. So many fill the entry that publishes them: what follows
/// from the rest of the batch is left to ticks.
pub const CHUNK_MESSAGES_WITH_ROWS_MAX: usize = 2560;

/// Publishes of one entry share a chunk up to this many messages. One message that stays keeps all of it.
pub const JOINED_MESSAGES_MAX: usize = 256;
/// The same in bytes.
pub const JOINED_BYTES_MAX: usize = 256 * 1024;
/// A row of a trace that has so many bytes gets no more.
pub const TRACE_ROW_BYTES: usize = 16 * 1024;

/// Rows that an entry touches in any case to remove what is too much of a trace.
pub const TRACE_ROWS_MIN: u64 = 32;

/// Most bytes that one look into a trace goes through before it says where to go on.
pub const TRACE_READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// So many bytes of a row count as another row.
pub const LONG_ROW_BYTES: usize = 4096;

/// Rows that a tick touches in any case to sweep what deleted queues left, however much else there is to do.
pub const SWEEP_ROWS_MIN: u64 = 256;

/// Rows that an entry touches in any case to forward messages, however much else there is to do.
pub const FORWARD_ROWS_MIN: u64 = 1024;

/// Before version 6: messages that wait to be forwarded, in all namespaces. Further copies are dropped.
pub const FORWARDS_WAITING_MAX: u64 = 100_000;

/// A queue with this many pending copies refuses publishes.
pub const PENDING_COPIES_MAX: u64 = 100_000;
/// The same in bytes.
pub const PENDING_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Copies of a namespace's publishes that wait for their first attempt. Further large fan-outs are refused.
pub const FAN_OUT_PENDING_MAX: u64 = 1_000_000;
/// Rows that routing the messages of one transaction may touch: enough for [`FAN_OUT_MAX`] queues.
pub const ROUTING_ROWS_MAX: u64 = 2 * COMMAND_ROWS_MAX;
/// Copies that the exchanges make of one batch.
pub const ROUTED_COPIES_MAX: u64 = 8 * COMMAND_ROWS_MAX;
/// An entry's work budget, divided by this, is the number of queues that get a message at once.
pub const ROWS_PER_COPY: u64 = 16;
/// A body of this size that reaches several queues is stored once.
pub const SHARED_BYTES_MIN: usize = 16 * 1024;

/// Shortest wait before a blocked outbox is tried again.
pub const OUTBOX_RETRY_MS_MIN: u64 = 20;
/// Longest wait before a blocked outbox is tried again.
pub const OUTBOX_RETRY_MS_MAX: u64 = 5000;
/// A queue with more outboxes than this waits longer in proportion, which bounds the rate of its retries.
pub const OUTBOXES_AT_FULL_RATE: u64 = 1024;
/// Header names by which the waiting dead letters of one queue are kept apart.
pub const CLASS_HEADERS_MAX: usize = 64;
/// How long the automatic deletion of a queue is postponed while it has pending copies.
pub const DELETION_RETRY_MS: u64 = 1000;

/// What the keys, index row and owners of an exchange or binding count against the byte quota.
pub const TOPOLOGY_OVERHEAD_BYTES: u64 = 128;

/// Users that a binding or dead-letter exchange remembers as its owners.
pub const OWNERS_MAX: usize = 8;

/// Rows that an entry touches in any case to hand out messages, however much else there is to do.
pub const ASSIGN_ROWS_MIN: u64 = 2048;

/// Receipts that a publish forgets in any case, of those that its producer has: more are left to the next.
pub const RECEIPTS_DROPPED_MIN: u64 = 64;

/// Rows that a publish, or an update of a queue, touches in any case to let go of what is beyond the bounds
/// of what is retained.
pub const RETAIN_ROWS_MIN: u64 = 2048;

/// Highest id of a node.
pub const NODE_IDS_MAX: u64 = u32::MAX as u64;

/// Most rows that one peek looks at before it says where to go on.
pub const PEEK_ROWS_MAX: usize = 10_000;

/// Longest encoded command, in bytes. One that came in a request that could be read is never longer.
pub const COMMAND_BYTES_MAX: usize = REQUEST_BYTES_MAX + 128 * 1024;

/// What an entry has besides its commands, in bytes.
pub const ENTRY_HEAD_BYTES_MAX: usize = 64;

/// Longest entry of the log, in bytes. Whoever proposes keeps to it, because peers take nothing that is much
/// longer.
pub const ENTRY_BYTES_MAX: usize = COMMAND_BYTES_MAX + ENTRY_HEAD_BYTES_MAX;

const _: () = assert!(ENTRY_BYTES_MAX < u32::MAX as usize);

/// Records in one step of copying the catalogue.
pub const SYNC_RECORDS_MAX: usize = 128;

/// The encoded list of nodes and shards, in bytes.
pub const LAYOUT_BYTES_MAX: usize = 512 << 10;

/// An outbox to another partition with this many bytes, or [`PENDING_COPIES_MAX`] messages, refuses more.
pub const TRANSIT_BYTES_MAX: u64 = 64 << 20;
/// Changes of a namespace's partitioned queues that some partition does not have yet.
pub const DEFINITIONS_IN_TRANSIT_MAX: u64 = 1024;
/// An entry that has made more parcels postpones the commands that would add some.
pub const ENTRY_PARCELS_MAX: u64 = 2048;
/// Queues that a transaction reaches through exchanges, in a partition after the first.
pub const PARTITION_FAN_OUT_MAX: u64 = 1000;
/// Parcels that one command relays or trims.
pub const RELAY_PARCELS_MAX: usize = 256;
/// Bytes that one command relays, unless its first parcel is larger.
pub const RELAY_BYTES: usize = 256 << 10;

/// Messages in one `Append`. They need consecutive offsets, so the leader cannot split them.
pub const APPEND_MESSAGES_MAX: usize = 65_536;
/// The same for a queue that touches rows for each message. It is librdkafka's default.
pub const APPEND_INDEXED_MESSAGES_MAX: usize = 10_000;
/// What a producer's state in a partition counts against the byte quota.
pub const APPENDER_BYTES: u64 = 256;
/// At the byte quota, transactions still begin while its producers count less than this.
pub const APPENDERS_RESERVE_BYTES: u64 = 256 * APPENDER_BYTES;
/// A namespace at its byte quota still records this much of failure reasons and progress.
pub const FAILURES_RESERVE_BYTES: u64 = 1 << 20;
/// The keys beyond its quota that [`QuotaUse::Reserve`](crate::command::QuotaUse) allows a KV.
pub const KV_RESERVE_KEYS: u64 = 16_384;
/// The same for bytes.
pub const KV_RESERVE_BYTES: u64 = 4 << 20;
/// Compaction spares a record no longer once its namespace is near its byte quota.
pub const SPARED_NEAR_QUOTA_MS: u64 = 10_000;
/// By how much the copies from compacted logs may exceed the byte quota, besides the replaced records.
pub const COPIES_RESERVE_BYTES: u64 = 1 << 20;
/// By how much a batch of tombstones for a compacted log may exceed the byte quota.
pub const TOMBSTONES_RESERVE_BYTES: u64 = 1 << 20;
/// By how much one queue may exceed the byte quota before relayed messages of fan-ins and events wait for it.
pub const JOINS_RESERVE_BYTES: u64 = 1 << 20;
/// For this long after a data loss, a new queue starts above all earlier offsets instead of at 0.
pub const LOST_OFFSETS_MS: u64 = 24 * 3_600_000;
/// How often a log is checked whose next chunk has an event time in the future, or is spared by compaction.
pub const RETAIN_RECHECK_MS: u64 = 60_000;
/// The batches of a producer that a partition recognizes when they are repeated.
pub const APPENDER_BATCHES: usize = 5;
/// A partition forgets a producer that has been idle for this long.
pub const APPENDER_TTL_MS: u64 = 24 * 60 * 60 * 1000;
/// The encoded settings of a log queue.
pub const LOG_SETTINGS_BYTES_MAX: usize = 4096;

/// Messages without a key avoid a partition whose outbox has made no progress for this long.
pub const STALLED_OUTBOX_MS: u64 = 1000;
/// Parcels that one question about their onward journey names.
pub const ONWARD_QUESTION_MAX: usize = 4096;
/// The timer of a waiter for another partition is due this long after its timeout, which replaces it first.
pub const JOIN_TIMER_MARGIN_MS: u64 = 5000;
/// How long a timeout is postponed while a subscription has not scanned its timer.
pub const JOIN_RETRY_MS: u64 = 20;
/// Timers that one attempt to limit a queue withdraws, counted once for each subscription.
pub const TIMERS_WITHDRAWN_MAX: usize = 256;
/// A partition that learns of a `latest` subscription later than this starts it at the time of its creation.
pub const DEFINITION_LATE_MS: u64 = 1000;
