//! Row types for log queues and their producers. See [`super::Table::Log`].

use super::row::Queue;
use crate::command::Compaction;

/// The range of Kafka-style offsets of a queue that is read as a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogBounds {
    /// The queue position that corresponds to log offset 0.
    pub base: u64,
    /// The first readable offset.
    pub start: u64,
    /// The last stable offset, as in Kafka: the first offset in an open transaction, or else `end`.
    pub stable: u64,
    /// The offset of the next message.
    pub end: u64,
}

impl Queue {
    /// The queue position that corresponds to log offset 0. See [`LogBounds::base`].
    pub(crate) fn base(&self) -> u64 {
        if self.may_replace_lost {
            1
        } else {
            self.log.map_or(self.former_last + 1, |log| log.base)
        }
    }

    /// The positions whose offsets were skipped after a data loss.
    pub(crate) fn gaps(&self) -> impl DoubleEndedIterator<Item = std::ops::Range<u64>> {
        let before_creation = self.may_replace_lost.then_some(1..self.former_last + 1);
        before_creation
            .into_iter()
            .chain(self.skipped.iter().map(|it| it.from..it.to))
    }

    /// The queue's offset bounds, given that `first` is its lowest readable position.
    pub(crate) fn log_bounds(&self, first: u64) -> LogBounds {
        let base = self.base();
        // Report all offsets as 0 until the first record is appended. Otherwise Kafka Streams would
        // mistake a jump in an empty log's offsets for a backlog.
        if self.published_count_from(self.former_last + 1) == 0 {
            return LogBounds {
                base,
                start: 0,
                stable: 0,
                end: 0,
            };
        }
        let mut first = first.max(self.log.map_or(0, |log| log.start.max(self.passed_to)));
        // If the log starts right after offsets that were skipped in a data loss, extend its start
        // back over that gap. A consumer that waits before the gap has missed nothing, so its
        // offset must stay in range.
        for gap in self.gaps().rev() {
            if (gap.start..=gap.end).contains(&first) {
                first = gap.start;
            }
        }
        let start = first.saturating_sub(base);
        let [stable, end] =
            [self.stable_end(), self.next_position].map(|it| it.saturating_sub(base).max(start));
        LogBounds {
            base,
            start,
            stable,
            end,
        }
    }

    /// The position at which readers and subscriptions stop: the start of the oldest open Kafka
    /// transaction, or else the end of the queue.
    pub(crate) fn stable_end(&self) -> u64 {
        self.log
            .map(|log| log.undecided)
            .filter(|first| *first != 0)
            .unwrap_or(self.next_position)
    }
}

/// The part of a log queue's state that is in its queue row. All numbers are positions.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Log {
    /// The queue position that corresponds to log offset 0.
    #[prost(uint64, tag = "1")]
    pub base: u64,
    /// All messages below this position were trimmed.
    #[prost(uint64, tag = "2")]
    pub start: u64,
    /// The position of the first message of the oldest open transaction, or 0 if none is open.
    #[prost(uint64, tag = "3")]
    pub undecided: u64,
    /// The highest event time of any message appended so far.
    #[prost(uint64, tag = "4")]
    pub latest_ms: u64,
    #[prost(message, optional, tag = "5")]
    pub compaction: Option<Compaction>,
    /// The keys of all messages below this position are in the compaction index.
    #[prost(uint64, tag = "6")]
    pub indexed_to: u64,
    /// Compaction has deleted the tombstones below this position, except in chunks that a
    /// subscription still needs.
    #[prost(uint64, tag = "7")]
    pub purged_to: u64,
    /// When the log's compaction timer fires; 0 if no timer is set.
    #[prost(uint64, tag = "8")]
    pub due_ms: u64,
    /// The log's size counters. Absent until the log is appended to or configured in version 7.
    #[prost(message, optional, tag = "9")]
    pub size: Option<LogSize>,
}

impl Log {
    /// Whether the log is compacted and has keys below `end` that are not indexed yet.
    pub(crate) fn has_unindexed_below(&self, end: u64) -> bool {
        self.compaction.is_some() && self.indexed_to < end
    }
}

