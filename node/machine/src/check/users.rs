//! Invariant checks for user counters and for the revision rows that commands are validated
//! against.

use std::collections::BTreeMap;

use super::view::{ensure, failed, scan};
use crate::store::Read;
use crate::tables::row::{self, Access, Caller};
use crate::tables::{Table, key};

pub(super) fn check(store: &impl Read) -> Result<(), String> {
    let mut counted = Access::default();
    let mut callers = BTreeMap::new();
    for (key, value) in scan(store, &key::all(Table::User))? {
        let row: row::User = row::decode(&key, value).map_err(failed)?;
        counted.users += 1;
        counted.admins += u64::from(row.user.is_admin());
        let name = String::from_utf8_lossy(&key[1..]).into_owned();
        let other = callers.insert(
            row.id,
            Caller {
                revision: row.revision,
                name,
            },
        );
        ensure(other.is_none(), || {
            format!("two users have the id {}", row.id)
        })?;
    }
    let stored: Access = row::get(store, &key::access())
        .map_err(failed)?
        .unwrap_or_default();
    ensure(stored == counted, || {
        format!("stored user counters are {stored:?}, expected {counted:?}")
    })?;
    // A shard's copy of the catalogue is synced in several steps, so it may briefly have no
    // administrator, or no users at all. Even then, a shard that has ever had a user must refuse
    // anonymous access.
    let is_copy = crate::read::catalogue_progress(store)
        .map_err(failed)?
        .steps
        > 0;
    ensure(is_copy || counted.users == 0 || counted.admins > 0, || {
        "users exist, but none is an administrator".into()
    })?;
    if counted.users > 0 || is_copy && crate::read::revision_of(store, 0).map_err(failed)? > 0 {
        callers.insert(
            0,
            Caller {
                revision: 1,
                name: String::new(),
            },
        );
    }
    let mut found = BTreeMap::new();
    for (key, value) in scan(store, &key::all(Table::Caller))? {
        let row: Caller = row::decode(&key, value).map_err(failed)?;
        found.insert(key::last_u64(&key).map_err(failed)?, row);
    }
    ensure(callers == found, || {
        format!("user revision records are {found:?}, expected {callers:?}")
    })
}
