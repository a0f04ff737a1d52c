//! State shared between the flush actor and its callers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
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
use crate::log::{LogId, ShardId, ShardLog};
use crate::map::Map;

/// See the module.
pub(crate) struct Core {
    pub shard: ShardId,
    pub dir: DataDir,
    pub log: ShardLog,
    pub runner: Arc<dyn DiskRunner>,
    pub options: StateOptions,
    pub levels: RwLock<Levels>,
    /// Of the committed rows. The writer has them while there is one.
    pub gaps: Mutex<Gaps>,
    pub stopped: OnceLock<Error>,
    pub bodies: Bodies,
    pub decompressed: super::decompressed::Decompressed,
    /// Records that snapshots need, and how many of them do.
    pub held: Mutex<BTreeMap<u64, usize>>,
    /// Bytes that the environment would take besides, if all was flushed and brought in.
    pub owed: AtomicU64,
    /// The same without what is only in the log: that has its place on the volume, and is brought in if there
    /// is room.
    pub unflushed: AtomicU64,
    /// Counts what may end a wait for room in the overlays.
    pub flushes: watch::Sender<u64>,
    /// How many snapshots began to arrive.
    pub arrivals: AtomicU64,
}

impl Core {
    /// The environment in use.
    pub fn map(&self) -> Arc<Map> {
        Arc::clone(&self.levels.read_recursive().map)
    }

    pub fn check(&self) -> Result<(), Error> {
        self.stopped
            .get()
            .map_or(Ok(()), |error| Err(error.clone()))
    }

    /// An error of a read. Damage ends the store for good, whoever met it: a leader that went on would refuse
    /// what only its own disk is to blame for, and a restart would lead again with the same bytes.
    pub fn met(&self, error: Error) -> Error {
        if matches!(error, Error::Corrupt { .. }) && self.stopped.get().is_none() {
            self.dir.mark_damaged(&error);
            self.stop(error.clone());
            (self.options.on_fatal)(&error);
        }
        error
    }

    /// Keeps what is owed in step with the levels.
    pub fn note_owed(&self, levels: &Levels) {
        let frozen = levels.frozen.as_ref().map(|(overlay, _)| overlay.as_ref());
        let unflushed: u64 = frozen
            .into_iter()
            .chain([&levels.active])
            .map(Overlay::cost)
            .sum();
        let in_log: u64 = frozen
            .into_iter()
            .chain([&levels.active])
            .map(|o| in_map(o.in_log()))
            .sum();
        let overlays = unflushed + in_log;
        self.unflushed.store(unflushed, Ordering::Relaxed);
        self.owed
            .store(overlays + in_map(levels.needed.bytes), Ordering::Relaxed);
    }

    /// A value that is in the log.
    pub fn body(&self, place: Place) -> Result<Bytes, Error> {
        self.bodies.get(place).map_err(|error| self.met(error))
    }

    pub fn stop(&self, error: Error) {
        if self.stopped.set(error).is_ok() {
            self.flushes.send_modify(|n| *n += 1);
        }
    }
}

/// The overlays, the environment below them, and what they stand for.
pub(crate) struct Levels {
    /// A snapshot that is installed brings another one. Whoever has a short read transaction in it holds the
    /// levels.
    pub map: Arc<Map>,
    pub active: Overlay,
    /// Being flushed, with what was applied when it was frozen.
    pub frozen: Option<(Arc<Overlay>, Applied)>,
    pub applied: Applied,
    pub flushed: Option<LogId>,
    /// What the rows on disk need of the log.
    pub needed: Needed,
    /// Rows on disk below both overlays.
    pub disk_rows: u64,
    /// Whether the actor was already told that the active overlay is over its bound.
    pub flush_asked: bool,
    /// Entries that were applied since the last flush began.
    pub active_entries: u64,
}

impl Levels {
    /// Of a state that is empty.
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

/// What bodies of so many bytes take when they are brought in: pages that are half full, at worst.
pub(crate) fn in_map(body_bytes: u64) -> u64 {
    2 * body_bytes
}
