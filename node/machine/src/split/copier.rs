//! Builds the `Import` commands that copy rows to the target shard of a split. The source shard's
//! state keeps changing during the copy.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use crate::command::{Import, ImportedRow, Split};
use crate::limits::IMPORT_ROWS_MAX;
use crate::lookup;
use crate::read::{self, ReadError};
use crate::store::{Read, StoreError};
use crate::tables::ownership::{Scanned, advance_scan, can_move, namespace_of_key, owner_of};
use crate::tables::{Key, Table, key};

/// The maximum size of an `Import` command, unless a single row is larger.
const IMPORT_BYTES: usize = 512 << 10;
/// The maximum store lookups for one `Import` command. The caller holds up the shard's commits
/// meanwhile.
const SEARCHES_MAX: usize = 4 * IMPORT_ROWS_MAX;

/// Copies the namespaces that a shard split moves: scans their rows once, and resends those that
/// change afterwards.
pub struct Copier {
    namespaces: BTreeSet<u32>,
    sender: u64,
    imports: u64,
    /// Where the scan continues; `None` once it is complete.
    cursor: Option<Key>,
    /// The keys of rows that were already sent to the target shard, and have changed since.
    changed: BTreeSet<Bytes>,
    changed_bytes: usize,
}

/// The rows collected for one `Import` command.
#[derive(Default)]
struct Rows {
    all: Vec<ImportedRow>,
    bytes: usize,
}

impl Rows {
    /// Adds a row, unless the `Import` command is full. Returns whether it did.
    fn try_add(&mut self, key: Bytes, value: Option<Bytes>) -> bool {
        let bytes = self.bytes + key.len() + value.as_ref().map_or(0, Bytes::len);
        let fits = self.all.len() < IMPORT_ROWS_MAX && bytes <= IMPORT_BYTES;
        let is_added = fits || self.all.is_empty();
        if is_added {
            self.all.push(ImportedRow { key, value });
            self.bytes = bytes;
        }
        is_added
    }
}

impl Copier {
    /// Begins copying the namespaces of a shard split. `sender` identifies this copier to the
    /// target shard, and must differ from that of any earlier copier of this split.
    ///
    /// # Errors
    /// A namespace is not in this shard, or the store failed.
    pub fn new(store: &impl Read, split: &Split, sender: u64) -> Result<Self, ReadError> {
        let namespaces = split.names().map(|name| lookup::namespace(store, name));
        Ok(Self {
            namespaces: namespaces.collect::<Result<_, _>>()?,
            sender,
            imports: 0,
            cursor: Some(key::all(Table::Meta)),
            changed: BTreeSet::new(),
            changed_bytes: 0,
        })
    }

    /// Records the keys that applied entries have written or deleted, so that their rows are sent
    /// again. Before calling `next_import`, call this for every entry that the store has applied.
    pub fn note_changes(&mut self, keys: impl IntoIterator<Item = Bytes>) {
        for key in keys {
            let is_scanned = self.cursor.as_ref().is_none_or(|at| key[..] < at[..]);
            let may_move = namespace_of_key(&key).is_none_or(|id| self.namespaces.contains(&id));
            let bytes = key.len();
            if is_scanned && may_move && can_move(&key) && self.changed.insert(key) {
                self.changed_bytes += bytes;
            }
        }
    }

    /// Builds the next `Import` command, which carries rows to the target shard.
    ///
    /// # Errors
    /// The store failed.
    pub fn next_import(&mut self, store: &impl Read) -> Result<Import, StoreError> {
        let mut rows = Rows::default();
        // Alternate between adding scanned rows first and changed rows first, so that neither
        // starves.
        if self.imports.is_multiple_of(2) {
            self.add_scanned(store, &mut rows)?;
        }
        self.add_changed(store, &mut rows)?;
        if !self.imports.is_multiple_of(2) {
            self.add_scanned(store, &mut rows)?;
        }
        self.imports += 1;
        Ok(Import {
            sender: self.sender,
            number: self.imports - 1,
            time_ms: read::now_ms(store)?,
            counters: store.get(&key::ids())?.unwrap_or_default(),
            rows: rows.all,
        })
    }

    fn add_changed(&mut self, store: &impl Read, rows: &mut Rows) -> Result<(), StoreError> {
        while let Some(key) = self.changed.first().cloned() {
            let mut value = store.get(&key)?;
            // Check again which namespace owns the row. Some row keys consist only of a number, and
            // another namespace may have reused that number since the change was recorded.
            if let Some(found) = &value
                && !owner_of(store, &key, found.clone())?.goes_with(&self.namespaces)
            {
                value = None;
            }
            let is_skipped = value.is_none() && planted(Bug::DeletionNotCopied);
            if !is_skipped && !rows.try_add(key.clone(), value) {
                break;
            }
            self.changed.remove(&key);
            self.changed_bytes -= key.len();
        }
        Ok(())
    }

    fn add_scanned(&mut self, store: &impl Read, rows: &mut Rows) -> Result<(), StoreError> {
        for _ in 0..SEARCHES_MAX {
            let Some(from) = &self.cursor else { break };
            let Some(Scanned { row, next }) = advance_scan(store, &self.namespaces, from)? else {
                self.cursor = None;
                break;
            };
            if row.is_some_and(|(key, value, _)| !rows.try_add(key, Some(value))) {
                break;
            }
            self.cursor = Some(next);
        }
        Ok(())
    }

    /// The number of `Import` commands built so far.
    pub fn imports(&self) -> u64 {
        self.imports
    }

    /// The number of changed rows that are left to resend to the target shard; `None` until the
    /// scan is complete.
    pub fn rows_left(&self) -> Option<usize> {
        self.cursor.is_none().then_some(self.changed.len())
    }

    /// The total size of the keys of the changed rows that are left to send. Available during the
    /// scan too.
    pub fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }
}
