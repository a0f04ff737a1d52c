//! Checks that namespaces are self-contained: none depends on the rows of another.

use std::collections::BTreeSet;

use super::view::failed;
use crate::memory::MemoryStore;
use crate::store::{Read, Store as _};
use crate::tables::ownership::{RowOwner, owner_of};
use crate::tables::{Table, key};

/// Divides the state between one namespace and all others, and checks the invariants of both parts.
/// `turn` selects which namespace is split off.
pub fn check_ownership(store: &impl Read, turn: u64) -> Result<(), String> {
    let mut rows = Vec::new();
    let mut from = key::all(Table::Meta).to_vec();
    while let Some((key, value)) = store.first(&from, &[u8::MAX]).map_err(failed)? {
        let owner = owner_of(store, &key, value.clone()).map_err(failed)?;
        from = [&key[..], &[0]].concat();
        rows.push((owner, key, value));
    }
    let owners = rows.iter().map(|(owner, ..)| *owner);
    let namespaces = BTreeSet::from_iter(owners.filter(|it| matches!(it, RowOwner::Namespace(_))));
    let nth = turn.checked_rem(namespaces.len() as u64).unwrap_or(0);
    let Some(chosen) = namespaces.iter().nth(nth as usize) else {
        return Ok(());
    };
    // With only one namespace there is nothing to divide.
    for (is_chosen, what) in [(false, "without"), (true, "with only")] {
        if is_chosen && namespaces.len() == 1 {
            break;
        }
        let mut part = MemoryStore::default();
        for (owner, key, value) in &rows {
            // Keep namespace names in both parts, because a shard-wide counter includes them.
            let is_common = !namespaces.contains(owner) || key[0] == Table::NamespaceName as u8;
            if is_common || (owner == chosen) == is_chosen {
                part.put(key, value.clone()).map_err(failed)?;
            }
        }
        super::check_rows(&part).map_err(|problem| format!("{what} {chosen:?}: {problem}"))?;
    }
    Ok(())
}
