//! Settings that make a simulated disk misbehave, such as when it loses power, fails a sync or drops writes.

use super::Loss;

/// When the power fails, or the process dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The operation it happens at, counted from the mount, from 0.
    pub(crate) op: u64,
    /// Whether that operation is done before: only then does a commit stand whose callbacks never leave the
    /// process.
    pub(crate) after: bool,
    /// What becomes of what no sync covered.
    pub(crate) loss: Loss,
}

impl Failure {
    /// Whether the power fails at the next operation, which follows `ops` others. Every second one that tears
    /// waits for a batch of the log: a node does little else that is to be on the medium at once, and among
    /// all operations such a write would rarely be met.
    pub(super) fn is_at(self, ops: u64, is_batch: bool) -> bool {
        let waits = self.loss == Loss::Torn && self.op.is_multiple_of(2) && !is_batch;
        !self.after && ops >= self.op && !waits
    }
}

/// How a batch of the log begins, and at a multiple of how many bytes.
pub(super) const BATCH: &[u8] = b"QBAT";
pub(super) const BLOCK: u64 = 4096;
/// How the footer of a segment's summary begins, and its length.
const SUMMARY: &[u8] = b"QSUM";
const FOOTER_BYTES: usize = 56;

/// The three writes with which the log goes on in a segment that it has used before, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// Zeros over the first batch of the former use.
    Erase,
    FirstBatch,
    /// At the end of the segment before.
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

/// What goes wrong with a disk from now on.
#[derive(Debug, Clone, Default)]
pub(crate) struct Trouble {
    /// The end of everything.
    pub(crate) failure: Option<Failure>,
    /// The next sync fails, and what it was to cover never reaches the medium, though it can still be read.
    pub(crate) fail_sync: bool,
    /// So many of the coming writes are acknowledged by the medium and never get there. Of LMDB's pages only
    /// the values do not get there: see [`super::pages`].
    pub(crate) lose_writes: u32,
    /// So many of the coming writes go to another place of the same file. Of LMDB's pages only the values do.
    pub(crate) misdirect_writes: u32,
    /// The next write of each of these kinds is acknowledged by the medium and never gets there.
    pub(crate) lose_at_turn: Vec<Turn>,
}

impl Trouble {
    /// Whether this write is one of `lose_at_turn`, which it then leaves.
    pub(super) fn loses(&mut self, bytes: &[u8], offset: u64) -> bool {
        let at = self
            .lose_at_turn
            .iter()
            .position(|turn| Some(*turn) == Turn::of(bytes, offset));
        at.map(|at| self.lose_at_turn.remove(at)).is_some()
    }

    /// Whether the medium does not hold what it was told to.
    pub(super) fn lies(&self) -> bool {
        self.lose_writes > 0 || self.misdirect_writes > 0
    }
}