/// The byte counters to which a log queue's size limits apply. See [`crate::log::size`].
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct LogSize {
    /// The queue's `bytes_published` when this log's size was first measured.
    #[prost(uint64, tag = "1")]
    pub uncounted_to: u64,
    /// The size of the chunks that are still within the retention limits. It is a fixed-point
    /// number, because each byte is weighted by its chunk's compression ratio.
    #[prost(uint64, tag = "2")]
    pub kept: u64,
    /// The size of the retained chunks that compaction has not indexed yet. Included in `kept`.
    #[prost(uint64, tag = "3")]
    pub dirty: u64,
    /// Compaction skips a chunk until it is this old or `segment_bytes` bytes follow it.
    #[prost(uint64, tag = "4")]
    pub segment_ms: u64,
    #[prost(uint64, tag = "5")]
    pub segment_bytes: u64,
    /// The size of the messages that compaction has marked as deleted but not yet freed. Only
    /// chunks that `LogSize` measures are counted. The bytes are freed when those chunks are
    /// rewritten.
    #[prost(uint64, tag = "6")]
    pub replaced_bytes: u64,
}

/// A log queue's metadata for one chunk.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct LogChunk {
    /// An upper bound on the event times of the chunk's messages.
    #[prost(uint64, tag = "1")]
    pub time_ms: u64,
    /// The highest event time (`time_ms`) of this and all earlier chunks. It never decreases from
    /// one chunk to the next.
    #[prost(uint64, tag = "2")]
    pub latest_ms: u64,
    /// The first position of the transaction that the chunk belongs to; 0 if it belongs to none.
    #[prost(uint64, tag = "3")]
    pub transaction: u64,
    /// A bit for each message that compaction has deleted.
    #[prost(bytes = "vec", tag = "4")]
    pub removed: Vec<u8>,
    /// When compaction last indexed part of the chunk. 0 means never.
    #[prost(uint64, tag = "5")]
    pub indexed_at_ms: u64,
    #[prost(bool, tag = "6")]
    pub has_tombstones: bool,
    /// The chunk's compression ratio in fixed point: how much each of its bytes counts towards the
    /// log's size. 0 if it was written before version 7.
    #[prost(uint64, tag = "7")]
    pub byte_weight: u64,
    /// For a chunk from before version 7, whose `byte_weight` is 0: whether its compacted messages
    /// have been added to [`LogSize::replaced_bytes`].
    #[prost(bool, tag = "8")]
    pub counts_replaced: bool,
}

impl LogChunk {
    pub(crate) fn is_removed(&self, nth: u64) -> bool {
        self.removed
            .get(nth as usize / 8)
            .is_some_and(|bits| bits >> (nth % 8) & 1 == 1)
    }

    pub(crate) fn mark_removed(&mut self, nth: u64) {
        let at = nth as usize / 8;
        self.removed.resize(self.removed.len().max(at + 1), 0);
        self.removed[at] |= 1 << (nth % 8);
    }

    pub(crate) fn removed_count(&self) -> u64 {
        self.removed
            .iter()
            .map(|bits| u64::from(bits.count_ones()))
            .sum()
    }
}

/// The state that one partition keeps for a Kafka-style producer, which uses
/// [`crate::command::Append`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Appender {
    #[prost(uint32, tag = "1")]
    pub epoch: u32,
    /// The producer's most recent batches in this epoch, oldest first, kept to recognize retries.
    #[prost(message, repeated, tag = "2")]
    pub batches: Vec<AppendedBatch>,
    /// Whether the producer's epoch was raised, so that its sequence must start at 0.
    #[prost(bool, tag = "3")]
    pub restarts: bool,
    /// The serial number of the producer's last transaction.
    #[prost(uint64, tag = "4")]
    pub serial: u64,
    #[prost(bool, tag = "5")]
    pub is_open: bool,
    /// The first position of the producer's open transaction; 0 if the transaction has no message
    /// yet.
    #[prost(uint64, tag = "6")]
    pub transaction: u64,
    #[prost(uint64, tag = "7")]
    pub used_at_ms: u64,
    /// When the producer's expiry timer fires.
    #[prost(uint64, tag = "8")]
    pub due_ms: u64,
    /// The bytes that this row adds to its namespace's `appender_bytes`, which count against the
    /// byte quota. 0 if the row was written before version 7.
    #[prost(uint64, tag = "9")]
    pub counted_bytes: u64,
}

/// A recently appended batch, remembered because its producer may send it again.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct AppendedBatch {
    #[prost(uint32, tag = "1")]
    pub sequence: u32,
    #[prost(uint32, tag = "2")]
    pub count: u32,
    #[prost(uint64, tag = "3")]
    pub offset: u64,
    #[prost(uint64, tag = "4")]
    pub time_ms: u64,
}
