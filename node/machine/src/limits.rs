//! Limits internal to the state machine, each with its unit in its name. Limits shared with clients
//! are in [`quorate_terms::limits`].

pub use quorate_terms::limits::*;

/// Longest key of a row, in bytes; LMDB allows 511.
pub const KEY_BYTES_MAX: usize = 255;

/// Deleted queue names that a namespace remembers individually; see `tombstone.rs`.
pub const TOMBSTONES_MAX: u64 = 100_000;

/// An entry's work budget, in rows touched: about 4 to 8 ms of one core. Once it is spent, the
/// entry finishes what it has begun and leaves deferrable work to the next one.
pub const ENTRY_ROWS: u64 = 8192;

/// A tick's share of the work budget. While much work is due, ticks run back to back, and every
/// publish may have to wait for one.
pub const TICK_ROWS: u64 = 2048;

/// An entry takes no more commands once their total [`crate::command::Op::weight`] exceeds this. A
/// single command may weigh more.
pub const ENTRY_WEIGHT: u64 = 24_576;

/// The row limit for atomic work whose cost depends on the state: a transaction, or the id lookups
/// of a publish. A command that exceeds it is refused.
pub const COMMAND_ROWS_MAX: u64 = 16_384;

/// The maximum messages in a chunk if each has its own rows (for its id, its expiry or the
/// latest-per-key index). Those rows are all deleted with the chunk, in one entry. Publishing this
/// many such messages also uses up an entry's work budget, so follow-up work for the rest of the
/// batch is left to ticks.
pub const CHUNK_MESSAGES_WITH_ROWS_MAX: usize = 2560;

/// The maximum messages in a chunk that the publishes of one entry share. It is small because one
/// unfinished message keeps the whole chunk stored.
pub const JOINED_MESSAGES_MAX: usize = 256;
/// The byte limit of a chunk that publishes share.
pub const JOINED_BYTES_MAX: usize = 256 * 1024;
/// A row of a queue's trace takes no more message lifecycle events once it reaches this size.
pub const TRACE_ROW_BYTES: usize = 16 * 1024;

/// Rows that an entry may always touch to trim traces.
pub const TRACE_ROWS_MIN: u64 = 32;

/// Bytes that one trace query scans before it returns a position to continue from.
pub const TRACE_READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Every this many bytes of a row count as one more row against the work budget.
pub const LONG_ROW_BYTES: usize = 4096;

/// A workflow run without unread signals accepts one signal of up to this size, even if that
/// exceeds the byte quota.
pub const SIGNAL_RESERVE_BYTES: u64 = 4096;

/// Once an entry has copied this many bytes of a namespace's workflow inputs into journals, it
/// postpones further commands for that namespace's runs.
pub const ENTRY_INPUT_BYTES: u64 = 8 << 20;

/// Rows that a tick may always touch to garbage-collect deleted queues, regardless of other work.
pub const SWEEP_ROWS_MIN: u64 = 256;

/// Rows that an entry may always touch to forward messages, regardless of other work.
pub const FORWARD_ROWS_MIN: u64 = 1024;

/// Before version 6: the maximum messages that wait to be forwarded, in all namespaces. Further
/// copies are dropped.
pub const FORWARDS_WAITING_MAX: u64 = 100_000;

/// A queue refuses publishes once this many of its dead letters and other copies wait for their
/// targets.
pub const PENDING_COPIES_MAX: u64 = 100_000;
/// A queue refuses publishes once this many bytes of its dead letters and other copies wait for
/// their targets.
pub const PENDING_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Maximum number of a namespace's routed message copies that wait for their first delivery
/// attempt. Further large fan-outs are refused.
pub const FAN_OUT_PENDING_MAX: u64 = 1_000_000;
/// Rows that routing the messages of one transaction may touch: enough for [`FAN_OUT_MAX`] queues.
pub const ROUTING_ROWS_MAX: u64 = 2 * COMMAND_ROWS_MAX;
/// The maximum message copies that exchanges may make from one batch.
pub const ROUTED_COPIES_MAX: u64 = 8 * COMMAND_ROWS_MAX;
/// The rows budgeted for each queue in a fan-out. It limits how many queues get a message in the
/// entry that routes it.
pub const ROWS_PER_COPY: u64 = 16;
/// A body of at least this size is stored only once if it reaches several queues.
pub const SHARED_BYTES_MIN: usize = 16 * 1024;

