//! Keeps each tenant's counters and token bucket for a subscription's rate and concurrency limits.
//! [`super::throttle`] leases messages within those limits.

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use super::runs::{Run, State};
use crate::store::{Read, Store, StoreError};
use crate::tables::key::Due;
use crate::tables::row::{self, Bucket, Sub, Tenant};
use crate::tables::{Key, SubId, key};
use crate::tx::Tx;
use crate::work::WHOLE_SUBSCRIPTION;

const NS_PER_MS: u64 = 1_000_000;
/// The minimum wait before an empty token bucket is refilled, so that a high rate needs few ticks.
/// The wait is capped at the time in which half of the burst refills.
const REFILL_MS: u64 = 10;

/// Which limit a tenant has reached: the rate limit or the concurrency limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reached {
    Rate { until_ms: u64 },
    Concurrency,
}

/// The limit that keeps a tenant from getting a message now, if any.
pub(crate) fn reached_limit(
    rows: &impl Read,
    id: SubId,
    sub: &Sub,
    tenant: u64,
) -> Result<Option<Reached>, StoreError> {
    let Some(limits) = sub.limits else {
        return Ok(None);
    };
    if limits.concurrency != 0 {
        let leased = match tenant {
            WHOLE_SUBSCRIPTION => sub.leased,
            _ => row::get(rows, &key::tenant(id, tenant))?.map_or(0, |row: Tenant| row.leased),
        };
        if leased >= limits.concurrency.into() {
            return Ok(Some(Reached::Concurrency));
        }
    }
    let place = key::bucket(
        SubId {
            sub: sub.seat,
            ..id
        },
        tenant,
    );
    let bucket: Option<Bucket> = if limits.interval_ns == 0 {
        None
    } else {
        row::get(rows, &place)?
    };
    let empty = bucket.filter(|bucket| bucket.is_empty && bucket.revision == sub.limits_revision);
    Ok(empty.map(|bucket| Reached::Rate {
        until_ms: bucket.due_ms,
    }))
}

/// Takes the token for one delivery from a tenant's rate limit bucket.
pub(super) fn take_token<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    tenant: u64,
) -> Result<(), StoreError> {
    let sub = *tx.sub(id)?;
    let Some(limits) = sub.limits.filter(|limits| limits.interval_ns != 0) else {
        return Ok(());
    };
    let place = key::bucket(
        SubId {
            sub: sub.seat,
            ..id
        },
        tenant,
    );
    let now_ns = tx.now_ms.saturating_mul(NS_PER_MS);
    let old: Bucket = row::get(&tx.rows, &place)?.unwrap_or_default();
    let is_current = old.revision == sub.limits_revision;
    let full_at_ns = now_ns
        .max(if is_current { old.full_at_ns } else { 0 })
        .saturating_add(limits.interval_ns);
    let slack_ns = limits
        .interval_ns
        .saturating_mul(u64::from(limits.burst) - 1);
    let is_empty = full_at_ns - now_ns > slack_ns;
    let due_ms = match is_empty {
        true => {
            let earliest_ms = tx
                .now_ms
                .saturating_add(REFILL_MS.min(slack_ns / NS_PER_MS / 2));
            (full_at_ns - slack_ns).div_ceil(NS_PER_MS).max(earliest_ms)
        }
        false if is_current => old.due_ms,
        false => full_at_ns.div_ceil(NS_PER_MS),
    };
    if due_ms != old.due_ms {
        tx.rows
            .delete(&key::deadline_of_row(old.due_ms, Due::Refill, &place))?;
        tx.rows.insert(
            &key::deadline_of_row(due_ms, Due::Refill, &place),
            Bytes::new(),
        )?;
    }
    tx.put_message(
        &place,
        &Bucket {
            full_at_ns,
            is_empty,
            due_ms,
            revision: sub.limits_revision,
        },
    )
}

