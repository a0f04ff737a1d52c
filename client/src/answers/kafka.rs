//! Response types for Kafka consumer group offsets and transactions.

use std::time::Duration;

use quorate_proto::v1;

/// The offset of a Kafka consumer group in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KafkaOffset {
    /// The group.
    pub group: String,
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The next offset that the group reads.
    pub offset: i64,
    /// The offset of the partition's next record; `None` while its shard is unavailable.
    pub end: Option<u64>,
    /// Consumer lag, in offsets; `None` while the shard is unavailable.
    pub lag: Option<u64>,
}

impl KafkaOffset {
    pub(crate) fn from_wire(wire: v1::KafkaOffset) -> Self {
        let v1::KafkaOffset {
            group,
            topic,
            partition,
            offset,
            end,
            lag,
        } = wire;
        Self {
            group,
            topic,
            partition,
            offset,
            end,
            lag,
        }
    }
}

/// A Kafka transaction that is not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KafkaTransaction {
    /// The producer's transactional id.
    pub id: String,
    /// `Ongoing`, or `PrepareCommit` or `PrepareAbort` once it is decided.
    pub state: String,
    /// How long it has been open.
    pub age: Duration,
    /// The age at which it is aborted.
    pub timeout: Duration,
    /// The first 10 topics that it writes to.
    pub topics: Vec<String>,
}

impl KafkaTransaction {
    pub(crate) fn from_wire(wire: v1::KafkaTransaction) -> Self {
        let v1::KafkaTransaction {
            id,
            state,
            age_ms,
            timeout_ms,
            topics,
        } = wire;
        Self {
            id,
            state,
            age: Duration::from_millis(age_ms),
            timeout: Duration::from_millis(timeout_ms),
            topics,
        }
    }
}
