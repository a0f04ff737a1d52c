//! Bounds the rows that the proposer reads for one entry, because every client of the shard waits
//! while the proposer reads.

use std::cell::Cell;

use bytes::Bytes;
use quorate_machine::store::{Read, StoreError};

/// A store that allows `left` more reads, and fails all later ones.
pub(super) struct LimitedReads<'a, R> {
    pub(super) store: &'a R,
    pub(super) left: &'a Cell<u64>,
}

impl<R> LimitedReads<'_, R> {
    fn charge_read(&self) -> Result<&R, StoreError> {
        let left = self
            .left
            .get()
            .checked_sub(1)
            .ok_or_else(|| StoreError("read limit reached".into()))?;
        self.left.set(left);
        Ok(self.store)
    }
}

impl<R: Read> Read for LimitedReads<'_, R> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.charge_read()?.get(key)
    }

    fn first(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        self.charge_read()?.first(from, to)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        self.charge_read()?.last(from, to)
    }
}

#[cfg(test)]
mod tests {
    use quorate_machine::command::{Batch, Compression, CreateQueue, Op};
    use quorate_machine::{MemoryStore, apply, read};

    use super::*;

    #[test]
    fn batches_stay_uncompressed_once_the_read_limit_is_used_up() {
        let mut store = MemoryStore::new();
        let create = Op::CreateQueue(CreateQueue {
            name: "q".into(),
            ..CreateQueue::default()
        });
        apply(&mut store, &Batch::new(1, vec![create.into()]).encode()).expect("memory works");
        let limited = LimitedReads {
            store: &store,
            left: &Cell::new(20),
        };
        let settings =
            [(); 21].map(|()| read::compression(&limited, ("", "q"), &[], &Bytes::new()));
        assert_eq!(
            (settings[0], settings[20]),
            (Compression::Lz4, Compression::None)
        );
    }
}
