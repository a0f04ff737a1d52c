//! Owners of forward rules, routes and topology (exchanges and bindings). Each of these moves
//! messages on behalf of the user who set it up, so that user's grants are checked again at every
//! use. Anything set up while the cluster had no users, or before version 2, has no owner.
//!
//! A deleted user's topology passes to the user who deleted the account (the heir). The deleted
//! user's forward rules and routes stop working.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use quorate_simpoint::{Bug, planted};
use quorate_terms::topics;

use crate::command::{Grant, Permission, Subject};
use crate::limits::OWNERS_MAX;
use crate::names::UserName;
use crate::store::{Read, Store, StoreError};
use crate::tables::key;
use crate::tables::row::{self, Caller, Heir, OwnedBinding, Owner};
use crate::tx::Tx;
use crate::versions::{JOINS, OUTBOXES, OWNERS};

/// A deleted user's exchanges and bindings pass to the user who deleted the account, who may be
/// deleted in turn. This is the longest such chain that is followed. After a longer chain, nobody
/// inherits them.
const HEIRS_MAX: usize = 16;

/// The owner to record for a forward rule, route, exchange or binding that the current command
/// creates. Messages later flow through it with that user's permissions.
pub(crate) fn current_owner<S: Store>(tx: &Tx<'_, S>, namespace: &str) -> Option<Owner> {
    let namespace = if namespace.is_empty() {
        "default"
    } else {
        namespace
    };
    (tx.version >= OWNERS && tx.caller != 0).then(|| Owner {
        user: tx.caller,
        namespace: namespace.into(),
        others: Vec::new(),
    })
}

/// The owners to record when an object is declared again: the current command's user, as in
/// [`current_owner`], plus the users in `before` that still exist.
pub(crate) fn with_earlier_owners<S: Store>(
    tx: &Tx<'_, S>,
    namespace: &str,
    before: Option<&Owner>,
) -> Result<Option<Owner>, StoreError> {
    let Some(mut owner) = current_owner(tx, namespace) else {
        return Ok(None);
    };
    for id in before.into_iter().flat_map(Owner::users) {
        if id != owner.user
            && owner.others.len() + 1 < OWNERS_MAX
            && find_user(&tx.rows, id)?.is_some()
        {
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
pub(crate) fn find_user(
    rows: &impl Read,
    id: u64,
) -> Result<Option<(String, row::User)>, StoreError> {
    let Some(Caller { name, .. }) = row::get(rows, &key::caller(id))? else {
        return Ok(None);
    };
    let Ok(valid) = UserName::of(&name) else {
        return Ok(None);
    };
    Ok(row::get(rows, &key::user(valid))?.map(|user| (name, user)))
}

/// Caches the grants of the users who own forward rules, routes and bindings. By default, a deleted
/// user has no grants.
#[derive(Default)]
pub(crate) struct Owners {
    /// Each user's lists of grants, by user id. A deleted user can have two lists: its own last
    /// grants, and the grants of the user who deleted it. A request must be permitted by both.
    known: BTreeMap<u64, Vec<Vec<Grant>>>,
    /// If set, a deleted owner's permissions pass to the user who deleted the account, and a
    /// binding's owner needs a grant on its target.
    is_current_topology: bool,
    /// If set, a binding's owner needs no grant on the source exchange. A grant on the topics that
    /// the binding key matches is enough.
    has_topic_grants: bool,
}

impl Owners {
    /// An empty cache for checking the owners of bindings, dead-letter exchanges and alternate
    /// exchanges, by the rules of `version`.
    pub(crate) fn of_topology(version: u32) -> Self {
        Self {
            known: BTreeMap::new(),
            is_current_topology: version >= OUTBOXES,
            has_topic_grants: version >= JOINS,
        }
    }

    /// Whether one of a binding's owners may both read the binding's source and write to its
    /// target.
    pub(crate) fn may_bind(
        &mut self,
        rows: &impl Read,
        row: &OwnedBinding,
    ) -> Result<bool, StoreError> {
        let from = Subject::Queue(&row.binding.source);
        let to = Subject::Queue(&row.binding.target);
        let checks_target = self.is_current_topology;
        let is_topic = self.has_topic_grants && row.binding.source == topics::EXCHANGE;
        // Binding normally needs `publish` or `manage` on the target. For the queue of an MQTT
        // shared subscription, `consume` is enough. Otherwise its subscribers would need `publish`
        // on that queue, and could use it to forge messages.
        let is_group =
            is_topic && (row.binding.target).starts_with(topics::MQTT_SHARED_QUEUE_PREFIX);
        let topic = Subject::Topic(&row.binding.key);
        self.any_owner_satisfies(rows, row.owner.as_ref(), |may| {
            (may(Permission::Consume, from) || is_topic && may(Permission::Consume, topic))
                && (!checks_target
                    || may(Permission::Manage, to)
                    || may(Permission::Publish, to)
                    || is_group && may(Permission::Consume, to))
        })
    }

    pub(crate) fn is_permitted(
        &mut self,
        rows: &impl Read,
        owner: Option<&Owner>,
        permission: Permission,
        subject: Subject<'_>,
    ) -> Result<bool, StoreError> {
        self.any_owner_satisfies(rows, owner, |may| may(permission, subject))
    }

    /// Whether one of the owners may read one queue and publish to the other.
    pub(crate) fn may_forward(
        &mut self,
        rows: &impl Read,
        owner: Option<&Owner>,
        from: &str,
        to: &str,
    ) -> Result<bool, StoreError> {
        let from = Subject::Queue(from);
        let to = Subject::Queue(to);
        self.any_owner_satisfies(rows, owner, |may| {
            may(Permission::Publish, to)
                && (may(Permission::Consume, from) || may(Permission::Peek, from))
        })
    }

    fn any_owner_satisfies(
        &mut self,
        rows: &impl Read,
        owner: Option<&Owner>,
        suffices: impl Fn(&dyn Fn(Permission, Subject<'_>) -> bool) -> bool,
    ) -> Result<bool, StoreError> {
        let Some(owner) = owner.filter(|_| !planted(Bug::OwnerIgnored)) else {
            return Ok(true);
        };
        for id in owner.users() {
            let lists = match self.known.entry(id) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(grants_of(rows, id, self.is_current_topology)?),
            };
            if suffices(&|permission, subject| {
                let permits = |grant: &Grant| grant.permits(&owner.namespace, permission, subject);
                lists.iter().all(|grants| grants.iter().any(permits))
            }) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// A user's grants. If `inherits` is set, a deleted user keeps its last grants, limited to those of
/// its heir. The heir is the user who deleted the account. If the heir is deleted too, the heir's
/// heir is used, and so on.
fn grants_of(rows: &impl Read, id: u64, inherits: bool) -> Result<Vec<Vec<Grant>>, StoreError> {
    if let Some((_, row)) = find_user(rows, id)? {
        return Ok(vec![row.user.grants]);
    }
    let heir = if inherits && !planted(Bug::HeirIgnored) {
        row::get(rows, &key::heir(id))?
    } else {
        None
    };
    let Heir {
        user: mut next,
        grants,
    } = heir.unwrap_or_default();
    for _ in 0..HEIRS_MAX {
        if next == 0 {
            break;
        }
        if let Some((_, row)) = find_user(rows, next)? {
            return Ok(vec![grants, row.user.grants]);
        }
        next = row::get(rows, &key::heir(next))?.map_or(0, |heir: Heir| heir.user);
    }
    Ok(vec![grants])
}
