//! Routes messages to queues by subject.
//!
//! A queue's routes are stored in one row and also indexed by their first tokens. Routing looks up
//! only the subject's first token and the two wildcards, regardless of how many other routes exist.

use std::collections::BTreeMap;

use quorate_terms::pattern;
use twox_hash::XxHash3_64;

use crate::command::{Permission, Subject};
use crate::error::Stop;
use crate::limits::{ROUTE_QUEUES_MAX, ROUTES_MAX};
use crate::owner::{self, Owners};
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Owner, Routed, Routes};
use crate::tables::{Key, QueueId, key};
use crate::tx::Tx;

/// Validates a queue's routes.
pub(crate) fn check(routes: &[String]) -> Result<(), Refusal> {
    let invalid = |problem: String| {
        Err(Refusal::Invalid {
            field: "routes",
            problem: problem.into(),
        })
    };
    if routes.len() > ROUTES_MAX {
        return invalid(format!("at most {ROUTES_MAX} routes are allowed"));
    }
    for (at, route) in routes.iter().enumerate() {
        if route.is_empty() {
            return invalid(
                "a route is empty; use a subject pattern such as orders.*.created".into(),
            );
        }
        if let Err(problem) = pattern::check(route) {
            return invalid(problem);
        }
        if routes[..at].contains(route) {
            return invalid(format!("duplicate route {route:?}"));
        }
    }
    Ok(())
}

/// The routes of a queue, in the order in which they were given.
pub(crate) fn read_routes(rows: &impl Read, id: QueueId) -> Result<Vec<String>, StoreError> {
    Ok(row::get(rows, &key::routes(id))?.map_or_else(Vec::new, |row: Routes| row.patterns))
}

/// The user who set the routes of a queue.
pub(crate) fn owner_of(rows: &impl Read, id: QueueId) -> Result<Option<Owner>, StoreError> {
    let Some(route) = read_routes(rows, id)?.pop() else {
        return Ok(None);
    };
    let row: Option<Routed> = row::get(
        rows,
        &key::route(id.namespace, hash_token(first_token(&route)), id.queue),
    )?;
    Ok(row.and_then(|row| row.owner))
}

/// Replaces a queue's routes with ones that have passed [`check`]. Returns whether they changed.
pub(crate) fn set<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    namespace: &str,
    name: &str,
    routes: &[String],
) -> Result<bool, Stop> {
    let old = read_routes(&tx.rows, id)?;
    if old == routes {
        return Ok(false);
    }
    let before = group_by_first_token(&old);
    let after = group_by_first_token(routes);
    for token in after.keys().filter(|token| !before.contains_key(*token)) {
        check_queues_per_token(tx, id.namespace, *token)?;
    }
    remove(tx, id)?;
    for (token, patterns) in after {
        let row = Routed {
            name: name.into(),
            patterns,
            owner: owner::current_owner(tx, namespace),
        };
        tx.put_message(&key::route(id.namespace, token, id.queue), &row)?;
    }
    if !routes.is_empty() {
        tx.put_message(
            &key::routes(id),
            &Routes {
                patterns: routes.to_vec(),
            },
        )?;
    }
    Ok(true)
}

/// Removes a queue's routes.
pub(crate) fn remove<S: Store>(tx: &mut Tx<'_, S>, id: QueueId) -> Result<(), StoreError> {
    for token in group_by_first_token(&read_routes(&tx.rows, id)?).keys() {
        tx.rows
            .delete(&key::route(id.namespace, *token, id.queue))?;
    }
    tx.rows.delete(&key::routes(id))
}

/// The queues whose routes match a subject.
#[derive(Default)]
pub(crate) struct Matched {
    /// Keyed by queue name.
    pub(crate) queues: BTreeMap<String, QueueId>,
    /// The first matching queue, in name order, whose route is stopped because the route's owner
    /// lacks permission.
    stopped: Option<String>,
}

impl Matched {
    /// Returns the matching queues. A matching route is stopped if its owner lacks permission. If
    /// `refuses` is set, such a route makes the call fail. Otherwise the route is skipped.
    pub(crate) fn unless_stopped(
        self,
        refuses: bool,
    ) -> Result<BTreeMap<String, QueueId>, Refusal> {
        match self.stopped {
            Some(queue) if refuses => Err(Refusal::Stopped(queue)),
            _ => Ok(self.queues),
        }
    }
}

pub(crate) fn find(
    rows: &impl Read,
    namespace: u32,
    subject: &str,
    owners: &mut Owners,
) -> Result<Matched, StoreError> {
    let mut found = Matched::default();
    for token in [first_token(subject), "*", ">"] {
        let all = key::routes_of_token(namespace, hash_token(token));
        let mut from = all.clone();
        while let Some((key, value)) = rows.first(&from, &all.end())? {
            let Routed {
                name,
                patterns,
                owner,
            } = row::decode(&key, value)?;
            if patterns
                .iter()
                .any(|route| pattern::matches(route, subject))
            {
                if owners.is_permitted(
                    rows,
                    owner.as_ref(),
                    Permission::Consume,
                    Subject::Subject(subject),
                )? {
                    found.queues.insert(
                        name,
                        QueueId {
                            namespace,
                            queue: key::last_u64(&key)?,
                        },
                    );
                } else {
                    found.stopped = found.stopped.into_iter().chain([name]).min();
                }
            }
            from = Key::read(&key)?.next();
        }
    }
    Ok(found)
}

/// Refuses a route if too many queues already have routes that begin with the same subject token.
/// Routing a message scans all those queues' routes.
fn check_queues_per_token<S: Store>(
    tx: &Tx<'_, S>,
    namespace: u32,
    token: u64,
) -> Result<(), Stop> {
    let all = key::routes_of_token(namespace, token);
    let mut from = all.clone();
    let mut queues = 0;
    while let Some((key, _)) = tx.rows.first(&from, &all.end())? {
        queues += 1;
        if queues >= ROUTE_QUEUES_MAX {
            let what = "queues whose routes begin with the same token";
            return Err(Refusal::LimitReached {
                what,
                limit: ROUTE_QUEUES_MAX,
            }
            .into());
        }
        from = Key::read(&key)?.next();
    }
    Ok(())
}

/// Groups subject patterns by the hash of their first dot-separated token.
fn group_by_first_token(routes: &[String]) -> BTreeMap<u64, Vec<String>> {
    let mut found: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    for route in routes {
        found
            .entry(hash_token(first_token(route)))
            .or_default()
            .push(route.clone());
    }
    found
}

fn first_token(text: &str) -> &str {
    text.split('.').next().unwrap_or_default()
}

/// Hashes a route's first token. A collision only costs an extra comparison, because the full
/// patterns are matched.
fn hash_token(token: &str) -> u64 {
    XxHash3_64::oneshot(token.as_bytes())
}
