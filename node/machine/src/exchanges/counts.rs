//! Counts the bindings under a key prefix. A prefix with many bindings gets a counter row, so that
//! adding a binding does not have to read them all.

use super::rows_under;
use crate::limits::BINDINGS_MAX;
use crate::store::{Store, StoreError};
use crate::tables::{Key, key, row};
use crate::tx::Tx;
use crate::versions::OUTBOXES;

/// A key prefix gets a counter row when it has this many bindings, and keeps the counter until its
/// last binding is removed.
const COUNTED_FROM: u64 = 32;

/// Reads the number of bindings under a key prefix, if the prefix has a counter row. The read is
/// not charged to the work budget. Earlier format versions had no such read, and their Raft entries
/// must cost the same when replayed.
fn read_counter<S: Store>(tx: &Tx<'_, S>, prefix: &Key) -> Result<Option<u64>, StoreError> {
    row::get_u64(tx.rows.uncharged_store(), &key::binding_count(prefix))
}

/// The number of bindings under a key prefix. Reads the counter row, or else counts their rows.
pub(crate) fn count_bindings<S: Store>(tx: &Tx<'_, S>, prefix: &Key) -> Result<u64, StoreError> {
    read_counter(tx, prefix)?.map_or_else(
        || Ok(rows_under(&tx.rows, prefix, BINDINGS_MAX)?.len() as u64),
        Ok,
    )
}

/// Updates the counter of a key prefix after a binding was added under it. `before` is the previous
/// number of bindings.
pub(crate) fn increment<S: Store>(
    tx: &mut Tx<'_, S>,
    prefix: &Key,
    before: u64,
) -> Result<(), StoreError> {
    if tx.version >= OUTBOXES && before + 1 >= COUNTED_FROM || read_counter(tx, prefix)?.is_some() {
        tx.rows
            .put(&key::binding_count(prefix), row::of_u64(before + 1))?;
    }
    Ok(())
}

pub(crate) fn decrement<S: Store>(tx: &mut Tx<'_, S>, prefix: &Key) -> Result<(), StoreError> {
    let Some(before) = read_counter(tx, prefix)? else {
        return Ok(());
    };
    let after = (before > 1).then(|| row::of_u64(before - 1).to_vec());
    tx.rows.change(
        &key::binding_count(prefix),
        Some(&row::of_u64(before)),
        after,
    )
}
