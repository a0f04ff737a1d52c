//! The digest (checksum) of the whole state, used to compare replicas (guarantee P10). It is
//! updated as rows change, never by a scan.
//!
//! The digest is the sum, modulo 2^128, of the xxh3-128 of every row. A sum does not depend on
//! write order, and a row is removed by subtracting its hash. The digest's own row is excluded. So
//! are message bodies, because hashing them again would cost as much as storing them. They are
//! still covered: the row of each chunk (stored batch) holds the hash of its bodies.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use twox_hash::XxHash3_128;

use crate::limits::LONG_ROW_BYTES;
use crate::store::{Read, Store, StoreError};
use crate::tables::{Key, Table, key};
use crate::undo::Undo;

/// A store wrapper that keeps the state's digest (checksum) current on every write, and counts the
/// rows touched. [`Digested::finish`] stores the digest.
pub(crate) struct Digested<'a, S> {
    store: &'a mut S,
    sum: u128,
    scratch: Vec<u8>,
    touched: Cell<u64>,
    /// Caches the most recently read chunks (stored message batches), newest last. Their rows are
    /// long, and are often read repeatedly, such as once per message.
    memos: RefCell<Vec<Memo>>,
    /// Caches whether the table of pending garbage collection is empty. It usually is, and the
    /// cache then saves one search of the table for each kind of pending work. `None` until the
    /// first lookup.
    garbage_empty: Cell<Option<bool>>,
    /// The digest as of [`Digested::begin`]. Set only while writes can be rolled back.
    sum_before: Option<u128>,
    undo: Undo,
}

/// Callers pass a row's old value to a write, to save a read. If this is set, each write verifies
/// that value against the store, which is too expensive for production.
const CHECKS_WRITES: bool = crate::CHECKS;

/// The initial size of the buffer in which rows are hashed: enough for most rows.
const SCRATCH_BYTES: usize = 512;

/// The maximum number of chunks (stored message batches) in the read cache.
const MEMOS_MAX: usize = 4;

/// A cached row that holds a chunk (a stored message batch). No other row lies between `key` and
/// `until`. See [`Read::remember`].
struct Memo {
    key: Bytes,
    value: Bytes,
    until: Vec<u8>,
}

impl Memo {
    /// Whether a write to `key` invalidates this cached row.
    fn is_invalidated_by(&self, key: &[u8]) -> bool {
        self.key[..] <= *key && *key < self.until[..]
    }
}

impl<'a, S: Store> Digested<'a, S> {
    pub(crate) fn open(store: &'a mut S) -> Result<Self, StoreError> {
        let sum = read_digest(store)?;
        Ok(Self {
            store,
            sum,
            scratch: Vec::with_capacity(SCRATCH_BYTES),
            touched: Cell::new(0),
            memos: RefCell::default(),
            garbage_empty: Cell::new(None),
            sum_before: None,
            undo: Undo::default(),
        })
    }

    /// Rows read and written so far. A long row counts as several.
    pub(crate) fn touched(&self) -> u64 {
        self.touched.get()
    }

    /// Charges the cost of `rows` rows to the Raft entry's work budget, for work that is not a row
    /// access.
    pub(crate) fn charge_rows(&self, rows: u64) {
        self.touched.set(self.touched.get() + rows);
    }

    /// The underlying store, whose reads are not charged to the work budget. The caller can charge
    /// them with [`Digested::charge_rows`].
    pub(crate) fn uncharged_store(&self) -> &S {
        self.store
    }

    /// Invalidates the cached lookups that a write to `key` affects.
    fn invalidate(&self, key: &[u8]) {
        if key.first() == Some(&(Table::Chunk as u8)) {
            self.memos
                .borrow_mut()
                .retain(|memo| !memo.is_invalidated_by(key));
        } else if key.first() == Some(&(Table::Garbage as u8)) {
            self.garbage_empty.set(Some(false));
        }
    }

    /// Whether the key range `from..to` lies within the table of pending garbage collection, and
    /// that table is empty.
    pub(crate) fn is_garbage_empty(&self, from: &[u8], to: &[u8]) -> Result<bool, StoreError> {
        if from.first() != Some(&(Table::Garbage as u8)) {
            return Ok(false);
        }
        let all = key::all(Table::Garbage);
        let end = all.end();
        if to > &end[..] {
            return Ok(false);
        }
        if let Some(known) = self.garbage_empty.get() {
            return Ok(known);
        }
        Ok(self.last_garbage()?.is_none())
    }

