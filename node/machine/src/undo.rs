//! The undo log that rolls back a failed transaction (guarantee P6).
//!
//! Nearly every transaction commits, so the log is designed to be cheap to write: recording a write
//! reads no row, and all transactions of an entry share one buffer. Message bodies are not
//! recorded, since that could need a disk read; their deletion is deferred until the transaction
//! commits.

use std::ops::Range;

use bytes::Bytes;

use crate::store::{Store, StoreError};

/// The undo log of one transaction's writes.
#[derive(Default)]
pub(crate) struct Undo {
    /// The written keys and their old values, back to back. The other fields hold ranges of this
    /// buffer.
    bytes: Vec<u8>,
    /// Each key that was written, in order, with its former value.
    rows: Vec<(Range<usize>, Option<Range<usize>>)>,
    /// The keys of the message bodies to delete on commit.
    bodies: Vec<Range<usize>>,
}

impl Undo {
    /// Saves the old value of a row that is about to be written.
    pub(crate) fn save_old_value(&mut self, key: &[u8], old: Option<&[u8]>) {
        let row = (
            self.append_to_buffer(key),
            old.map(|old| self.append_to_buffer(old)),
        );
        self.rows.push(row);
    }

    /// Schedules a row of message bodies for deletion on commit.
    pub(crate) fn forget_body(&mut self, key: &[u8]) {
        let key = self.append_to_buffer(key);
        self.bodies.push(key);
    }

    /// Commits the transaction.
    pub(crate) fn commit(&mut self, store: &mut impl Store) -> Result<(), StoreError> {
        self.bodies
            .drain(..)
            .try_for_each(|key| store.delete(&self.bytes[key]))?;
        self.rows.clear();
        self.bytes.clear();
        Ok(())
    }

    /// Rolls back the transaction.
    pub(crate) fn roll_back(&mut self, store: &mut impl Store) -> Result<(), StoreError> {
        for (key, old) in self.rows.drain(..).rev() {
            match old {
                Some(old) => {
                    store.put(&self.bytes[key], Bytes::copy_from_slice(&self.bytes[old]))?
                }
                None => store.delete(&self.bytes[key])?,
            }
        }
        self.bodies.clear();
        self.bytes.clear();
        Ok(())
    }

    fn append_to_buffer(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        start..self.bytes.len()
    }
}
