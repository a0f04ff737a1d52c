//! Caches frequently used rows while a log entry is applied, so that each is decoded and written
//! back once.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use prost::Message;

use crate::digest::Digested;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Consumer, Lane, Namespace, Producer, Queue, Sub};
use crate::tables::{Key, LaneId, QueueId, SubId, key};

/// A frequently used row, such as a queue's or a subscription's, that is kept decoded while an
/// entry is applied.
pub(crate) trait Header: Message + Default + Clone {
    type Id: Ord + Copy;
    fn key(id: Self::Id) -> Key;
    /// Whether the row is empty, and so is not stored.
    fn is_empty(&self) -> bool {
        false
    }
}

impl Header for Namespace {
    type Id = u32;
    fn key(id: u32) -> Key {
        key::namespace(id)
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Header for Queue {
    type Id = QueueId;
    fn key(id: QueueId) -> Key {
        key::queue(id)
    }
}

impl Header for Sub {
    type Id = SubId;
    fn key(id: SubId) -> Key {
        key::sub(id)
    }
}

impl Header for Consumer {
    type Id = u64;
    fn key(id: u64) -> Key {
        key::consumer(id)
    }
}

impl Header for Producer {
    type Id = u64;
    fn key(id: u64) -> Key {
        key::producer(id)
    }
}

impl Header for Lane {
    type Id = LaneId;
    fn key(id: LaneId) -> Key {
        key::lane(id.sub, id.lane)
    }

    fn is_empty(&self) -> bool {
        Lane::is_empty(self)
    }
}

/// Caches the decoded rows of one table while a Raft entry is applied.
pub(crate) struct Slots<T: Header> {
    /// The cached rows. They are boxed to keep the allocation small: a B-tree node reserves space
    /// for eleven values, but most Raft entries touch only one row.
    slots: BTreeMap<T::Id, Box<Slot<T>>>,
    /// Whether changes are being recorded for rollback.
    is_begun: bool,
    /// The previous values of the rows touched since [`Slots::begin`].
    undo: Vec<(T::Id, Option<T>)>,
}

struct Slot<T> {
    /// The encoded row in the store.
    stored: Option<Bytes>,
    /// The row's current value, decoded. `None` if it does not exist.
    row: Option<T>,
    /// Whether the row's previous value is saved in [`Slots::undo`].
    is_noted: bool,
}

impl<T: Header> Slots<T> {
    pub(crate) fn new() -> Self {
        Self {
            slots: BTreeMap::new(),
            is_begun: false,
            undo: Vec::new(),
        }
    }

    pub(crate) fn load(
        &mut self,
        rows: &impl Read,
        id: T::Id,
    ) -> Result<&mut Option<T>, StoreError> {
        self.load_with(id, |key| rows.get(key))
    }

    /// Returns the cached row, and calls `read` first if it is not loaded yet.
    pub(crate) fn load_with(
        &mut self,
        id: T::Id,
        read: impl FnOnce(&Key) -> Result<Option<Bytes>, StoreError>,
    ) -> Result<&mut Option<T>, StoreError> {
        let slot = match self.slots.entry(id) {
            Entry::Occupied(slot) => slot.into_mut(),
            Entry::Vacant(slot) => {
                let key = T::key(id);
                let stored = read(&key)?;
                let row = stored
                    .clone()
                    .map(|value| row::decode(&key, value))
                    .transpose()?;
                slot.insert(Box::new(Slot {
                    stored,
                    row,
                    is_noted: false,
                }))
            }
        };
        if self.is_begun && !slot.is_noted {
            slot.is_noted = true;
            self.undo.push((id, slot.row.clone()));
        }
        Ok(&mut slot.row)
    }

    /// The row, if it is loaded and exists.
    pub(crate) fn loaded(&self, id: T::Id) -> Option<&T> {
        self.slots.get(&id)?.row.as_ref()
    }

    /// Drops the cached rows for which `stays` returns false, without writing them back.
    pub(crate) fn retain(&mut self, stays: impl Fn(&T::Id) -> bool) {
        self.slots.retain(|id, _| stays(id));
    }

    /// Starts recording changes, so that they can be rolled back.
    pub(crate) fn begin(&mut self) {
        self.is_begun = true;
    }

    /// Commits the changes since [`Slots::begin`].
    pub(crate) fn commit(&mut self) {
        self.drain_undo_log(|_, _| {});
    }

    /// Rolls back the changes since [`Slots::begin`].
    pub(crate) fn roll_back(&mut self) {
        self.drain_undo_log(|row, before| *row = before);
    }

    fn drain_undo_log(&mut self, each: impl Fn(&mut Option<T>, Option<T>)) {
        self.is_begun = false;
        while let Some((id, before)) = self.undo.pop() {
            if let Some(slot) = self.slots.get_mut(&id) {
                slot.is_noted = false;
                each(&mut slot.row, before);
            }
        }
    }

    /// The rows that have changed, in ascending order, with their old and new values.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (T::Id, Option<&[u8]>, Option<Vec<u8>>)> {
        self.slots.iter().filter_map(|(id, slot)| {
            let new = slot
                .row
                .as_ref()
                .filter(|row| !row.is_empty())
                .map(T::encode_to_vec);
            let old = slot.stored.as_deref();
            (old != new.as_deref()).then_some((*id, old, new))
        })
    }

    /// The ids of the rows that were looked up, whether changed or not.
    pub(crate) fn ids(&self) -> impl Iterator<Item = T::Id> {
        self.slots.keys().copied()
    }

    /// Writes the rows that have changed.
    pub(crate) fn write<S: Store>(&self, rows: &mut Digested<'_, S>) -> Result<(), StoreError> {
        self.changes()
            .try_for_each(|(id, old, new)| rows.change(&T::key(id), old, new))
    }
}
