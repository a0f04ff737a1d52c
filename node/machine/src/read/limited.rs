//! Finds the rate and concurrency limits that hold back a subscription's messages.

use bytes::Bytes;

use super::explain::Obstacle;
use crate::store::{Read, StoreError};
use crate::subs::limits::{Reached, reached_limit};
use crate::subs::throttle::Tenants;
use crate::tables::row::{self, Sub, Tenant};
use crate::tables::{SubId, Table, key};
use crate::work::WHOLE_SUBSCRIPTION;

/// The maximum number of tenants to examine.
const TENANTS_MAX: usize = 20;

pub(super) fn obstacles(
    store: &impl Read,
    id: SubId,
    sub: &Sub,
    ready: u64,
) -> Result<Vec<Obstacle>, StoreError> {
    let Some(limits) = sub.limits.filter(|_| ready > 0) else {
        return Ok(Vec::new());
    };
    let mut found = Vec::new();
    let mut tenants = Tenants::of(store, id)?;
    let header = tenants.header.clone();
    let mut add = |number, tenant, messages| {
        let header = header.clone();
        found.extend(
            reached_limit(store, id, sub, number)?.map(|reached| match reached {
                Reached::Rate { until_ms } => Obstacle::RateLimit {
                    header,
                    tenant,
                    until_ms,
                    messages,
                },
                Reached::Concurrency => Obstacle::ConcurrencyLimit {
                    header,
                    tenant,
                    limit: limits.concurrency,
                    messages,
                },
            }),
        );
        Ok::<_, StoreError>(())
    };
    if tenants.header.is_empty() {
        return add(WHOLE_SUBSCRIPTION, Bytes::new(), ready).map(|()| found);
    }
    let all = key::of_sub(Table::Throttled, id);
    let mut from = all.clone();
    for _ in 0..TENANTS_MAX {
        let Some((first, _)) = store.first(&from, &all.end())? else {
            break;
        };
        let number =
            key::last_u64(&first[..first.len() - key::delivery_order_suffix(&first).len()])?;
        let Tenant { throttled, .. } =
            row::get(store, &key::tenant(id, number))?.unwrap_or_default();
        add(
            number,
            tenants.value_at(store, key::last_u64(&first)?)?,
            throttled,
        )?;
        from = key::throttled_of(id, number).end();
    }
    Ok(found)
}
