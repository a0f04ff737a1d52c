//! State shared between the flush actor and its callers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, RecursiveRwLock};
use tokio::sync::watch;

use super::applied::Applied;
use super::bodies::Bodies;
use super::gaps::Gaps;
use super::in_log::{Needed, Place};
use super::options::StateOptions;
use super::overlay::Overlay;
use crate::data_dir::DataDir;
use crate::disk::DiskRunner;
use crate::error::Error;
use crate::log::{Log, LogId, ShardId};
use crate::map::Map;

/// The state that the flush actor and all handles share.
pub(crate) struct Core {
    pub shard: ShardId,
    pub dir: DataDir,
    pub log: Log,
    pub runner: Arc<dyn DiskRunner>,
    pub options: StateOptions,
    pub levels: RecursiveRwLock<Levels>,
    /// A cache of key ranges known to hold no rows. A `StateWriter` takes it, and puts it back when
    /// it commits.
    pub gaps: Mutex<Gaps>,
    /// The collector of changed keys, if [`State::collect_changes`](super::State::collect_changes)
    /// has started one. Each commit adds its keys.
    pub changes: Mutex<std::sync::Weak<super::changes::Collected>>,
    pub stopped: OnceLock<Error>,
    pub bodies: Bodies,
    pub decompressed: super::decompressed::Decompressed,
    /// Counts the outgoing snapshots by the first log index that each one needs.
    pub held: Mutex<BTreeMap<u64, usize>>,
    /// The extra bytes that LMDB would need if all rows were flushed and all message bodies were
    /// copied from the log.
    pub owed: AtomicU64,
    /// Like `owed`, but without the message bodies in the log. Those bodies already occupy the
    /// volume, and are copied into LMDB only if there is space.
    pub unflushed: AtomicU64,
    /// Incremented whenever a flush may have made room for more unflushed rows, to wake callers of
    /// `State::ready`.
    pub flushes: watch::Sender<u64>,
    /// The number of incoming snapshots started so far.
    pub arrivals: AtomicU64,
}

impl Core {
    /// The current LMDB environment.
    pub fn map(&self) -> Arc<Map> {
        Arc::clone(&self.levels.read().map)
    }

    pub fn check(&self) -> Result<(), Error> {
        self.stopped
            .get()
            .map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Handles a read error. Corruption stops the store permanently, whichever caller finds it.
    /// Otherwise a leader with a corrupt disk would keep failing requests, and could be elected
    /// again after a restart.
    pub fn handle_read_error(&self, error: Error) -> Error {
        if matches!(error, Error::Corrupt { .. }) && self.stopped.get().is_none() {
            self.dir.mark_damaged(&error);
            self.stop(error.clone());
            (self.options.on_fatal)(&error);
        }
        error
    }

    /// Recomputes `owed` and `unflushed`, the bytes that are not yet written to LMDB.
    pub fn update_unflushed_bytes(&self, levels: &Levels) {
        let frozen = levels.frozen.as_ref().map(|(overlay, _)| overlay.as_ref());
        let unflushed: u64 = frozen
            .into_iter()
            .chain([&levels.active])
            .map(Overlay::memory_bytes)
            .sum();
        let in_log: u64 = frozen
            .into_iter()
            .chain([&levels.active])
            .map(|o| map_bytes_for_bodies(o.in_log()))
            .sum();
        let overlays = unflushed + in_log;
        self.unflushed.store(unflushed, Ordering::Relaxed);
        self.owed.store(
            overlays + map_bytes_for_bodies(levels.needed.bytes),
            Ordering::Relaxed,
        );
    }

    /// Reads a body from the log.
    pub fn body(&self, place: Place) -> Result<Bytes, Error> {
        self.bodies
            .get(place)
            .map_err(|error| self.handle_read_error(error))
    }

    pub fn stop(&self, error: Error) {
        if self.stopped.set(error).is_ok() {
            self.flushes.send_modify(|n| *n += 1);
        }
    }
}

/// The layers of the state: unflushed rows in two overlays, and flushed rows in LMDB.
pub(crate) struct Levels {
    /// The LMDB environment. A snapshot or a compaction replaces it. Hold the lock around `Levels`
    /// for the duration of any short read transaction.
    pub map: Arc<Map>,
    pub active: Overlay,
    /// The overlay being flushed, with the last applied entry and membership at the time it was
    /// frozen.
    pub frozen: Option<(Arc<Overlay>, Applied)>,
    pub applied: Applied,
    pub flushed: Option<LogId>,
    /// The part of the log that holds message bodies for the rows on disk.
    pub needed: Needed,
    /// The number of rows on disk, ignoring both overlays.
    pub disk_rows: u64,
    /// Whether a flush of the active overlay was already requested.
    pub flush_asked: bool,
    /// Entries that were applied since the last flush began.
    pub active_entries: u64,
}

impl Levels {
    /// The levels of an empty state.
    pub fn new(map: Arc<Map>) -> Levels {
        let (active, frozen, applied, flushed) = Default::default();
        Levels {
            map,
            active,
            frozen,
            applied,
            flushed,
            needed: Needed::default(),
            disk_rows: 0,
            flush_asked: false,
            active_entries: 0,
        }
    }
}

/// The space that message bodies need once copied into LMDB, assuming the worst case of half-full
/// pages.
pub(crate) fn map_bytes_for_bodies(body_bytes: u64) -> u64 {
    2 * body_bytes
}
