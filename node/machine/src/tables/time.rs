//! Reads the state's current time and its next deadline.

use super::{Table, key, row};
use crate::store::{Read, StoreError};

/// Replicated time; 0 before the first entry.
pub(crate) fn now_ms(rows: &impl Read) -> Result<u64, StoreError> {
    Ok(row::get_u64(rows, &key::now())?.unwrap_or(0))
}

/// When the next tick has something to do, by replicated time in milliseconds. Fails only if the
/// store does.
pub(crate) fn next_deadline_ms(store: &impl Read) -> Result<Option<u64>, StoreError> {
    let deadlines = key::all(Table::Deadline);
    let due = match store.first(&deadlines, &deadlines.end())? {
        Some((key, _)) => Some(key::deadline(&key)?.0),
        None => None,
    };
    let garbage = key::all(Table::Garbage);
    if store.first(&garbage, &garbage.end())?.is_none() {
        return Ok(due);
    }
    let now = now_ms(store)?;
    Ok(Some(due.map_or(now, |due| due.min(now))))
}
