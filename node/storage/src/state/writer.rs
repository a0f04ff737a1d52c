//! The write set of one entry. It is visible to the entry's own reads and is committed atomically.

use std::cell::RefCell;

use bytes::Bytes;
use parking_lot::{RecursiveRwLockUpgradableReadGuard, RecursiveRwLockWriteGuard};
use quorate_chain::{Blocking, blocking};
use quorate_machine::limits::KEY_BYTES_MAX;
use quorate_machine::store::{Read, Store, StoreError};
use quorate_machine::{Applied, ApplyError, Versions};
use quorate_simpoint::{buggify, touched};

use super::State;
use super::gaps::{Gaps, successor_key};
use super::in_log::Entry;
use super::job::Job;
use super::key::Key;
use super::merge::{self, Disk};
use super::overlay::Overlay;
use super::row::Value;
use super::shared::Levels;
use crate::error::Error;
use crate::log::LogId;

impl State {
    /// Starts applying an entry. A second writer waits until the first is committed or dropped.
    /// Readers on the same thread must be dropped before the commit.
    pub fn write(&self) -> StateWriter<'_> {
        StateWriter::new(self, None)
    }

    /// Starts applying the log entry at `index`. A message body that is a slice of `payload` stays
    /// in the log, and its row only points to it.
    pub fn write_entry(&self, index: u64, payload: &Bytes) -> StateWriter<'_> {
        StateWriter::new(
            self,
            Some(Entry {
                index,
                payload: payload.clone(),
            }),
        )
    }
}

/// The changes of the entry being applied. Dropping it without [`commit`](StateWriter::commit)
/// discards them.
pub struct StateWriter<'a> {
    state: &'a State,
    entry: Option<Entry>,
    mine: Overlay,
    /// A cache of key ranges known to hold no rows, updated with this entry's changes. Discarded if
    /// the entry is not committed.
    gaps: RefCell<Gaps>,
    /// The last row that was read, cached until the next write. This helps Quorate's transactions,
    /// which read a key to check it and then read it again.
    last_read: RefCell<Option<(Key, Option<Bytes>)>>,
    // Drop order matters: the read transaction in `disk` must end before `levels` is unlocked.
    disk: Disk<'a>,
    levels: RecursiveRwLockUpgradableReadGuard<'a, Levels>,
    _blocking: Blocking,
}

impl<'a> StateWriter<'a> {
    pub(crate) fn new(state: &'a State, entry: Option<Entry>) -> StateWriter<'a> {
        let _blocking = blocking();
        let levels = state.core.levels.upgradable_read();
        let disk = Disk::new(&state.core, &levels);
        let gaps = RefCell::new(std::mem::take(&mut *state.core.gaps.lock()));
        StateWriter {
            state,
            entry,
            mine: Overlay::default(),
            gaps,
            last_read: RefCell::default(),
            disk,
            levels,
            _blocking,
        }
    }

    /// Applies the commands of an entry. The state machine is generic over its store, and this is
    /// the only place where it is instantiated for a node's state.
    ///
    /// # Errors
    /// As [`quorate_machine::apply_as`].
    #[inline(never)]
    pub fn apply(&mut self, versions: Versions, entry: &Bytes) -> Result<Applied, ApplyError> {
        quorate_machine::apply_as(versions, self, entry)
    }

    /// Makes the changes visible to readers, and records `applied` as the last applied entry.
    /// `membership` is the new membership, if the entry set one.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the entry is not newer than the last applied one, or the error that
    /// stopped the state. The changes are then discarded.
    pub fn commit(self, applied: LogId, membership: Option<Bytes>) -> Result<(), Error> {
        let StateWriter {
            state,
            mine,
            gaps,
            disk,
            levels,
            ..
        } = self;
        state.core.check()?;
        if levels
            .applied
            .last
            .is_some_and(|last| applied.index <= last.index)
        {
            let what = format!(
                "entry {applied:?} was applied out of order, after {:?}",
                levels.applied.last
            );
            return Err(Error::misuse(state.core.shard, what));
        }
        let hides_nothing = needless_tombstones(
            &mine,
            levels.frozen.as_ref().map(|(frozen, _)| frozen.as_ref()),
            &disk,
        )?;
        // End the read transaction before upgrading the lock. A thread that waits for the
        // transaction to end may hold a lock that the upgrade needs.
        drop(disk);
        let mut levels = RecursiveRwLockUpgradableReadGuard::upgrade(levels);
        let now: &mut Levels = &mut levels;
        if let Some(collected) = state.core.changes.lock().upgrade() {
            collected.add(&mine);
        }
        now.active.merge_newer(mine, &hides_nothing);
        *state.core.gaps.lock() = gaps.into_inner();
        now.applied.last = Some(applied);
        if let Some(membership) = membership {
            now.applied.membership = Bytes::copy_from_slice(&membership);
        }
        state.core.update_unflushed_bytes(now);
        now.active_entries += 1;
        let options = &state.core.options;
        let over = now.active.memory_bytes() > options.flush_bytes
            || now.active_entries >= options.flush_entries
            || buggify("storage/writer/flush_now");
        let full = over && !now.flush_asked;
        now.flush_asked |= full;
        RecursiveRwLockWriteGuard::unlock_fair(levels);
        if full {
            state.send(Job::Flush(None))
        } else {
            Ok(())
        }
    }

    fn with_overlays<T>(&self, read: impl FnOnce(&[&Overlay]) -> T) -> T {
        match &self.levels.frozen {
            Some((frozen, _)) => read(&[&self.mine, &self.levels.active, frozen]),
            None => read(&[&self.mine, &self.levels.active]),
        }
    }
}

/// Returns a flag for each change: whether it deletes a key that is neither on disk nor being
/// flushed. Such a delete needs no tombstone. Queue rows are added and deleted so fast that
/// needless tombstones would slow down scans.
fn needless_tombstones(
    mine: &Overlay,
    frozen: Option<&Overlay>,
    disk: &Disk,
) -> Result<Vec<bool>, Error> {
    // Most deleted rows never reached the disk. To save lookups, remember the next key that is on
    // disk: deleted keys before that one cannot be on disk.
    let mut stored = Some(&[][..]);
    let mut is_below = |key: &Key| {
        if let Some(value) = frozen.and_then(|frozen| frozen.get(key)) {
            return Ok(value.is_some());
        }
        if stored.is_some_and(|stored| *stored < **key) {
            stored = merge::next_on_disk(disk, key)?;
        }
        Ok::<_, Error>(stored == Some(&key[..]))
    };
    mine.iter()
        .map(|(key, value)| Ok(value.is_none() && !is_below(key)?))
        .collect()
}

impl Read for StateWriter<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        touched(1, key.len());
        let mut last = self.last_read.borrow_mut();
        if let Some((_, value)) = last.as_ref().filter(|(last, _)| **last == *key) {
            return Ok(value.clone());
        }
        let value = self.with_overlays(|overlays| merge::get(overlays, &self.disk, key))?;
        *last = Some((Key::new(key), value.clone()));
        Ok(value)
    }

    fn first(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        touched(1, from.len());
        let behind = self.gaps.borrow().after(from);
        let from = behind.as_deref().unwrap_or(from);
        let search = self.with_overlays(|overlays| merge::first(overlays, &self.disk, from, to))?;
        if search.dead > 0 {
            let end = search.found.as_ref().map_or(to, |(key, _)| key);
            self.gaps
                .borrow_mut()
                .record_empty_range(search.dead, from, end);
        }
        Ok(search.found)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        touched(1, to.len());
        let before = self.gaps.borrow().before(to);
        let to = before.as_deref().unwrap_or(to);
        let search = self.with_overlays(|overlays| merge::last(overlays, &self.disk, from, to))?;
        if search.dead > 0 {
            let begin = search.found.as_ref().map(|(key, _)| successor_key(key));
            self.gaps.borrow_mut().record_empty_range(
                search.dead,
                begin.as_deref().unwrap_or(from),
                to,
            );
        }
        Ok(search.found)
    }
}