/// Shortest wait before a blocked outbox is tried again.
pub const OUTBOX_RETRY_MS_MIN: u64 = 20;
/// Longest wait before a blocked outbox is tried again.
pub const OUTBOX_RETRY_MS_MAX: u64 = 5000;
/// If a queue has more outboxes than this, their retry intervals grow in proportion. That bounds
/// the queue's total retry rate.
pub const OUTBOXES_AT_FULL_RATE: u64 = 1024;
/// The maximum header names used to sort one queue's waiting dead letters into separate outboxes.
pub const CLASS_HEADERS_MAX: usize = 64;
/// How long the automatic deletion of a queue is postponed while its dead letters or other copies
/// wait for their targets.
pub const DELETION_RETRY_MS: u64 = 1000;

/// The overhead charged to the byte quota for an exchange or binding: its keys, index row and
/// owners.
pub const TOPOLOGY_OVERHEAD_BYTES: u64 = 128;

/// Maximum number of users recorded as owners of one binding or dead-letter exchange.
pub const OWNERS_MAX: usize = 8;

/// Rows that an entry may always touch to assign messages, regardless of other work.
pub const ASSIGN_ROWS_MIN: u64 = 2048;

/// Acknowledged receipt rows that a publish may always delete. Beyond the work budget, the rest is
/// left to the next publish.
pub const RECEIPTS_DROPPED_MIN: u64 = 64;

/// Rows that a publish or a queue update may always touch to enforce retention.
pub const RETAIN_ROWS_MIN: u64 = 2048;

/// The highest node id.
pub const NODE_IDS_MAX: u64 = u32::MAX as u64;

/// Rows that one peek scans before it returns a position to continue from.
pub const PEEK_ROWS_MAX: usize = 10_000;

/// Longest encoded command, in bytes. Any request that could be read yields a command within this
/// limit.
pub const COMMAND_BYTES_MAX: usize = REQUEST_BYTES_MAX + 128 * 1024;

/// The maximum size of an entry without its commands, in bytes.
pub const ENTRY_HEAD_BYTES_MAX: usize = 64;

/// Longest log entry, in bytes. Proposers must respect it, because peers reject much longer
/// entries.
pub const ENTRY_BYTES_MAX: usize = COMMAND_BYTES_MAX + ENTRY_HEAD_BYTES_MAX;

const _: () = assert!(ENTRY_BYTES_MAX < u32::MAX as usize);

/// The maximum records in one `SyncCatalogue` command.
pub const SYNC_RECORDS_MAX: usize = 128;

/// The maximum size of the encoded list of nodes and shards, in bytes.
pub const LAYOUT_BYTES_MAX: usize = 512 << 10;

/// An outbox to another partition is full at this many bytes, or at [`PENDING_COPIES_MAX`]
/// messages.
pub const TRANSIT_BYTES_MAX: u64 = 64 << 20;
/// The maximum changes to a namespace's partitioned queues that may wait to reach a partition.
pub const DEFINITIONS_IN_TRANSIT_MAX: u64 = 1024;
/// The maximum parcels (batches for other partitions) that one Raft entry creates. Beyond it,
/// commands that would add parcels are postponed.
pub const ENTRY_PARCELS_MAX: u64 = 2048;
/// The maximum queues that a transaction reaches through exchanges, in a partition other than 0.
pub const PARTITION_FAN_OUT_MAX: u64 = 1000;
/// The maximum parcels that one command relays or trims.
pub const RELAY_PARCELS_MAX: usize = 256;
/// The maximum bytes that one command relays, unless its first parcel is larger.
pub const RELAY_BYTES: usize = 256 << 10;

