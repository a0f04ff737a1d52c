//! Settings that make a simulated disk misbehave, such as when it loses power, fails a sync or
//! drops writes.

use super::Loss;

/// A scheduled power failure or process crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The disk operation at which it happens, counted from 0 since the mount.
    pub(crate) op: u64,
    /// Whether the disk operation completes before the failure. This tests writes that become
    /// durable although the node never acknowledges them.
    pub(crate) after: bool,
    /// What happens to unsynced writes.
    pub(crate) loss: Loss,
}

impl Failure {
    /// Whether the failure is due just before the next disk operation. `ops` operations have
    /// completed, and `is_batch` says whether the next one writes a log batch.
    ///
    /// Half of the failures that tear a write are postponed until the next log batch. Batches are
    /// almost the only synchronous writes, so a failure at a random operation would rarely tear a
    /// synchronous write.
    pub(super) fn is_due_at(self, ops: u64, is_batch: bool) -> bool {
        let waits = self.loss == Loss::Torn && self.op.is_multiple_of(2) && !is_batch;
        !self.after && ops >= self.op && !waits
    }
}

/// The magic bytes of a log batch. Batches are aligned to `BLOCK`.
pub(super) const BATCH: &[u8] = b"QBAT";
pub(super) const BLOCK: u64 = 4096;
/// The magic bytes of a segment summary's footer, which is `FOOTER_BYTES` long.
const SUMMARY: &[u8] = b"QSUM";
const FOOTER_BYTES: usize = 56;

/// The three writes, in order, with which the log switches to a recycled segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// Zeroes the first batch left from the segment's previous use.
    Erase,
    FirstBatch,
    /// Writes the summary that closes the previous log segment.
    Summary,
}

impl Turn {
    fn of(bytes: &[u8], offset: u64) -> Option<Turn> {
        match offset {
            0 if bytes.starts_with(BATCH) => Some(Turn::FirstBatch),
            0 => (*bytes == [0; BLOCK as usize]).then_some(Turn::Erase),
            _ => bytes
                .last_chunk::<FOOTER_BYTES>()?
                .starts_with(SUMMARY)
                .then_some(Turn::Summary),
        }
    }
}

/// The faults that are armed on a disk.
#[derive(Debug, Clone, Default)]
pub(crate) struct DiskFaults {
    /// A scheduled power failure or crash.
    pub(crate) failure: Option<Failure>,
    /// The next sync fails. Its data stays readable but never becomes durable.
    pub(crate) fail_sync: bool,
    /// How many of the next writes are acknowledged but never stored. In LMDB pages, only the
    /// values are lost: see [`super::pages`].
    pub(crate) lose_writes: u32,
    /// How many of the next writes land at the wrong offset in their file. In LMDB pages, only the
    /// stored values are misplaced.
    pub(crate) misdirect_writes: u32,
    /// The kinds of write to lose when the log next switches to a recycled segment. Each is
    /// acknowledged but never stored.
    pub(crate) lose_at_turn: Vec<Turn>,
}

impl DiskFaults {
    /// Whether to lose this write. If so, removes its kind from `lose_at_turn`.
    pub(super) fn take_lost_write(&mut self, bytes: &[u8], offset: u64) -> bool {
        let at = self
            .lose_at_turn
            .iter()
            .position(|turn| Some(*turn) == Turn::of(bytes, offset));
        at.map(|at| self.lose_at_turn.remove(at)).is_some()
    }

    /// Whether any writes are due to be lost or misdirected.
    pub(super) fn has_write_faults(&self) -> bool {
        self.lose_writes > 0 || self.misdirect_writes > 0
    }
}
