//! Queries the audit log.

use super::error::ReadError;
use super::rows::partition_point;
use crate::command::Recorded;
use crate::limits::{PAGE_MAX, PEEK_ROWS_MAX};
use crate::store::{Read, StoreError};
use crate::tables::key::last_u64;
use crate::tables::{Key, Table, key, row};

/// A page of audit records in order, each with its number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acts {
    /// The audit records, each with its sequence number.
    pub acts: Vec<(u64, Recorded)>,
    /// The number at which the next page starts, or 0 if this is the last page.
    pub next: u64,
}

/// Lists audit records from number `from` (0 means the first), skipping those before `since_ms`.
/// Returns at most `limit` (0 or more than 1000 mean 1000). A non-empty `user` selects that user's
/// records. A call reads a bounded number of rows, so a page may then be short.
pub fn acts(
    store: &impl Read,
    since_ms: u64,
    user: &str,
    from: u64,
    limit: u32,
) -> Result<Acts, ReadError> {
    let limit = if limit == 0 {
        PAGE_MAX
    } else {
        limit.min(PAGE_MAX)
    } as usize;
    let end = key::all(Table::Act).end();
    let mut at = key::act(from.max(first_record_since(store, since_ms)?));
    let mut found = Acts::default();
    for rows_read in 0.. {
        let Some((row, value)) = store.first(&at, &end)? else {
            break;
        };
        let number = last_u64(&row)?;
        if found.acts.len() == limit || rows_read == PEEK_ROWS_MAX {
            found.next = number;
            break;
        }
        let act: Recorded = row::decode(&row, value)?;
        if user.is_empty() || act.by.user == user {
            found.acts.push((number, act));
        }
        at = Key::read(&row)?.next();
    }
    Ok(found)
}

/// The number of the first audit record at or after `since_ms`. Binary search works because numbers
/// have no gaps and time never decreases.
fn first_record_since(store: &impl Read, since_ms: u64) -> Result<u64, StoreError> {
    partition_point(store, &key::all(Table::Act), key::act, |act: &Recorded| {
        act.time_ms < since_ms
    })
}
