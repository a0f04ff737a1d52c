//! Limits internal to the state machine, each with its unit in its name. Limits shared with clients
//! are in [`quorate_terms::limits`].

pub use quorate_terms::limits::*;

/// Longest key of a row, in bytes; LMDB allows 511.
pub const KEY_BYTES_MAX: usize = 255;

/// A deleted queue's last position and lease token are remembered, so that a recreated queue does
/// not reuse them. This is the maximum number of such tombstones per namespace. See `tombstone.rs`.
pub const TOMBSTONES_MAX: u64 = 100_000;

/// A Raft entry's work budget, in stored rows read or written: about 4 to 8 ms of one core. Once it
/// is spent, the entry finishes what it has begun and leaves deferrable work to the next one.
pub const ENTRY_ROWS: u64 = 8192;

/// The work budget of a tick (a Raft entry that runs due timers), in rows touched. The budget is
/// small because ticks run back to back while many timers are due, and any publish may have to wait
/// behind a tick.
pub const TICK_ROWS: u64 = 2048;

/// The leader adds no more commands to a Raft entry once their total estimated cost
/// ([`crate::command::Op::weight`]) exceeds this. A single command may cost more.
pub const ENTRY_WEIGHT: u64 = 24_576;

/// The row limit for atomic work whose cost depends on the state: a transaction, or the id lookups
/// of a publish. A command that exceeds it is refused.
pub const COMMAND_ROWS_MAX: u64 = 16_384;

/// The maximum messages in one chunk (stored batch) if each message needs index rows, such as for
/// its id, its expiry or latest-per-key retention. The limit lets one Raft entry delete the chunk
/// with all those rows. Storing this many messages also uses up an entry's work budget, so if a
/// publish has more, ticks do the follow-up work for the rest.
pub const CHUNK_MESSAGES_WITH_ROWS_MAX: usize = 2560;

/// The maximum messages in a chunk (stored batch) that combines several publishes of one Raft
/// entry. It is small because one unfinished message keeps the whole chunk stored.
pub const JOINED_MESSAGES_MAX: usize = 256;
/// The maximum size of a chunk (stored batch) that combines several publishes.
pub const JOINED_BYTES_MAX: usize = 256 * 1024;
/// A row of a queue's trace takes no more message lifecycle events once it reaches this size.
pub const TRACE_ROW_BYTES: usize = 16 * 1024;

/// Rows that a Raft entry may touch to trim queues' message traces, even if its work budget is
/// spent.
pub const TRACE_ROWS_MIN: u64 = 32;

/// Bytes that one trace query scans before it returns a position to continue from.
pub const TRACE_READ_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A long row costs more against a Raft entry's work budget: one extra row for every this many
/// bytes.
pub const LONG_ROW_BYTES: usize = 4096;

/// Even if the namespace is at its byte quota, a workflow run that has no unread signal accepts one
/// signal of up to this size.
pub const SIGNAL_RESERVE_BYTES: u64 = 4096;

/// Once a Raft entry has copied this many bytes of a namespace's workflow inputs into journals, it
/// postpones further commands for that namespace's workflow runs.
pub const ENTRY_INPUT_BYTES: u64 = 8 << 20;

/// Rows that a tick may touch to garbage-collect deleted queues, even if its work budget is spent.
pub const SWEEP_ROWS_MIN: u64 = 256;

/// Rows that a Raft entry may touch to forward messages to dead-letter queues, even if its work
/// budget is spent.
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

/// A large fan-out takes several Raft entries to store its message copies. While this many copies
/// wait in a namespace, further large fan-outs are refused.
pub const FAN_OUT_PENDING_MAX: u64 = 1_000_000;
/// Rows that routing the messages of one transaction may touch: enough for [`FAN_OUT_MAX`] queues.
pub const ROUTING_ROWS_MAX: u64 = 2 * COMMAND_ROWS_MAX;
/// The maximum message copies that exchanges may make from one batch.
pub const ROUTED_COPIES_MAX: u64 = 8 * COMMAND_ROWS_MAX;
/// The estimated cost, in rows, of storing a routed message in one queue. It decides how many
/// target queues get the message at once. The others get it in later Raft entries.
pub const ROWS_PER_COPY: u64 = 16;
/// A body of at least this size is stored only once if it reaches several queues.
pub const SHARED_BYTES_MIN: usize = 16 * 1024;

/// The shortest wait before retrying an outbox whose messages could not be stored in their target
/// queue.
pub const OUTBOX_RETRY_MS_MIN: u64 = 20;
/// The longest wait before retrying an outbox whose messages could not be stored in their target
/// queue.
pub const OUTBOX_RETRY_MS_MAX: u64 = 5000;
/// Blocked dead letters and other copies wait in outboxes. If a queue has more outboxes than this,
/// the retry interval of each grows in proportion to their number. That bounds the queue's total
/// retry rate.
pub const OUTBOXES_AT_FULL_RATE: u64 = 1024;
/// A queue's blocked dead letters are sorted into separate outboxes by the values of the headers
/// that route them. At most this many header names are used for the sorting.
pub const CLASS_HEADERS_MAX: usize = 64;
/// How long the automatic deletion of a queue is postponed while its dead letters or other copies
/// wait for their targets.
pub const DELETION_RETRY_MS: u64 = 1000;

/// The overhead charged to the byte quota for an exchange or binding: its keys, index row and
/// owners.
pub const TOPOLOGY_OVERHEAD_BYTES: u64 = 128;

/// Maximum number of users recorded as owners of one binding or dead-letter exchange.
pub const OWNERS_MAX: usize = 8;

