//! A consistent view of the committed state.

use bytes::Bytes;
use parking_lot::RecursiveRwLockReadGuard;
use quorate_chain::{Blocking, blocking};
use quorate_machine::store::{Read, StoreError};

use super::State;
use super::applied::Applied;
use super::merge::{self, Disk};
use super::overlay::Overlay;
use super::shared::{Core, Levels};

impl State {
    /// A consistent view of the committed state. It blocks flushes, so hold it briefly and never
    /// across an await.
    pub fn read(&self) -> StateReader<'_> {
        StateReader::new(&self.core)
    }
}

/// The rows as of one entry. Blocks flushes and commits while it exists.
pub struct StateReader<'a> {
    // Drop order matters: the read transaction in `disk` must end before `levels` is unlocked.
    disk: Disk<'a>,
    levels: RecursiveRwLockReadGuard<'a, Levels>,
    core: &'a Core,
    _blocking: Blocking,
}

impl<'a> StateReader<'a> {
    pub(crate) fn new(core: &'a Core) -> StateReader<'a> {
        let _blocking = blocking();
        // The lock is recursive, so that a thread that also holds a `StateWriter` does not deadlock
        // behind a waiting flush.
        let levels = core.levels.read();
        StateReader {
            disk: Disk::new(core, &levels),
            levels,
            core,
            _blocking,
        }
    }

    /// The last applied entry and membership in this view.
    pub fn applied(&self) -> &Applied {
        &self.levels.applied
    }

    fn with_overlays<T>(&self, read: impl FnOnce(&[&Overlay]) -> T) -> T {
        match &self.levels.frozen {
            Some((frozen, _)) => read(&[&self.levels.active, frozen]),
            None => read(&[&self.levels.active]),
        }
    }
}

impl Read for StateReader<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.with_overlays(|overlays| merge::get(overlays, &self.disk, key))?)
    }

    fn first(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        Ok(self
            .with_overlays(|overlays| merge::first(overlays, &self.disk, from, to))?
            .found)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        Ok(self
            .with_overlays(|overlays| merge::last(overlays, &self.disk, from, to))?
            .found)
    }

    fn decompressed(
        &self,
        block: &[u8],
        decompress: &dyn Fn() -> Result<Bytes, StoreError>,
    ) -> Result<Bytes, StoreError> {
        self.core.decompressed.get(block, decompress)
    }
}
