//! Invariant checks for the limits of subscriptions and the statuses of finished messages.

use std::collections::BTreeMap;

use super::view::{View, ensure, failed, scan};
use crate::store::Read;
use crate::subs::runs::{Run, State};
use crate::subs::{limits, status, throttle};
use crate::tables::key::Due;
use crate::tables::row::{self, Bucket, Namespace, Status, Sub, Tenant};
use crate::tables::{QueueId, SubId, Table, key};
use crate::work::WHOLE_SUBSCRIPTION;

pub(super) fn check(store: &impl Read, view: &mut View) -> Result<(), String> {
    for (place, value) in scan(store, &key::all(Table::Bucket))? {
        let Bucket { due_ms, .. } = row::decode(&place, value).map_err(failed)?;
        view.expected
            .insert(key::deadline_of_row(due_ms, Due::Refill, &place).to_vec());
    }
    let mut bytes: BTreeMap<QueueId, u64> = BTreeMap::new();
    for (place, value) in scan(store, &key::all(Table::Status))? {
        let queue = key::leading_sub(&place).map_err(failed)?.queue;
        *bytes.entry(queue).or_default() += value.len() as u64 + status::OVERHEAD_BYTES;
        let Status { expires_ms, .. } = row::decode(&place, value).map_err(failed)?;
        view.expected
            .insert(key::deadline_of_row(expires_ms, Due::Status, &place).to_vec());
    }
    let mut totals: BTreeMap<u32, u64> = BTreeMap::new();
    for (id, queue) in &view.queues {
        let counted = bytes.get(id).copied().unwrap_or(0);
        ensure(queue.status_bytes == counted, || {
            format!("{id:?} miscounts its {counted} bytes of statuses")
        })?;
        *totals.entry(id.namespace).or_default() += counted;
    }
    for (place, value) in scan(store, &key::all(Table::Namespace))? {
        let row: Namespace = row::decode(&place, value).map_err(failed)?;
        let counted = totals
            .get(&key::Fields::of(&place).u32().map_err(failed)?)
            .copied()
            .unwrap_or(0);
        ensure(row.status_bytes == counted, || {
            format!("{row:?} has {counted} bytes of statuses")
        })?;
    }
    Ok(())
}

/// Checks that each rate-limited tenant's counters match its messages. If a tenant is within its
/// limits, its first throttled messages must also be indexed as deliverable.
pub(super) fn check_tenants(
    store: &impl Read,
    view: &mut View,
    id: SubId,
    sub: &Sub,
    runs: &[Run],
) -> Result<(), String> {
    let mut counted: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    for run in runs.iter().filter(|run| run.tenant != 0) {
        let (leased, throttled) = counted.entry(run.tenant).or_default();
        match run.state {
            State::Leased { .. } => *leased += run.count,
            State::Ready => *throttled += run.count,
            _ => return Err(format!("{id:?}: {run:?} has a tenant")),
        }
    }
    let throttled: u64 = counted.values().map(|counts| counts.1).sum();
    ensure(sub.throttled == throttled, || {
        format!("{id:?} miscounts its {throttled} throttled messages")
    })?;
    for (place, value) in scan(store, &key::of_sub(Table::Tenant, id))? {
        let number = key::last_u64(&place).map_err(failed)?;
        let tenant: Tenant = row::decode(&place, value).map_err(failed)?;
        let all = key::throttled_of(id, number);
        let is_limited = limits::reached_limit(store, id, sub, number)
            .map_err(failed)?
            .is_some();
        let first = store
            .first(&all, &all.end())
            .map_err(failed)?
            .filter(|_| !is_limited);
        let is_next = sub.is_rethrottling
            || tenant.next
                == first
                    .as_ref()
                    .map_or(&[][..], |(row, _)| key::delivery_order_suffix(row));
        ensure(
            counted.remove(&number) == Some((tenant.leased, tenant.throttled)) && is_next,
            || format!("{id:?}: {tenant:?} does not match the messages of tenant {number}"),
        )?;
        view.expected
            .extend((!tenant.next.is_empty()).then(|| key::unthrottled(id, &tenant.next).to_vec()));
    }
    ensure(counted.is_empty(), || {
        format!("{id:?} has no rows for the tenants {counted:?}")
    })
}

/// Checks that no consumer is left idle while the rate and concurrency limits would allow a
/// delivery to it.
pub(super) fn check_deliveries(
    store: &impl Read,
    id: SubId,
    sub: &Sub,
    seen_end: u64,
) -> Result<(), String> {
    if sub.is_stopped() || sub.waiting == 0 || sub.has_total_order() {
        return Ok(());
    }
    let is_whole = throttle::Tenants::of(store, id)
        .map_err(failed)?
        .header
        .is_empty();
    let is_limited = is_whole
        && limits::reached_limit(store, id, sub, WHOLE_SUBSCRIPTION)
            .map_err(failed)?
            .is_some();
    let next = throttle::next_ready_run(store, id, sub, seen_end).map_err(failed)?;
    ensure(
        is_limited || next.is_none_or(|run| run.is_suspect()),
        || format!("{id:?}: {next:?} is within the limits while consumers wait"),
    )
}