    /// The last row in the table of pending garbage collection. The read is not charged to the work
    /// budget.
    pub(crate) fn last_garbage(&self) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        let all = key::all(Table::Garbage);
        let last = self.store.last(&all, &all.end())?;
        self.garbage_empty.set(Some(last.is_none()));
        Ok(last)
    }

    fn charge_row_access(&self, bytes: usize) {
        self.touched
            .set(self.touched.get() + 1 + (bytes / LONG_ROW_BYTES) as u64);
    }

    /// Sets a row, reading its old value first.
    pub(crate) fn put(&mut self, key: &Key, value: Bytes) -> Result<(), StoreError> {
        let old = self.get(key)?;
        self.replace(key, old.as_deref(), value)
    }

    /// Sets a row whose old value the caller has already read, which saves a read.
    pub(crate) fn replace(
        &mut self,
        key: &Key,
        old: Option<&[u8]>,
        value: Bytes,
    ) -> Result<(), StoreError> {
        if let Some(old) = old {
            self.subtract_from_digest(key, old);
        }
        self.add_to_digest(key, &value);
        self.charge_row_access(value.len());
        self.invalidate(key);
        self.save_old_value(key, old);
        self.store.put(key, value)
    }

    /// Sets or removes a row whose former value is known.
    pub(crate) fn change(
        &mut self,
        key: &Key,
        old: Option<&[u8]>,
        new: Option<Vec<u8>>,
    ) -> Result<(), StoreError> {
        match (old, new) {
            (old, Some(new)) => self.replace(key, old, new.into()),
            (Some(old), None) => self.remove(key, old),
            (None, None) => Ok(()),
        }
    }

    /// Sets a row that is known to be absent.
    pub(crate) fn insert(&mut self, key: &Key, value: Bytes) -> Result<(), StoreError> {
        // Ignore a read error in this optional check. The store reports its failures itself.
        if CHECKS_WRITES && matches!(self.store.get_for_check(key), Ok(Some(_))) {
            return Err(corruption_error("already exists", key));
        }
        self.replace(key, None, value)
    }

    /// Removes a row, present or not.
    pub(crate) fn delete(&mut self, key: &Key) -> Result<(), StoreError> {
        match self.get(key)? {
            Some(old) => self.remove(key, &old),
            None => Ok(()),
        }
    }

    /// Removes a row whose value is known.
    pub(crate) fn remove(&mut self, key: &Key, old: &[u8]) -> Result<(), StoreError> {
        if CHECKS_WRITES
            && self
                .store
                .get_for_check(key)
                .is_ok_and(|row| row.is_none_or(|row| row != old))
        {
            return Err(corruption_error("has an unexpected value", key));
        }
        self.subtract_from_digest(key, old);
        self.charge_row_access(old.len());
        self.invalidate(key);
        self.save_old_value(key, Some(old));
        self.store.delete(key)
    }

    /// Removes a row of message bodies without reading it. The digest excludes such rows, so the
    /// old value is not needed. After [`Digested::begin`], the removal waits until
    /// [`Digested::commit`], so a rollback need not restore the row.
    pub(crate) fn forget_body(&mut self, key: &Key) -> Result<(), StoreError> {
        assert!(!(CHECKS_WRITES && is_digested(key)));
        self.charge_row_access(0);
        if self.sum_before.is_some() {
            self.undo.forget_body(key);
            return Ok(());
        }
        self.store.delete(key)
    }

    /// Starts recording writes, so that they can be rolled back.
    pub(crate) fn begin(&mut self) {
        self.sum_before = Some(self.sum);
    }

    /// Commits the writes since [`Digested::begin`].
    pub(crate) fn commit(&mut self) -> Result<(), StoreError> {
        self.sum_before = None;
        self.undo.commit(self.store)
    }

    /// Rolls back the writes since [`Digested::begin`].
    pub(crate) fn roll_back(&mut self) -> Result<(), StoreError> {
        let Some(sum) = self.sum_before.take() else {
            return Ok(());
        };
        self.memos.borrow_mut().clear();
        self.sum = sum;
        self.undo.roll_back(self.store)
    }

    /// Saves a row's old value in the undo log, if writes are being recorded.
    fn save_old_value(&mut self, key: &Key, old: Option<&[u8]>) {
        if self.sum_before.is_some() {
            self.undo.save_old_value(key, old);
        }
    }

    /// Writes the updated digest to its own row.
    pub(crate) fn finish(self) -> Result<(), StoreError> {
        self.store.put(
            &key::digest(),
            Bytes::copy_from_slice(&self.sum.to_be_bytes()),
        )
    }

    fn add_to_digest(&mut self, key: &Key, value: &[u8]) {
        if is_digested(key) {
            self.sum = self
                .sum
                .wrapping_add(row_hash(&mut self.scratch, key, value));
        }
    }

    fn subtract_from_digest(&mut self, key: &Key, value: &[u8]) {
        if is_digested(key) {
            self.sum = self
                .sum
                .wrapping_sub(row_hash(&mut self.scratch, key, value));
        }
    }
}

