//! Owners of forward rules and routes. Both act later on behalf of the user who set them, so the user's
//! grants are checked again each time. Those set without users, or before version 2, have no owner.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use quorate_simpoint::{Bug, planted};

use crate::command::{Grant, Permission, Subject};
use crate::limits::OWNERS_MAX;
use crate::names::UserName;
use crate::store::{Read, Store, StoreError};
use crate::tables::key;
use crate::tables::row::{self, Caller, Owner};
use crate::tx::Tx;
use crate::versions::OWNERS;

/// The owner of what the current command sets up in a namespace.
pub(crate) fn current<S: Store>(tx: &Tx<'_, S>, namespace: &str) -> Option<Owner> {
    let namespace = if namespace.is_empty() { "default" } else { namespace };
    (tx.version >= OWNERS && tx.caller != 0).then(|| Owner {
        user: tx.caller,
        namespace: namespace.into(),
        others: Vec::new(),
    })
}

/// The same, together with the earlier owners of the same topology that still exist.
pub(crate) fn joined<S: Store>(
    tx: &Tx<'_, S>,
    namespace: &str,
    before: Option<&Owner>,
) -> Result<Option<Owner>, StoreError> {
    let Some(mut owner) = current(tx, namespace) else { return Ok(None) };
    for id in before.into_iter().flat_map(Owner::users) {
        if id != owner.user && owner.others.len() + 1 < OWNERS_MAX && user(&tx.rows, id)?.is_some() {
            owner.others.push(id);
        }
    }
    Ok(Some(owner))
}

impl Owner {
    fn users(&self) -> impl Iterator<Item = u64> {
        [self.user].into_iter().chain(self.others.iter().copied())
    }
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
        self.any(rows, owner, |may| may(permission, subject))
    }

    /// Whether one of the owners may read one queue and publish to the other.
    pub(crate) fn may_forward(
        &mut self,
        rows: &impl Read,
        owner: Option<&Owner>,
        (from, to): (&str, &str),
    ) -> Result<bool, StoreError> {
        let (from, to) = (Subject::Queue(from), Subject::Queue(to));
        self.any(rows, owner, |may| {
            may(Permission::Publish, to) && (may(Permission::Consume, from) || may(Permission::Peek, from))
        })
    }

    fn any(
        &mut self,
        rows: &impl Read,
        owner: Option<&Owner>,
        suffices: impl Fn(&dyn Fn(Permission, Subject<'_>) -> bool) -> bool,
    ) -> Result<bool, StoreError> {
        let Some(owner) = owner.filter(|_| !planted(Bug::OwnerIgnored)) else { return Ok(true) };
        for id in owner.users() {
            let grants = match self.0.entry(id) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(user(rows, id)?.map_or_else(Vec::new, |(_, row)| row.user.grants))
                }
            };
            if suffices(&|permission, subject| {
                grants.iter().any(|grant| grant.permits(&owner.namespace, permission, subject))
            }) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
