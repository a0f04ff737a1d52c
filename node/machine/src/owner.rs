//! Owners of forward rules and routes. Both act later on behalf of the user who set them, so the user's
//! grants are checked again each time. Those set without users, or before version 2, have no owner.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use quorate_simpoint::{Bug, planted};

use crate::command::{Grant, Permission, Subject};
use crate::names::UserName;
use crate::store::{Read, Store, StoreError};
use crate::tables::key;
use crate::tables::row::{self, Caller, Owner};
use crate::tx::Tx;
use crate::versions::OWNERS;

/// The owner of what the current command sets up in a namespace.
pub(crate) fn current<S: Store>(tx: &Tx<'_, S>, namespace: &str) -> Option<Owner> {
    let namespace = if namespace.is_empty() { "default" } else { namespace };
    (tx.version >= OWNERS && tx.caller != 0).then(|| Owner { user: tx.caller, namespace: namespace.into() })
}

/// A user's name and record, by id.
pub(crate) fn user(rows: &impl Read, id: u64) -> Result<Option<(String, row::User)>, StoreError> {
    let Some(Caller { name, .. }) = row::get(rows, &key::caller(id))? else { return Ok(None) };
    let Ok(valid) = UserName::of(&name) else { return Ok(None) };
    Ok(row::get(rows, &key::user(valid))?.map(|user| (name, user)))
}

/// The grants of owners, each read once. A deleted user has none.
#[derive(Default)]
pub(crate) struct Owners(BTreeMap<u64, Vec<Grant>>);

impl Owners {
    pub(crate) fn may(
        &mut self,
        rows: &impl Read,
        owner: Option<&Owner>,
        permission: Permission,
        subject: Subject<'_>,
    ) -> Result<bool, StoreError> {
        let Some(owner) = owner.filter(|_| !planted(Bug::OwnerIgnored)) else { return Ok(true) };
        let grants = match self.0.entry(owner.user) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(user(rows, owner.user)?.map_or_else(Vec::new, |(_, row)| row.user.grants))
            }
        };
        Ok(grants.iter().any(|grant| grant.permits(&owner.namespace, permission, subject)))
    }

    /// Whether the owner may read one queue and publish to the other.
    pub(crate) fn may_forward(
        &mut self,
        rows: &impl Read,
        owner: Option<&Owner>,
        (from, to): (&str, &str),
    ) -> Result<bool, StoreError> {
        let mut may = |permission, queue| self.may(rows, owner, permission, Subject::Queue(queue));
        Ok(may(Permission::Publish, to)? && (may(Permission::Consume, from)? || may(Permission::Peek, from)?))
    }
}