impl<S: Store> Read for Digested<'_, S> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let found = self.store.get(key)?;
        self.charge_row_access(found.as_ref().map_or(0, Bytes::len));
        Ok(found)
    }

    fn get_uncharged(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.store.get(key)
    }

    fn first(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        let found = if self.is_garbage_empty(from, to)? {
            None
        } else {
            self.store.first(from, to)?
        };
        self.charge_row_access(found.as_ref().map_or(0, |(_, value)| value.len()));
        Ok(found)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        let found = self.store.last(from, to)?;
        self.charge_row_access(found.as_ref().map_or(0, |(_, value)| value.len()));
        Ok(found)
    }

    fn recall(&self, to: &[u8]) -> Option<(Bytes, Bytes)> {
        let memos = self.memos.borrow();
        let memo = memos
            .iter()
            .rfind(|memo| memo.key[..] < *to && *to <= memo.until[..])?;
        self.charge_row_access(0);
        Some((memo.key.clone(), memo.value.clone()))
    }

    fn remember(&self, key: &Bytes, value: &Bytes, until: &[u8]) {
        let key = key.clone();
        let value = value.clone();
        let until = until.to_vec();
        let mut memos = self.memos.borrow_mut();
        if memos.len() == MEMOS_MAX {
            memos.remove(0);
        }
        memos.push(Memo { key, value, until });
    }
}

fn is_digested(key: &[u8]) -> bool {
    key.first() != Some(&(Table::Body as u8)) && key != &key::digest()[..]
}

/// Hashes a row. The key's length is included, so that moving a byte between key and value changes
/// the hash.
fn row_hash(scratch: &mut Vec<u8>, key: &[u8], value: &[u8]) -> u128 {
    scratch.clear();
    scratch.extend_from_slice(&(key.len() as u64).to_be_bytes());
    scratch.extend_from_slice(key);
    scratch.extend_from_slice(value);
    XxHash3_128::oneshot(scratch)
}

/// The stored digest; zero for an empty state.
pub(crate) fn read_digest(store: &impl Read) -> Result<u128, StoreError> {
    let Some(row) = store.get(&key::digest())? else {
        return Ok(0);
    };
    let bytes: [u8; 16] = row[..]
        .try_into()
        .map_err(|_| StoreError("the state checksum is not 16 bytes".into()))?;
    Ok(u128::from_be_bytes(bytes))
}

/// Computes the state's digest (checksum) from scratch, from a stream of rows.
#[derive(Default)]
pub struct Recount {
    sum: u128,
    scratch: Vec<u8>,
}

impl Recount {
    /// Adds a row to the digest.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        if is_digested(key) {
            self.sum = self
                .sum
                .wrapping_add(row_hash(&mut self.scratch, key, value));
        }
    }

    /// The digest of the rows added so far.
    pub fn digest(&self) -> [u8; 16] {
        self.sum.to_be_bytes()
    }
}

/// Recomputes the digest by scanning every row. For tests and checks, never for serving requests.
/// Fails if the store does.
pub fn recount(store: &impl Read) -> Result<[u8; 16], StoreError> {
    let mut rows = Recount::default();
    let mut from = vec![0u8];
    while let Some((key, value)) = store.first(&from, &[u8::MAX])? {
        rows.add(&key, &value);
        from.clear();
        from.extend_from_slice(&key);
        from.push(0);
    }
    Ok(rows.digest())
}

/// The error for inconsistent rows. Either the disk returned a stale row, which no checksum
/// detects, or the state machine has a bug.
fn corruption_error(what: &str, key: &Key) -> StoreError {
    StoreError(format!(
        "corrupt state: record {} {what}",
        key.escape_ascii()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryStore;
    use crate::tables::QueueId;

    #[test]
    fn writes_invalidate_cached_lookups() {
        let at = |first: u64| {
            key::chunk(
                QueueId {
                    namespace: 1,
                    queue: 1,
                },
                first,
            )
        };
        let mut memory = MemoryStore::default();
        let mut rows = Digested::open(&mut memory).expect("a digest");
        for first in [10, 20, 30, 40] {
            rows.put(&at(first), Bytes::from_static(b"old"))
                .expect("a row");
            let key = Bytes::copy_from_slice(&at(first));
            let row = Bytes::from_static(b"old");
            rows.remember(&key, &row, &at(first + 10));
        }
        let recalled = |rows: &Digested<_>| {
            [15, 25, 30, 45].map(|to| rows.recall(&at(to)).map(|row| row.0.to_vec()))
        };
        let found = |first| Some(at(first).to_vec());
        assert_eq!(
            recalled(&rows),
            [found(10), found(20), found(20), found(40)]
        );
        rows.put(&at(20), Bytes::from_static(b"new"))
            .expect("a row");
        rows.delete(&at(40)).expect("a row");
        assert_eq!(recalled(&rows), [found(10), None, None, None]);
        rows.put(&at(12), Bytes::from_static(b"new"))
            .expect("a row");
        assert_eq!(
            recalled(&rows),
            [None, None, None, None],
            "another lies between"
        );
    }
}
