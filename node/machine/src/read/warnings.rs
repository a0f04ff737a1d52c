//! Finds problems with a queue: blocked copies, and any forward rule, route, binding or dead-letter
//! exchange that does not work as configured.

use std::collections::{BTreeMap, BTreeSet};

use super::Bindings;
use super::error::ReadError;
use crate::command::{DeadLetter, Permission, Subject};
use crate::limits::PEEK_ROWS_MAX;
use crate::names::Name;
use crate::owner::Owners;
use crate::store::{Read, StoreError};
use crate::tables::row::{self, Forwarding, Options, Outbox};
use crate::tables::{Blocked, Key, QueueId, Table, key};
use crate::{lookup, routes, versions};

/// The maximum number of outboxes examined for one queue's warnings.
const OUTBOXES_MAX: usize = 100;

/// A problem with a queue's forward rules, routes, topology or pending copies. A forward rule is
/// identified by its subscription and target queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Warning {
    /// A forward rule's target queue does not exist.
    NoTarget(String, String),
    /// A forward rule is stopped, because its owner was deleted, or may not read the source queue
    /// or publish to the target.
    RuleStopped(String, String),
    /// The forward rules form a cycle back to this queue. A copy that returns here is not forwarded
    /// again.
    Cycle(String, String),
    /// A subject route is stopped, because its owner was deleted or may not consume all the
    /// subjects that the route matches.
    RouteStopped(String),
    /// A binding from this exchange to the queue is stopped, because none of its owners has the
    /// required permissions.
    BindingStopped(String),
    /// Dead-lettering to this exchange is stopped, because none of the rule's owners has the
    /// required permissions.
    DeadLetterStopped(String),
    /// Dead letters or forwarded copies are blocked. The fields are the target, the number of
    /// blocked copies and the reason.
    CopiesBlocked(String, u64, Blocked),
    /// The queue has a dead-letter exchange, and this many of its dead letters or other copies were
    /// dropped.
    CopiesDropped(u64),
    /// After the queue was partitioned, the new partitions of this subscription wait for partition
    /// 0 to finish the message at this position.
    Partitioning(String, u64),
}

/// Lists a queue's warnings. The search for cycles of forward rules reads at most [`PEEK_ROWS_MAX`]
/// rules.
pub fn warnings(
    store: &impl Read,
    namespace: &str,
    queue: &str,
) -> Result<Vec<Warning>, ReadError> {
    let (id, _) = lookup::whole_queue(store, namespace, queue)?;
    let mut found = BTreeSet::new();
    for (name, sub) in lookup::subs(store, id)? {
        let awaited = crate::ops::awaited_message(store, sub)?;
        found.extend(awaited.map(|position| Warning::Partitioning(name, position)));
    }
    let mut owners = Owners::default();
    let mut left = PEEK_ROWS_MAX;
    for rule in read_rules(store, &key::of_queue(Table::Forward, id), &mut left)? {
        for to in rule.rules.queues().collect::<BTreeSet<_>>() {
            let names = (rule.subscription.clone(), to.to_owned());
            if find_queue(store, id.namespace, to)?.is_none() {
                // Only partition 0 warns that a forward rule's target queue is missing: other
                // partitions relay the copies for unknown queues to partition 0.
                if matches!(
                    quorate_terms::partitions::split(namespace).1,
                    None | Some(0)
                ) {
                    found.insert(Warning::NoTarget(names.0, names.1));
                }
            } else if !owners.may_forward(store, rule.owner.as_ref(), queue, to)? {
                found.insert(Warning::RuleStopped(names.0, names.1));
            } else if has_forward_path(store, id.namespace, to, queue, &mut left)? {
                found.insert(Warning::Cycle(names.0, names.1));
            }
        }
    }
    let owner = routes::owner_of(store, id)?;
    for route in routes::read_routes(store, id)? {
        if !owners.is_permitted(
            store,
            owner.as_ref(),
            Permission::Consume,
            Subject::Subjects(&route),
        )? {
            found.insert(Warning::RouteStopped(route));
        }
    }
    found.extend(topology_warnings(store, namespace, queue, id)?);
    let all = key::of_queue(Table::Outbox, id);
    let mut from = key::of_queue(Table::Outbox, id);
    let mut blocked = BTreeMap::new();
    for _ in 0..OUTBOXES_MAX {
        let Some((key, value)) = store.first(&from, &all.end())? else {
            break;
        };
        let outbox: Outbox = row::decode(&key, value)?;
        if outbox.blocked() != Blocked::Unspecified {
            *blocked.entry((outbox.blocked(), outbox.to)).or_default() += outbox.messages;
        }
        from = Key::read(&key)?.next();
    }
    found.extend(
        blocked
            .into_iter()
            .map(|((why, to), count)| Warning::CopiesBlocked(to, count, why)),
    );
    if let Ok((_, _, sub)) = super::rows::find(store, namespace, queue, "")
        && sub.dead_letters
        && sub.counts.not_forwarded > 0
    {
        found.insert(Warning::CopiesDropped(sub.counts.not_forwarded));
    }
    Ok(found.into_iter().collect())
}

