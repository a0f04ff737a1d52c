//! Checks the tombstones of deleted queues. A name has at most one tombstone, and a live queue has
//! none. Tombstones are numbered in order of deletion.

use super::view::{View, ensure, failed, scan};
use crate::limits::TOMBSTONES_MAX;
use crate::names::Name;
use crate::store::Read;
use crate::tables::row::{self, Namespace, Tombstone};
use crate::tables::{Table, key};

pub(super) fn check(store: &impl Read, view: &View) -> Result<(), String> {
    for (key, value) in scan(store, &key::all(Table::Namespace))? {
        let namespace = u32::from_be_bytes(
            key[1..5]
                .try_into()
                .map_err(|_| "record key is too short")?,
        );
        let counters: Namespace = row::decode(&key, value).map_err(failed)?;
        if store
            .get(&key::garbage_namespace(namespace))
            .map_err(failed)?
            .is_some()
        {
            continue; // the namespace was deleted, and its tombstones are being swept
        }
        let orders = scan(store, &key::tombstone_orders(namespace))?;
        let tombstones = scan(store, &key::tombstones(namespace))?;
        let counts = [
            counters.tombstones,
            orders.len() as u64,
            tombstones.len() as u64,
        ];
        ensure(
            counts == [counters.tombstones; 3] && counters.tombstones <= TOMBSTONES_MAX,
            || {
                format!(
                    "wrong number of deleted-queue markers (counter, index, records): {counts:?}"
                )
            },
        )?;
        for (order, name) in orders {
            let name = std::str::from_utf8(&name).map_err(|error| error.to_string())?;
            let name = Name::stored(name).map_err(failed)?;
            let number = key::last_u64(&order).map_err(failed)?;
            let former: Option<Tombstone> =
                row::get(store, &key::tombstone(namespace, name)).map_err(failed)?;
            let is_known =
                former.is_some_and(|row| row.number == number && number <= counters.last_former);
            ensure(is_known, || {
                format!(
                    "the marker of deleted queue {} does not match index entry {number}",
                    name.as_str()
                )
            })?;
            let is_taken = store
                .get(&key::queue_name(namespace, name))
                .map_err(failed)?
                .is_some();
            ensure(!is_taken, || {
                format!("queue {} exists but is marked as deleted", name.as_str())
            })?;
        }
    }
    for (id, queue) in &view.queues {
        ensure(queue.first_token > 0 && queue.next_position > 0, || {
            format!("{id:?}: the first lease token or the next position is 0; both start at 1")
        })?;
    }
    Ok(())
}
