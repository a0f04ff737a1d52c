//! Reads the state's current time and its next deadline.

use quorate_simpoint::{Bug, planted};

use super::{Table, key, row};
use crate::split::Role;
use crate::store::{Read, StoreError};

/// Replicated time; 0 before the first entry.
pub(crate) fn now_ms(rows: &impl Read) -> Result<u64, StoreError> {
    Ok(row::get_u64(rows, &key::now())?.unwrap_or(0))
}

/// When the next tick has something to do, by replicated time in milliseconds. Fails only if the
/// store does.
pub(crate) fn next_deadline_ms(store: &impl Read) -> Result<Option<u64>, StoreError> {
    let garbage = key::all(Table::Garbage);
    let last_garbage = store.last(&garbage, &garbage.end())?;
    let mut has_garbage = last_garbage.is_some();
    let deadlines = key::all(Table::Deadline);
    let mut due = match store.first(&deadlines, &deadlines.end())? {
        Some((key, _)) => Some(key::deadline(&key)?.0),
        None => None,
    };
    match Role::from_last_garbage_row(last_garbage)? {
        Role::Ordinary => {}
        Role::Importing(_) if !planted(Bug::ImporterTicks) => return Ok(None),
        Role::Importing(_) => {}
        Role::Departed(departure) => {
            due = due.into_iter().chain(departure.sweep_at_ms).min();
            has_garbage = store.first(&garbage, &key::departure())?.is_some();
        }
    }
    if !has_garbage {
        return Ok(due);
    }
    let now = now_ms(store)?;
    Ok(Some(due.map_or(now, |due| due.min(now))))
}