fn topology_warnings(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    id: QueueId,
) -> Result<Vec<Warning>, ReadError> {
    let mut found = Vec::new();
    let mut cursor = Vec::new();
    loop {
        let (page, next) =
            super::stopped_bindings(store, namespace, Bindings::ToQueue(queue), &cursor)?;
        found.extend(
            page.into_iter()
                .map(|binding| Warning::BindingStopped(binding.source)),
        );
        cursor = next;
        if cursor.is_empty() {
            break;
        }
    }
    let Options { options, owner, .. } = row::get(store, &key::options(id))?.unwrap_or_default();
    if let Some(DeadLetter { exchange, routing_key }) = options.dead_letter
        // Skip the check if there is neither an exchange name nor a routing key. Each dead letter
        // then goes to the queue that its own routing key names, so there is no single target.
        && let Some(to) = Some(exchange.clone()).filter(|name| !name.is_empty()).or(routing_key)
        && !Owners::of_topology(versions::active(store)?).may_forward(store, owner.as_ref(), queue, &to)?
    {
        found.push(Warning::DeadLetterStopped(exchange));
    }
    Ok(found)
}

/// The queues that forward to this one, among the first [`PEEK_ROWS_MAX`] rules of its namespace.
pub fn forwarded_from(
    store: &impl Read,
    namespace: &str,
    queue: &str,
) -> Result<Vec<String>, ReadError> {
    let namespace = lookup::namespace(store, namespace)?;
    Ok(forward_sources(store, namespace, queue)?)
}

/// The queues that forward to this one, like [`forwarded_from`], but given the namespace's id.
pub(crate) fn forward_sources(
    store: &impl Read,
    namespace: u32,
    queue: &str,
) -> Result<Vec<String>, StoreError> {
    let mut found = BTreeSet::new();
    for rule in read_rules(store, &key::forwards(namespace), &mut { PEEK_ROWS_MAX })? {
        // Check that the source queue exists: a deleted queue's forward rules stay until they are
        // swept.
        if rule.rules.queues().any(|to| to == queue)
            && find_queue(store, namespace, &rule.queue)?.is_some()
        {
            found.insert(rule.queue);
        }
    }
    Ok(found.into_iter().collect())
}

fn has_forward_path(
    store: &impl Read,
    namespace: u32,
    from: &str,
    goal: &str,
    left: &mut usize,
) -> Result<bool, StoreError> {
    let mut seen = BTreeSet::new();
    let mut next = vec![from.to_owned()];
    while let Some(queue) = next.pop().filter(|_| *left > 0) {
        let Some(id) = find_queue(store, namespace, &queue)? else {
            continue;
        };
        for rule in read_rules(store, &key::of_queue(Table::Forward, id), left)? {
            next.extend(
                rule.rules
                    .queues()
                    .map(str::to_owned)
                    .filter(|to| seen.insert(to.clone())),
            );
        }
        if seen.contains(goal) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn find_queue(
    store: &impl Read,
    namespace: u32,
    name: &str,
) -> Result<Option<QueueId>, StoreError> {
    lookup::find_queue(store, namespace, Name::stored(name)?)
}

fn read_rules(
    store: &impl Read,
    all: &Key,
    left: &mut usize,
) -> Result<Vec<Forwarding>, StoreError> {
    let mut found = Vec::new();
    let mut from = all.clone();
    while *left > 0
        && let Some((key, value)) = store.first(&from, &all.end())?
    {
        found.push(row::decode(&key, value)?);
        from = Key::read(&key)?.next();
        *left -= 1;
    }
    Ok(found)
}
