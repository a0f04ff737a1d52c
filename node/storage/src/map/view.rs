//! Read transactions on an LMDB environment.

use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use heed::{AnyTls, RoTxn, WithoutTls};
use parking_lot::RecursiveRwLockReadGuard;

use super::{Map, Table};
use crate::error::Error;

impl Map {
    /// Starts a read transaction. Hold it briefly, and never across an await.
    pub fn view(&self) -> Result<View<'_>, Error> {
        let gate = self.gate.read();
        let txn = self
            .env
            .read_txn()
            .map_err(|e| Error::lmdb("reading", &self.path, &e))?;
        Ok(View { txn, _gate: gate })
    }

    /// Starts a read transaction without the `gate` lock that blocks resizing. The caller must
    /// instead hold the lock that [`recover`](Map::recover) acquires before growing the map.
    pub fn held_view(&self) -> Result<HeldView, Error> {
        let txn = self.env.clone().static_read_txn();
        Ok(HeldView(
            txn.map_err(|e| Error::lmdb("reading", &self.path, &e))?,
        ))
    }

    /// Calls `each` for the table's rows after the key `after`, until about `bytes_max` were
    /// visited. An empty `after` starts at the first row. Sets `after` to the last key visited, and
    /// returns the bytes visited: 0 at the end of the table.
    pub fn walk(
        &self,
        table: Table,
        after: &mut Vec<u8>,
        bytes_max: u64,
        mut each: impl FnMut(&[u8], &[u8]) -> Result<(), Error>,
    ) -> Result<u64, Error> {
        let view = self.view()?;
        let start = after.clone();
        let failed = |e: heed::Error| Error::lmdb("reading", &self.path, &e);
        let from = if start.is_empty() {
            Unbounded
        } else {
            Excluded(&start[..])
        };
        let mut bytes = 0;
        for row in table
            .range(view.txn(), &(from, Unbounded))
            .map_err(failed)?
        {
            let (key, value) = row.map_err(failed)?;
            if key <= &after[..] {
                return Err(Error::corrupt(
                    self.path.display().to_string(),
                    "its keys are not in order",
                ));
            }
            each(key, value)?;
            key.clone_into(after);
            bytes += (key.len() + value.len()) as u64;
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(bytes)
    }

    /// Starts a long-lived read transaction. The LMDB map cannot grow while it exists.
    pub fn long_view(self: &Arc<Self>) -> Result<LongView, Error> {
        while self
            .long
            .try_update(Ordering::AcqRel, Ordering::Acquire, |n| {
                (n >= 0).then_some(n + 1)
            })
            .is_err()
        {
            drop(self.gate.read());
        }
        let mut view = LongView {
            txn: None,
            map: Arc::clone(self),
        };
        let txn = self
            .env
            .clone()
            .static_read_txn()
            .map_err(|e| Error::lmdb("reading", &self.path, &e))?;
        view.txn = Some(txn);
        Ok(view)
    }
}

/// A short read transaction.
pub(crate) struct View<'a> {
    // Drop order matters: the transaction must end before the lock that blocks resizing is
    // released.
    txn: RoTxn<'a, WithoutTls>,
    _gate: RecursiveRwLockReadGuard<'a, ()>,
}

impl View<'_> {
    pub fn txn(&self) -> &RoTxn<'_, AnyTls> {
        &self.txn
    }
}

/// A short read transaction whose caller keeps the map from being resized; see [`Map::held_view`].
pub(crate) struct HeldView(RoTxn<'static, WithoutTls>);

impl HeldView {
    pub fn txn(&self) -> &RoTxn<'_, AnyTls> {
        &self.0
    }
}

/// A long-lived read transaction, as for sending a snapshot.
pub(crate) struct LongView {
    txn: Option<RoTxn<'static, WithoutTls>>,
    pub map: Arc<Map>,
}

impl LongView {
    pub fn txn(&self) -> &RoTxn<'_, AnyTls> {
        self.txn
            .as_ref()
            .expect("it is set before a view is given out and taken only when it is dropped")
    }
}

impl Drop for LongView {
    fn drop(&mut self) {
        self.txn = None;
        self.map.long.fetch_sub(1, Ordering::AcqRel);
    }
}