/// Rows that a Raft entry may touch to lease messages to consumers, even if its work budget is
/// spent.
pub const ASSIGN_ROWS_MIN: u64 = 2048;

/// How many rows of acknowledged receipts a publish may delete even if the work budget is spent.
/// The next publish deletes the rest.
pub const RECEIPTS_DROPPED_MIN: u64 = 64;

/// Rows that a publish or a queue update may touch to enforce retention, even if the work budget is
/// spent.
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
/// Changes to a namespace's partitioned queues are relayed to the other partitions. At most this
/// many changes may wait for one partition.
pub const DEFINITIONS_IN_TRANSIT_MAX: u64 = 1024;
/// The maximum batches for other partitions that one Raft entry creates. Beyond it, commands that
/// would add more are postponed.
pub const ENTRY_PARCELS_MAX: u64 = 2048;
/// The maximum queues that a transaction reaches through exchanges, in a partition other than 0.
pub const PARTITION_FAN_OUT_MAX: u64 = 1000;
/// The maximum batches that one command relays to another partition, or deletes after they have
/// arrived.
pub const RELAY_PARCELS_MAX: usize = 256;
/// The maximum bytes that one command relays to another partition, unless its first batch alone is
/// larger.
pub const RELAY_BYTES: usize = 256 << 10;

/// The maximum messages in one `Append`. They need consecutive offsets, so the leader cannot split
/// them.
pub const APPEND_MESSAGES_MAX: usize = 65_536;
/// The maximum messages in one `Append` if the queue's settings cause work for each message. The
/// value is librdkafka's default batch size.
pub const APPEND_INDEXED_MESSAGES_MAX: usize = 10_000;
/// Bytes charged to the quota for a producer's state in a partition.
pub const APPENDER_BYTES: u64 = 256;
/// A namespace at its byte quota can still begin Kafka transactions, as long as the stored state of
/// its Kafka producers is smaller than this.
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
/// Log compaction leaves new Kafka records alone for a grace period. Near the namespace's byte
/// quota, that period is at most this long.
pub const SPARED_NEAR_QUOTA_MS: u64 = 10_000;
/// When a compacted log's messages are forwarded to another queue, the copies may exceed the byte
/// quota. The allowance is this many bytes, plus the bytes that compaction is about to free.
pub const COPIES_RESERVE_BYTES: u64 = 1 << 20;
/// By how much a batch of tombstones for a compacted log may exceed the byte quota.
pub const TOMBSTONES_RESERVE_BYTES: u64 = 1 << 20;
/// By how much one queue may exceed the byte quota to accept messages of fan-ins and events from
/// other partitions. Further such messages wait to be relayed.
pub const JOINS_RESERVE_BYTES: u64 = 1 << 20;
/// For this long after a data loss, a new log queue starts above all earlier offsets, and not at
/// offset 0. Clients may still remember offsets from before the loss.
pub const LOST_OFFSETS_MS: u64 = 24 * 3_600_000;
/// How often retention rechecks a log whose next batch has a timestamp in the future, or is too new
/// to be compacted.
pub const RETAIN_RECHECK_MS: u64 = 60_000;
/// How many of a producer's latest batches a partition remembers, to recognize retries.
pub const APPENDER_BATCHES: usize = 5;
/// A partition forgets a producer that has been idle for this long.
pub const APPENDER_TTL_MS: u64 = 24 * 60 * 60 * 1000;
/// The maximum size of a log queue's encoded settings.
pub const LOG_SETTINGS_BYTES_MAX: usize = 4096;

/// The round-robin placement of messages without a key skips a partition if relaying to that
/// partition has made no progress for this long.
pub const STALLED_OUTBOX_MS: u64 = 1000;
/// A source partition can query whether its relayed batches have reached their final partitions.
/// This is the maximum number of batches in one such query.
pub const ONWARD_QUESTION_MAX: usize = 4096;
/// A wait for an event uses a delayed copy of its message as a timer. If the message belongs to
/// another partition, the copy must not be delivered here, so it is delayed by this much beyond the
/// timeout. That leaves time to cancel the copy and relay the message instead.
pub const JOIN_TIMER_MARGIN_MS: u64 = 5000;
/// How long an event's timeout is postponed if its timer, a delayed message, cannot be cancelled
/// yet. That happens while some subscription has not scanned the message.
pub const JOIN_RETRY_MS: u64 = 20;
/// A queue may hold delayed messages that only serve as event timers for other partitions. These
/// timers are removed before a length or retention limit is set, because they would displace the
/// queue's own messages. One attempt removes at most this many, divided by the number of
/// subscriptions.
pub const TIMERS_WITHDRAWN_MAX: usize = 256;
/// A new subscription takes time to be relayed to a partition. If it starts at `latest`, it must
/// not miss the messages published in the meantime. So if the relay takes longer than this, the
/// partition starts the subscription at its creation time instead of at the end of the queue.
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
/// Rows that a Raft entry may touch to deliver the outcomes of workflow steps and to clean up
/// journals, even if its work budget is spent.
pub const WORKFLOW_ROWS_MIN: u64 = 1024;
/// The maximum parked workflow runs that a background job discards at a time. The limit is small
/// because ending a run may copy the run's input into its journal.
pub const RUNS_DISCARDED_MAX: u64 = 8;
/// The maximum rows in one `Import` command of a shard split.
pub const IMPORT_ROWS_MAX: usize = 1024;

/// How often partition 0 of a newly partitioned queue checks whether the messages from before the
/// partitioning are finished.
pub const CUT_CHECK_MS: u64 = 250;
/// The maximum parked messages that one check (see [`CUT_CHECK_MS`]) skips while it looks for an
/// unfinished message.
pub const CUT_PARKED_MAX: u64 = 512;
