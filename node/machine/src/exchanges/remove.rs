//! Removes bindings, and any auto-delete exchange that loses its last binding.

use bytes::Bytes;

use super::{binding_limit, counts, find, rows_under};
use crate::limits::{BINDINGS_MAX, TARGET_BINDINGS_MAX};
use crate::names::Name;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, OwnedBinding};
use crate::tables::{Key, key};
use crate::tx::Tx;

/// Removes the bindings to a queue or an exchange that is deleted.
pub(crate) fn remove_bindings_to<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    to_exchange: bool,
    name: &str,
) -> Result<(), StoreError> {
    let all = rows_under(
        &tx.rows,
        &key::bindings_to(namespace, to_exchange, name),
        binding_limit(tx.version, TARGET_BINDINGS_MAX),
    )?;
    remove_bindings(tx, namespace, all.into_iter().map(|(_, row)| row).collect())
}

/// Removes bindings by the keys of their rows.
pub(crate) fn remove_bindings<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    mut rows: Vec<Bytes>,
) -> Result<(), StoreError> {
    while let Some(row) = rows.pop() {
        let Some(source) = remove_binding(tx, namespace, &Key::read(&row)?)? else {
            continue;
        };
        let others = key::bindings_from(namespace, &source);
        if find(&tx.rows, namespace, &source)?.is_some_and(|row| row.exchange.auto_delete)
            && tx.rows.first(&others, &others.end())?.is_none()
        {
            remove_exchange(tx, namespace, &source)?;
            rows.extend(
                rows_under(
                    &tx.rows,
                    &key::bindings_to(namespace, true, &source),
                    BINDINGS_MAX,
                )?
                .into_iter()
                .map(|(_, row)| row),
            );
        }
    }
    Ok(())
}

/// Removes one binding and nothing else. Returns the name of its source exchange.
pub(crate) fn remove_binding<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    row: &Key,
) -> Result<Option<String>, StoreError> {
    let Some(OwnedBinding {
        binding,
        cascades,
        charged_bytes,
        ..
    }) = row::get(&tx.rows, row)?
    else {
        return Ok(None);
    };
    tx.rows.delete(row)?;
    tx.rows
        .remove(&key::binding_by_target(namespace, &binding), row)?;
    counts::decrement(
        tx,
        &key::bindings_to(namespace, binding.to_exchange, &binding.target),
    )?;
    counts::decrement(tx, &key::prefix_of_binding(row)?)?;
    let counts = tx.namespace(namespace)?;
    counts.cascading = counts.cascading.saturating_sub(cascades.into());
    counts.topology_bytes = counts.topology_bytes.saturating_sub(charged_bytes);
    Ok(Some(binding.source))
}

/// Removes an exchange, but not its bindings.
pub(crate) fn remove_exchange<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    name: &str,
) -> Result<(), StoreError> {
    // This read is not charged to the work budget. Earlier format versions had no such read, and
    // their Raft entries must cost the same when replayed.
    let charged_bytes =
        find(tx.rows.uncharged_store(), namespace, name)?.map_or(0, |row| row.charged_bytes);
    let counts = tx.namespace(namespace)?;
    counts.exchanges = counts.exchanges.saturating_sub(1);
    counts.topology_bytes = counts.topology_bytes.saturating_sub(charged_bytes);
    tx.rows
        .delete(&key::exchange(namespace, Name::stored(name)?))
}
