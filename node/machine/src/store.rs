//! The trait for the ordered key-value store under the state machine.
//!
//! The state machine keeps nothing in memory between entries, so it can be dropped and reopened on
//! the same store with no change in behaviour.

use bytes::Bytes;

/// A failed read or write of the store. The current entry was not applied. The store's contents are
/// now unknown, so the process must stop using it.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "the state store failed: this node's stored queue data is inconsistent or inaccessible (check its disk \
     and restart it; report a bug if this recurs): {0}"
)]
pub struct StoreError(pub String);

/// Ordered reads. Keys are at most [`crate::limits::KEY_BYTES_MAX`] long and never empty.
pub trait Read {
    /// The value at `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Like [`Read::get`], for an internal check that production builds leave out. A store that
    /// counts its reads need not count this one.
    fn get_for_check(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.get(key)
    }

    /// Like [`Read::get`], but never charged to a Raft entry's work budget. Use it for reads that
    /// older format versions did not make, so that entries of those versions keep their cost.
    fn get_uncharged(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.get(key)
    }

    /// The first row with `from <= key < to`.
    fn first(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError>;

    /// The last row with `from <= key < to`.
    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError>;

    /// The last row below `to`, if it was [cached](Read::remember) and no other row can lie in
    /// between. A store without a cache returns `None`.
    fn recall(&self, _to: &[u8]) -> Option<(Bytes, Bytes)> {
        None
    }

    /// Offers a row for caching. The caller guarantees that no other row lies between `key` and
    /// `until`.
    fn remember(&self, _key: &Bytes, _value: &Bytes, _until: &[u8]) {}

    /// Decompresses a block by calling `decompress`. A store may cache the result for the next
    /// caller.
    fn decompressed(
        &self,
        _block: &[u8],
        decompress: &dyn Fn() -> Result<Bytes, StoreError>,
    ) -> Result<Bytes, StoreError> {
        decompress()
    }
}

/// Ordered writes; a write is visible to the reads after it.
pub trait Store: Read {
    /// Sets the value at `key`. The store may keep `value` without copying it, which also keeps the
    /// buffer that `value` is a slice of. That buffer must therefore be no larger than the Raft
    /// entry that `value` came from.
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), StoreError>;

    /// Removes `key`; nothing happens if it is absent.
    fn delete(&mut self, key: &[u8]) -> Result<(), StoreError>;
}
