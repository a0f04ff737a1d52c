//! What Kafka consumer groups have committed.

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
    /// How many offsets the group is behind; `None` likewise.
    pub lag: Option<u64>,
}

impl KafkaOffset {
    pub(crate) fn from_wire(wire: v1::KafkaOffset) -> Self {
        let v1::KafkaOffset { group, topic, partition, offset, end, lag } = wire;
        Self { group, topic, partition, offset, end, lag }
    }
}
