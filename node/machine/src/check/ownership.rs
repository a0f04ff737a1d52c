//! Checks that namespaces are self-contained: none depends on the rows of another.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::view::{ensure, failed};
use crate::command::Split;
use crate::lookup;
use crate::memory::MemoryStore;
use crate::split::Role;
use crate::store::{Read, Store as _};
use crate::tables::ownership::{RowOwner, owner_of};
use crate::tables::row::{self, Ids};
use crate::tables::{Table, key};

/// Divides the state between one namespace and all others, and checks the invariants of both parts.
/// `turn` selects which namespace is split off.
pub fn check_ownership(store: &impl Read, turn: u64) -> Result<(), String> {
    if Role::read(store).map_err(failed)?.is_importing() {
        return Ok(());
    }
    let rows = rows_with_owners(&served_rows(store)?)?;
    let owners = rows.iter().map(|(owner, ..)| *owner);
    let namespaces = BTreeSet::from_iter(owners.filter(|it| matches!(it, RowOwner::Namespace(_))));
    let nth = turn.checked_rem(namespaces.len() as u64).unwrap_or(0);
    let Some(chosen) = namespaces.iter().nth(nth as usize) else {
        return Ok(());
    };
    // Check the state without the chosen namespace, then with only that namespace. Skip the second
    // check if there is no other namespace, because it would cover the whole state.
    for (is_chosen, what) in [(false, "without"), (true, "with only")] {
        if is_chosen && namespaces.len() == 1 {
            break;
        }
        let mut part = MemoryStore::default();
        for (owner, key, value) in &rows {
            // Both halves of the divided state keep the name rows of all namespaces, because a
            // shard-wide counter must match the number of those rows.
            let is_common = !namespaces.contains(owner) || key[0] == Table::NamespaceName as u8;
            if is_common || (owner == chosen) == is_chosen {
                part.put(key, value.clone()).map_err(failed)?;
            }
        }
        super::check_rows(&part).map_err(|problem| format!("{what} {chosen:?}: {problem}"))?;
    }
    Ok(())
}

/// Copies the state, without the rows of namespaces that a split has moved to another shard.
pub fn served_rows(store: &impl Read) -> Result<MemoryStore, String> {
    let departed = Role::read(store).map_err(failed)?.departed_ids();
    let rows = rows_with_owners(store)?.into_iter();
    let served =
        rows.filter(|(owner, row, _)| !owner.is_among(&departed) && **row != *key::departure());
    Ok(served
        .map(|(_, key, value)| (key.to_vec(), value))
        .collect())
}

/// Checks that the target shard of a split has exactly the rows of the namespaces that `source` is
/// about to hand over. Both shards must also have the same time and id counters.
pub fn check_import(source: &impl Read, target: &impl Read, split: &Split) -> Result<(), String> {
    let mut ids = BTreeSet::new();
    for name in split.names() {
        ids.insert(lookup::namespace(source, name).map_err(|_| format!("{name} is missing"))?);
    }
    let mut expected = rows_with_owners(source)?;
    expected.retain(|(owner, ..)| owner.is_among(&ids));
    let mut found = rows_with_owners(target)?;
    found.retain(|(owner, ..)| matches!(owner, RowOwner::Namespace(_)));
    let differs = |at: &usize| expected.get(*at) != found.get(*at);
    if let Some(at) = (0..expected.len().max(found.len())).find(differs) {
        let [expected, found] = [&expected, &found].map(|rows| rows.get(at).map(|row| &row.1[..]));
        return Err(format!(
            "the source has the row {expected:02x?}, and the target {found:02x?}"
        ));
    }
    let [expected, found] = [time_and_id_counters(source)?, time_and_id_counters(target)?];
    ensure(expected == found, || {
        format!("the source's time and counters are {expected:?}, and the target's {found:?}")
    })
}

fn time_and_id_counters(store: &impl Read) -> Result<[u64; 6], String> {
    let ids: Ids = row::get(store, &key::ids())
        .map_err(failed)?
        .unwrap_or_default();
    let now_ms = crate::read::now_ms(store).map_err(failed)?;
    Ok([
        now_ms,
        ids.last_queue,
        ids.last_job,
        ids.last_outbox,
        ids.last_shared,
        ids.last_relayed,
    ])
}

fn rows_with_owners(store: &impl Read) -> Result<Vec<(RowOwner, Bytes, Bytes)>, String> {
    let mut rows = Vec::new();
    let mut from = key::all(Table::Meta).to_vec();
    while let Some((key, value)) = store.first(&from, &[u8::MAX]).map_err(failed)? {
        let owner = owner_of(store, &key, value.clone()).map_err(failed)?;
        from = [&key[..], &[0]].concat();
        rows.push((owner, key, value));
    }
    Ok(rows)
}