impl Store for StateWriter<'_> {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), StoreError> {
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(StoreError(format!(
                "invalid key length of {} bytes; must be 1 to {KEY_BYTES_MAX}",
                key.len()
            )));
        }
        touched(1, key.len() + value.len());
        self.gaps.borrow_mut().split_at_key(key);
        self.last_read.take();
        let place = self
            .entry
            .as_ref()
            .and_then(|entry| entry.place(key, &value));
        self.mine
            .set(key, Some(place.map_or(Value::Inline(value), Value::InLog)));
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StoreError> {
        touched(1, key.len());
        if !key.is_empty() && key.len() <= KEY_BYTES_MAX {
            self.last_read.take();
            self.mine.set(key, None);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::open;
    use super::*;
    use crate::testing::{id, member, open_log, runtime};

    /// Deletes rows from the ends, as a queue does. Each lookup should start where the previous one
    /// found a row.
    #[test]
    fn range_lookup_skips_keys_already_known_to_be_deleted() {
        runtime().block_on(async {
            let tmp = tempfile::tempdir().unwrap();
            let dir = member(tmp.path());
            let log = open_log(&dir, 3, false);
            let state = open(&dir, &log, false, 1 << 25);
            let key = |number: u8| [7, number];
            let mut writer = state.write();
            (0..100).for_each(|number| {
                writer
                    .put(&key(number), Bytes::from_static(b"row"))
                    .unwrap()
            });
            for number in 0..50 {
                assert_eq!(
                    writer.first(&[7], &[8]).unwrap().unwrap().0,
                    key(number)[..]
                );
                writer.delete(&key(number)).unwrap();
                assert_eq!(
                    writer.last(&[7], &[8]).unwrap().unwrap().0,
                    key(99 - number)[..]
                );
                writer.delete(&key(99 - number)).unwrap();
            }
            assert_eq!(writer.first(&[7], &[8]).unwrap(), None);
            assert_eq!(
                writer.gaps.borrow().after(&[7]).as_deref(),
                Some(&[8][..]),
                "nothing is left to step over"
            );
            writer.put(&key(50), Bytes::from_static(b"again")).unwrap();
            assert_eq!(writer.gaps.borrow().after(&key(50)), None);
            assert_eq!(writer.last(&[7], &[8]).unwrap().unwrap().0, key(50)[..]);
            writer.commit(id(1, 0), None).unwrap();
            // The cache of empty ranges survives a commit, so the first writer here sees it. That
            // writer is dropped without a commit, which discards the cache.
            assert_eq!(
                state.write().gaps.borrow().after(&[7]).as_deref(),
                Some(&key(50)[..])
            );
            assert_eq!(state.write().gaps.borrow().after(&[7]), None);
        });
    }
}