/// The maximum messages in one `Append`. They need consecutive offsets, so the leader cannot split
/// them.
pub const APPEND_MESSAGES_MAX: usize = 65_536;
/// The limit on messages in one `Append` to a queue that touches rows for each message. It is
/// librdkafka's default.
pub const APPEND_INDEXED_MESSAGES_MAX: usize = 10_000;
/// Bytes charged to the quota for a producer's state in a partition.
pub const APPENDER_BYTES: u64 = 256;
/// A namespace at its byte quota can still begin transactions while its producers use less than
/// this.
pub const APPENDERS_RESERVE_BYTES: u64 = 256 * APPENDER_BYTES;
/// Bytes of failure reasons and progress reports that a namespace may store even when it is at its
/// byte quota.
pub const FAILURES_RESERVE_BYTES: u64 = 1 << 20;
/// The number of keys by which [`QuotaUse::Reserve`](crate::command::QuotaUse) may exceed the KV
/// quota.
pub const KV_RESERVE_KEYS: u64 = 16_384;
/// The number of bytes by which [`QuotaUse::Reserve`](crate::command::QuotaUse) may exceed the KV
/// quota.
pub const KV_RESERVE_BYTES: u64 = 4 << 20;
/// Maximum time for which a new record is exempt from compaction when its namespace is near its
/// byte quota.
pub const SPARED_NEAR_QUOTA_MS: u64 = 10_000;
/// By how much forwarded copies of a compacted log's messages may exceed the byte quota, on top of
/// the bytes that compaction is about to free.
pub const COPIES_RESERVE_BYTES: u64 = 1 << 20;
/// By how much a batch of tombstones for a compacted log may exceed the byte quota.
pub const TOMBSTONES_RESERVE_BYTES: u64 = 1 << 20;
/// By how much one queue may exceed the byte quota before it refuses relayed messages of fan-ins
/// and events. Those then wait in their outboxes.
pub const JOINS_RESERVE_BYTES: u64 = 1 << 20;
/// For this long after a data loss, a new queue starts above all earlier offsets instead of at 0.
pub const LOST_OFFSETS_MS: u64 = 24 * 3_600_000;
/// How often to recheck a log whose next chunk has an event time in the future, or is too new to be
/// compacted.
pub const RETAIN_RECHECK_MS: u64 = 60_000;
/// How many of a producer's latest batches a partition remembers, to recognize retries.
pub const APPENDER_BATCHES: usize = 5;
/// A partition forgets a producer that has been idle for this long.
pub const APPENDER_TTL_MS: u64 = 24 * 60 * 60 * 1000;
/// The maximum size of a log queue's encoded settings.
pub const LOG_SETTINGS_BYTES_MAX: usize = 4096;

/// Messages without a key avoid a partition whose outbox has made no progress for this long.
pub const STALLED_OUTBOX_MS: u64 = 1000;
/// When a source partition asks whether its relayed parcels have been passed on to their final
/// partitions, one query names at most this many parcels.
pub const ONWARD_QUESTION_MAX: usize = 4096;
/// The extra delay on an event's timer message if the waiting message belongs to another partition.
/// It lets the timeout cancel the timer and relay that message before the timer is delivered here.
pub const JOIN_TIMER_MARGIN_MS: u64 = 5000;
/// How long an event's timeout is postponed if a subscription has not yet scanned the delayed
/// message that serves as its timer.
pub const JOIN_RETRY_MS: u64 = 20;
/// Maximum number of event timers (delayed messages) removed from a queue in one attempt to set its
/// limits. A timer counts once for each subscription.
pub const TIMERS_WITHDRAWN_MAX: usize = 256;
/// If a new `latest` subscription takes longer than this to reach a partition, it starts there at
/// its creation time instead.
pub const DEFINITION_LATE_MS: u64 = 1000;

/// The highest configurable limit on the entries of a workflow run's journal.
pub const JOURNAL_ENTRIES_MAX: u64 = 1_000_000;
/// The lowest configurable limit on the entries of a workflow run's journal.
pub const JOURNAL_ENTRIES_MIN: u64 = 10;
/// The highest configurable limit on the size of a workflow run's journal.
pub const JOURNAL_BYTES_MAX: u64 = 1 << 30;
/// The lowest configurable limit on the size of a workflow run's journal.
pub const JOURNAL_BYTES_MIN: u64 = 64 << 10;
/// The shortest configurable time for which finished workflow runs are kept.
pub const KEEP_RUNS_MS_MIN: u64 = 1000;
/// Messages and KV keys written by workflow steps may use up to twice the byte quota, plus this
/// many bytes.
pub const STEPS_RESERVE_BYTES: u64 = 16 << 20;
/// Rows that a Raft entry may always touch to deliver the outcomes of workflow steps and to clean
/// up journals.
pub const WORKFLOW_ROWS_MIN: u64 = 1024;
/// Maximum number of workflow runs that a discard job ends at a time. Ending one may copy its input
/// to its journal.
pub const RUNS_DISCARDED_MAX: u64 = 8;
/// The maximum rows in one `Import` command of a shard split.
pub const IMPORT_ROWS_MAX: usize = 1024;

/// How often partition 0 checks whether a newly partitioned queue has finished its old messages.
pub const CUT_CHECK_MS: u64 = 250;
/// The maximum parked messages to skip in one check of whether a newly partitioned queue has
/// finished its old messages.
pub const CUT_PARKED_MAX: u64 = 512;
