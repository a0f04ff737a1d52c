//! Commands for log queues, which Kafka clients see as topics. Since version 6.
//!
//! These commands number messages by *offset*, which starts at 0 in each queue, even if an earlier
//! queue had the same name.

use bytes::Bytes;

use super::Retain;
use crate::limits::TTL_MS_MAX;

/// The message count limit that stands for unlimited retention in a log queue. It is the largest
/// integer that JSON clients can represent safely.
pub const UNLIMITED_COUNT: u64 = (1 << 53) - 1;

/// Kafka's default limits on the age and size of a log segment.
const SEGMENT_MS: u64 = 7 * 24 * 60 * 60 * 1000;
const SEGMENT_BYTES: u64 = 1 << 30;

/// The settings of a log queue.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LogSettings {
    /// Batches older than this are deleted. 0 means no limit.
    #[prost(uint64, tag = "1")]
    pub retention_ms: u64,
    /// A batch is deleted once this many bytes of newer batches follow it. 0 means no limit.
    #[prost(uint64, tag = "2")]
    pub retention_bytes: u64,
    /// If set, only the latest message of each key is kept.
    #[prost(message, optional, tag = "3")]
    pub compaction: Option<Compaction>,
    /// The topic configuration under its Kafka names. The state machine reads only the segment
    /// limits.
    #[prost(message, repeated, tag = "4")]
    pub configs: Vec<LogConfig>,
}

/// When compaction deletes messages.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Compaction {
    /// Compaction deletes the earlier messages of a key once a newer one is this old.
    #[prost(uint64, tag = "1")]
    pub lag_ms: u64,
    /// How long a tombstone (a message with a null value) is kept after compaction has removed the
    /// earlier messages of its key.
    #[prost(uint64, tag = "2")]
    pub tombstone_ms: u64,
}

/// One Kafka topic setting in [`LogSettings::configs`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LogConfig {
    /// The setting's Kafka name, such as `cleanup.policy`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The setting's value.
    #[prost(string, tag = "2")]
    pub value: String,
}

impl LogSettings {
    /// The maximum age and size of Kafka's active segment, the newest part of a log, which
    /// compaction skips. Both limits are read from `configs`, because topics from before version 7
    /// store them only there.
    pub(crate) fn segment_limits(&self) -> (u64, u64) {
        if self.configs.is_empty() {
            return (0, 0);
        }
        let number = |name: &str, default: u64| {
            let given = self.configs.iter().find(|it| it.name == name);
            given
                .and_then(|it| it.value.trim().parse().ok())
                .unwrap_or(default)
        };
        let age_ms =
            number("segment.ms", SEGMENT_MS).min(number("max.compaction.lag.ms", u64::MAX));
        (age_ms, number("segment.bytes", SEGMENT_BYTES))
    }

    /// Converts a log's settings to a queue's retention policy. The result always sets a limit,
    /// because a queue without a limit deletes messages as soon as no subscription needs them.
    /// Subscriptions of the log still get every message.
    pub(crate) fn retention_policy(&self) -> Retain {
        let for_ms = if self.retention_ms > TTL_MS_MAX {
            0
        } else {
            self.retention_ms
        };
        let count = if for_ms == 0 && self.retention_bytes == 0 {
            UNLIMITED_COUNT
        } else {
            0
        };
        Retain {
            until_done: true,
            for_ms,
            bytes: self.retention_bytes,
            count,
            latest_per_key: false,
        }
    }
}

/// Creates a log queue, without a subscription.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CreateLog {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The number of partitions: at least 1, and at most as many as the namespace has.
    #[prost(uint32, tag = "3")]
    pub partitions: u32,
    /// The log queue's settings.
    #[prost(message, required, tag = "4")]
    pub settings: LogSettings,
}

/// Replaces the settings of a log queue.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UpdateLog {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The complete new settings.
    #[prost(message, required, tag = "3")]
    pub settings: LogSettings,
    /// The queue's current revision. Any other value is refused, except 0, which skips the check.
    #[prost(uint64, tag = "4")]
    pub revision: u64,
}