/// Handles the refill timer of a rate limit's token bucket. Returns the subscription (with id 0 if
/// it was deleted) and the tenant.
pub(crate) fn refill<S: Store>(
    tx: &mut Tx<'_, S>,
    timer: &[u8],
) -> Result<(SubId, u64), StoreError> {
    let place = key::row_of_deadline(timer)?;
    let seat = key::leading_sub(&place)?;
    let tenant = key::last_u64(&place)?;
    let bucket: Bucket = row::get(&tx.rows, &place)?.unwrap_or_default();
    tx.rows.remove(&Key::read(timer)?, &[])?;
    let due_ms = bucket.full_at_ns.div_ceil(NS_PER_MS);
    if due_ms <= tx.now_ms || planted(Bug::BurstRefilledEarly) {
        tx.rows.delete(&place)?;
    } else {
        tx.rows.insert(
            &key::deadline_of_row(due_ms, Due::Refill, &place),
            Bytes::new(),
        )?;
        tx.put_message(
            &place,
            &Bucket {
                is_empty: false,
                due_ms,
                ..bucket
            },
        )?;
    }
    let Some(id) = tx.sub_by_seat(seat)? else {
        return Ok((SubId { sub: 0, ..seat }, tenant));
    };
    tx.tenants.insert((id, tenant));
    tx.mark_for_assignment(id);
    Ok((id, tenant))
}

/// Adds a range of messages to its tenant's counters for rate and concurrency limits, or subtracts
/// it.
pub(super) fn update_tenant_counts<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    run: &Run,
    by: fn(u64, u64) -> u64,
) -> Result<(), StoreError> {
    let place = key::tenant(id, run.tenant);
    let mut tenant: Tenant = row::get(&tx.rows, &place)?.unwrap_or_default();
    if run.state == State::Ready {
        let sub = tx.sub(id)?;
        sub.throttled = by(sub.throttled, run.count);
        tenant.throttled = by(tenant.throttled, run.count);
        sub.is_rethrottling &= sub.throttled > 0;
    } else {
        tenant.leased = by(tenant.leased, run.count);
    }
    tx.tenants.insert((id, run.tenant));
    store_tenant(tx, &place, &tenant)
}

fn store_tenant<S: Store>(
    tx: &mut Tx<'_, S>,
    place: &Key,
    tenant: &Tenant,
) -> Result<(), StoreError> {
    if *tenant == Tenant::default() {
        tx.rows.delete(place)
    } else {
        tx.put_message(place, tenant)
    }
}

/// For each tenant whose counters changed: if the tenant is within its limits again, makes its
/// first range of throttled messages available for delivery.
pub(super) fn unthrottle_tenants<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    while let Some((id, number)) = tx.tenants.pop_first() {
        let place = key::tenant(id, number);
        let (Some(sub), Some(tenant)) = (*tx.find_sub(id)?, row::get::<Tenant>(&tx.rows, &place)?)
        else {
            continue;
        };
        let all = key::throttled_of(id, number);
        let mut next = Bytes::new();
        if tenant.throttled > 0
            && reached_limit(&tx.rows, id, &sub, number)?.is_none()
            && let Some((first, _)) = tx.rows.first(&all, &all.end())?
        {
            next = Bytes::copy_from_slice(key::delivery_order_suffix(&first));
        }
        if next == tenant.next {
            continue;
        }
        // Delete the old index row only if it is still this tenant's. Another tenant may own it by
        // now, if the header that names tenants (`limit_per`) has changed.
        let old = key::unthrottled(id, &tenant.next);
        if !tenant.next.is_empty() && row::get_u64(&tx.rows, &old)? == Some(number) {
            tx.rows.delete(&old)?;
        }
        if !next.is_empty() {
            tx.rows
                .put(&key::unthrottled(id, &next), row::of_u64(number))?;
        }
        store_tenant(tx, &place, &Tenant { next, ..tenant })?;
    }
    Ok(())
}
