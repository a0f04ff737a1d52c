//! Log configuration.

use super::SegmentSize;
use crate::OnFatal;

/// How the log behaves. The defaults are for a real node.
#[derive(Clone)]
pub struct LogOptions {
    /// Bytes of all segments together; a log that reaches it waits for room.
    pub max_bytes: u64,
    /// How long its files are.
    pub segment: SegmentSize,
    /// Bytes that the files take from the first purge on, less than one segment short of it, if the volume
    /// has ample room. A backlog makes them longer. 0: they grow only when a segment is needed.
    pub steady_bytes: u64,
    /// A segment gets an interim summary after so many records, at least 1. A start reads the later ones.
    pub summary_records: u64,
    /// Payload bytes of recent records kept in memory, per shard. Records that are not flushed stay in any
    /// case.
    pub tail_bytes: u64,
    /// Encoded bytes that are written at once, at most one record more.
    pub batch_bytes: u64,
    /// Calls that are served by one write.
    pub batch_jobs: usize,
    /// Encoded bytes that may be on their way to the disk before [`ShardLog::ready`](super::ShardLog::ready)
    /// holds callers back: what a disk that hangs costs in memory.
    pub queue_bytes: u64,
    /// Bytes of the volume that [`ShardLog::free_space`](super::ShardLog::room) keeps for what makes room.
    pub reserve_bytes: u64,
    /// Called once when the log must stop.
    pub on_fatal: OnFatal,
}

impl Default for LogOptions {
    fn default() -> Self {
        LogOptions {
            max_bytes: 1 << 40,
            segment: SegmentSize::of(512 << 20),
            steady_bytes: 0,
            summary_records: 1024,
            tail_bytes: 16 << 20,
            batch_bytes: 16 << 20,
            batch_jobs: 1024,
            queue_bytes: 32 << 20,
            reserve_bytes: 256 << 20,
            on_fatal: crate::abort_process(),
        }
    }
}