/// Appends a batch at consecutive offsets of one partition, regardless of its keys. Works on any
/// queue.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Append {
    /// The partition, as `namespace@partition`.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// The encoded length of each message in `messages`, as in [`super::Publish`].
    #[prost(uint32, repeated, tag = "3")]
    pub lengths: Vec<u32>,
    /// The encoded messages, back to back as in [`super::Publish`]. Each also has the Kafka fields
    /// of [`crate::message::RecordFields`].
    #[prost(bytes = "bytes", tag = "4")]
    pub messages: Bytes,
    /// Whether any message has a non-empty key.
    #[prost(bool, tag = "5")]
    pub has_keys: bool,
    /// Whether any message has a null key.
    #[prost(bool, tag = "6")]
    pub lacks_keys: bool,
    /// The latest Kafka timestamp (event time) among the batch's messages. Absent if they have
    /// none.
    #[prost(uint64, optional, tag = "7")]
    pub time_ms: Option<u64>,
    /// The producer's sequence number. If set, a retried batch is stored only once.
    #[prost(message, optional, tag = "8")]
    pub sequence: Option<Sequence>,
    /// The batch's size as the producer sent it. Retention counts at most this many bytes for the
    /// batch. Since version 7.
    #[prost(uint32, optional, tag = "9")]
    pub sent_bytes: Option<u32>,
    /// Identifies the schema against which the leader validated the messages, as in
    /// [`super::Publish`].
    #[prost(uint32, tag = "10")]
    pub rule: u32,
}

/// Identifies a batch within the sequence that its producer sends to one partition.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Sequence {
    /// The producer id, chosen by the caller.
    #[prost(uint64, tag = "1")]
    pub producer: u64,
    /// The producer's epoch. A higher epoch fences the lower ones, and restarts the sequence
    /// numbers at 0.
    #[prost(uint32, tag = "2")]
    pub epoch: u32,
    /// The sequence number of the first message. It wraps at 2³¹.
    #[prost(uint32, tag = "3")]
    pub first: u32,
    /// Whether the batch belongs to the producer's open transaction.
    #[prost(bool, tag = "4")]
    pub is_transactional: bool,
    /// Set if an earlier batch of the producer may have failed. If the partition has no batch from
    /// this producer, it then accepts this batch only if `first` is 0.
    #[prost(bool, tag = "5")]
    pub follows: bool,
    /// Identifies the user who may use the producer id. The same id with another owner is a
    /// different producer, so no user can take over another's sequence numbers.
    #[prost(fixed64, tag = "6")]
    pub owner: u64,
}

/// Begins, commits or aborts a Kafka producer's transaction in one partition of a log queue. The
/// command is idempotent.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Mark {
    /// The partition, as `namespace@partition`.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// The Kafka producer id, as in [`Sequence::producer`].
    #[prost(uint64, tag = "3")]
    pub producer: u64,
    /// The producer's epoch. A higher epoch fences the lower ones, and restarts the sequence
    /// numbers at 0.
    #[prost(uint32, tag = "4")]
    pub epoch: u32,
    /// The transaction's serial number, which grows with each transaction of the producer. A
    /// delayed command for an earlier transaction therefore changes nothing. 0 means the open
    /// transaction.
    #[prost(uint64, tag = "5")]
    pub serial: u64,
    /// A [`Marker`]: begin, commit or abort.
    #[prost(enumeration = "Marker", tag = "6")]
    pub marker: i32,
    /// Identifies the user who may use the producer id, as in [`Sequence::owner`].
    #[prost(fixed64, tag = "7")]
    pub owner: u64,
}

/// What a [`Mark`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Marker {
    /// The partition starts accepting the transaction's batches.
    Begin = 0,
    /// Commits the transaction: its batches become visible.
    Commit = 1,
    /// Aborts the transaction: its batches never become visible.
    Abort = 2,
}

/// Deletes the messages below an offset of a log queue. A subscription still gets the deleted
/// messages that are in its backlog.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TrimLog {
    /// The partition, as `namespace@partition`.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// The first offset to keep; absent for the end of the log.
    #[prost(uint64, optional, tag = "3")]
    pub offset: Option<u64>,
}
