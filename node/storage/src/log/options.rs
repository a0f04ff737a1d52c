//! Log configuration.

use super::SegmentSize;
use crate::OnFatal;

/// The log's settings. The defaults suit a production node.
#[derive(Clone)]
pub struct LogOptions {
    /// The size limit of all segments together. At the limit, writes wait for space.
    pub max_bytes: u64,
    /// The size range of the segment files.
    pub segment: SegmentSize,
    /// The total size to preallocate for the segment files, to within one segment. Preallocation
    /// starts at the first purge, if the volume has ample space. A backlog can grow the files
    /// further. With 0, they grow only when a segment is needed.
    pub steady_bytes: u64,
    /// The number of records between interim segment summaries; at least 1. Startup scans the
    /// records after the last summary.
    pub summary_records: u64,
    /// The payload bytes of recent records to cache. Records that are not yet durable are always
    /// kept.
    pub tail_bytes: u64,
    /// The size limit of one batch, in encoded bytes. The last append in a batch may exceed the
    /// limit.
    pub batch_bytes: u64,
    /// The maximum number of queued requests, such as appends, that are combined into one write.
    pub batch_jobs: usize,
    /// The write buffer's size in encoded bytes, beyond which
    /// [`Log::ready`](super::Log::ready) blocks. It bounds memory use while the disk is
    /// stalled.
    pub queue_bytes: u64,
    /// The bytes of the volume that [`Log::room`](super::Log::room) reserves for
    /// operations that free space.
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
