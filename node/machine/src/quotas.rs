//! Enforces the namespace quotas that an administrator has set.

use std::collections::BTreeSet;

use quorate_terms::routing::EXCHANGES;

use crate::command::{Outcome, Transact};
use crate::error::Stop;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::tables::key;
use crate::tables::row::{self, Namespace};
use crate::tx::Tx;
use crate::versions::JOINS;

/// A namespace's usage and quotas.
pub(crate) fn read_usage(rows: &impl Read, namespace: u32) -> Result<Namespace, StoreError> {
    Ok(row::get(rows, &key::namespace(namespace))?.unwrap_or_default())
}

/// Refuses a total above the quota. A quota of 0 is unlimited.
pub(crate) fn check(what: &'static str, would_be: u64, quota: u64) -> Result<(), Refusal> {
    if quota == 0 || would_be <= quota {
        Ok(())
    } else {
        Err(Refusal::QuotaReached { what, limit: quota })
    }
}

/// Refuses `more` bytes if they would exceed the byte quota.
pub(crate) fn check_bytes(namespace: &Namespace, more: u64) -> Result<(), Refusal> {
    check_bytes_with_allowance(namespace, more, 0)
}

/// Refuses `more` bytes like [`check_bytes`], but the byte quota may be exceeded by `allowance`.
pub(crate) fn check_bytes_with_allowance(
    namespace: &Namespace,
    more: u64,
    allowance: u64,
) -> Result<(), Refusal> {
    let would_be = namespace
        .stored_bytes()
        .saturating_add(more)
        .saturating_sub(allowance);
    if more == 0 {
        Ok(())
    } else {
        check("bytes", would_be, namespace.quotas().bytes)
    }
}

/// Refuses bytes that exceed the byte quota plus the current command's allowance. See
/// [`check_bytes_with_allowance`].
pub(crate) fn check_stored<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    more: u64,
) -> Result<(), Stop> {
    let allowance = tx.quota_allowance;
    Ok(check_bytes_with_allowance(
        tx.namespace(namespace)?,
        more,
        allowance,
    )?)
}

/// By how much a transaction may exceed the byte quota, so that workers can drain a namespace that
/// is over the quota. The transaction must acknowledge at least one message for each message,
/// fan-in or event that it adds. Fan-ins and events are counted like messages, because each can
/// later add a message without a quota check.
pub(crate) fn draining_allowance<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &Transact,
) -> Result<u64, StoreError> {
    let counts = tx.namespace(namespace)?;
    let quota = counts.quotas().bytes;
    let stored = counts.stored_bytes();
    let is_routed = || {
        command
            .publish
            .iter()
            .any(|one| one.queue.is_empty() || one.queue == EXCHANGES)
    };
    // A fan-in or event can add a message without a quota check. The next transaction can
    // acknowledge that message and store its bytes in the KV, so repeating this would keep growing
    // the namespace. To stop that, a transaction with fan-ins or events gets no allowance once
    // lasting data, such as the KV, fills the quota by itself.
    let lasting = stored
        .saturating_sub(counts.bytes)
        .saturating_sub(counts.pinned_bytes)
        .saturating_sub(counts.failure_bytes);
    let may_grow = lasting >= quota && !command.joins.is_empty();
    if tx.version < JOINS || quota == 0 || stored <= quota || may_grow || is_routed() {
        return Ok(0);
    }
    let acks = command
        .settle
        .iter()
        .filter(|lease| lease.range.outcome() == Outcome::Ack);
    let acknowledged: usize = acks.map(|lease| lease.range.count as usize).sum();
    let published: usize = command.publish.iter().map(|one| one.lengths.len()).sum();
    let names = BTreeSet::from_iter(command.joins.iter().map(|join| &join.key));
    Ok(if published + names.len() <= acknowledged {
        stored - quota
    } else {
        0
    })
}

/// Whether this partition enforces the quotas on the number of queues and subscriptions. Since
/// version 7, only partition 0 does. The other partitions receive changes to queues in order, so
/// refusing one change would block all later ones.
pub(crate) fn definition_quotas_apply(version: u32, namespace: &str) -> bool {
    let partition = quorate_terms::partitions::split(namespace).1;
    version < crate::versions::JOINS || partition.unwrap_or(0) == 0
}
