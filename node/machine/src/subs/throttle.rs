//! Leases the messages of a subscription that has rate or concurrency limits.
//!
//! Messages are leased one at a time: the next consumer gets the first message in delivery order
//! whose tenant is within its limits. A ready message of a tenant at its limit is *throttled*: it
//! stays ready, but moves to the tenant's own index, so that assignment does not examine it again.
//!
//! Each message key has at most one lease at a time. A suspected poison message holds up all other
//! messages until a consumer is idle and can take it.

use bytes::Bytes;
use prost::Message as _;

use super::assign::{Allowance, IDLE_SEARCH_MAX, highest_priority_waiting, lease, next_waiting};
use super::limits;
use super::runs::{self, Run, State};
use crate::command::SubOptions;
use crate::compression::Body;
use crate::message::Message;
use crate::store::{Read, Store, StoreError};
use crate::tables::chunk::{self, Chunk};
use crate::tables::row::{self, Sub};
use crate::tables::{SubId, Table, key};
use crate::tx::Tx;
use crate::work::{WHOLE_SUBSCRIPTION, number_of_tenant};

/// Leases messages within the subscription's rate and concurrency limits. Returns whether the work
/// budget ran out.
pub(super) fn assign_within_limits<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    tail: u64,
    budget: &mut Allowance,
) -> Result<bool, StoreError> {
    let mut tenants = Tenants::of(&tx.rows, id)?;
    loop {
        let sub = *tx.sub(id)?;
        let is_whole = tenants.header.is_empty();
        if sub.waiting == 0
            || is_whole && limits::reached_limit(&tx.rows, id, &sub, WHOLE_SUBSCRIPTION)?.is_some()
        {
            return Ok(false);
        }
        let Some(run) = next_ready_run(&tx.rows, id, &sub, tail)? else {
            return Ok(false);
        };
        if !budget.has_remaining(tx) {
            return Ok(true);
        }
        let tenant = if run.tenant == 0 {
            tenants.tenant_at(&tx.rows, run.first)?
        } else {
            run.tenant
        };
        if !is_whole && limits::reached_limit(&tx.rows, id, &sub, tenant)?.is_some() {
            let mut end = run.first + 1;
            let limit = run.end().min(run.first + budget.items_that_fit(tx, 1));
            while end < limit
                && budget.has_remaining(tx)
                && tenants.tenant_at(&tx.rows, end)? == tenant
            {
                tx.rows.charge_rows(1);
                end += 1;
            }
            let part = take_from_ready_run(tx, id, &run, end)?;
            runs::place(tx, id, Run { tenant, ..part })?;
            budget.none_yet = false;
        } else {
            let Some(consumer) = next_consumer(tx, id, &sub, &run)? else {
                return Ok(false);
            };
            let part = take_from_ready_run(tx, id, &run, run.first + 1)?;
            limits::take_token(tx, id, tenant)?;
            lease(
                tx,
                id,
                consumer,
                Run {
                    tenant: if is_whole { 0 } else { tenant },
                    ..part
                },
                budget,
            )?;
            tx.sub(id)?.last_served = consumer;
        }
        limits::unthrottle_tenants(tx)?;
    }
}

/// After the rate or concurrency limits have changed, moves the throttled messages back to the
/// ready index. Returns true if some are left.
pub(super) fn unthrottle_all<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    budget: &mut Allowance,
) -> Result<bool, StoreError> {
    let all = key::of_sub(Table::Throttled, id);
    while tx.sub(id)?.is_rethrottling && budget.has_remaining(tx) {
        let first = tx
            .rows
            .first(&all, &all.end())?
            .map_or(Ok(0), |(row, _)| key::last_u64(&row))?;
        let run = load_run(&tx.rows, id, first)?;
        let part = runs::take(tx, id, &run, run.first, run.end())?;
        runs::place(tx, id, part)?;
        limits::unthrottle_tenants(tx)?;
        budget.none_yet = false;
    }
    Ok(tx.sub(id)?.is_rethrottling)
}

/// The first range of ready messages that is not known to be over a rate or concurrency limit. The
/// range may have no stored row, if it consists of never-delivered messages from the cursor on.
pub(crate) fn next_ready_run(
    rows: &impl Read,
    id: SubId,
    sub: &Sub,
    tail: u64,
) -> Result<Option<Run>, StoreError> {
    let first_in = |table| {
        let all = key::of_sub(table, id);
        Ok::<_, StoreError>(rows.first(&all, &all.end())?.map(|(row, _)| row))
    };
    let unthrottled = if sub.throttled > 0 {
        first_in(Table::Unthrottled)?
    } else {
        None
    };
    let both = first_in(Table::ReadyRun)?.into_iter().chain(unthrottled);
    match both
        .min_by(|one, other| key::delivery_order_suffix(one).cmp(key::delivery_order_suffix(other)))
    {
        // In order `total`, the ready index also lists retrying and blocked messages.
        Some(row) => {
            Ok(Some(load_run(rows, id, key::last_u64(&row)?)?)
                .filter(|run| run.state == State::Ready))
        }
        None => Ok(
            (sub.cursor < tail).then(|| Run::fresh(sub.cursor, tail - sub.cursor, State::Ready))
        ),
    }
}

fn load_run(rows: &impl Read, id: SubId, first: u64) -> Result<Run, StoreError> {
    runs::get(rows, id, first)?
        .ok_or_else(|| StoreError(format!("missing record for the ready messages at {first}")))
}

/// Removes and returns the messages of `run` below the position `end`. `run` is a range of ready
/// messages from [`next_ready_run`].
fn take_from_ready_run<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    run: &Run,
    end: u64,
) -> Result<Run, StoreError> {
    if run.first < tx.sub(id)?.cursor {
        return runs::take(tx, id, run, run.first, end);
    }
    tx.sub(id)?.cursor = end;
    Ok(run.part(run.first, end))
}

/// The next consumer in round-robin order, if it can take this message.
fn next_consumer<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    sub: &Sub,
    run: &Run,
) -> Result<Option<u64>, StoreError> {
    let candidates = if sub.has_total_order() {
        let attached = key::of_sub(
            Table::SubConsumer,
            SubId {
                sub: sub.seat,
                ..id
            },
        );
        Vec::from_iter(
            tx.rows
                .first(&attached, &attached.end())?
                .map(|(row, _)| key::last_u64(&row))
                .transpose()?,
        )
    } else if sub.ranked && !run.is_suspect() {
        highest_priority_waiting(tx, id, sub.last_served, None)?
    } else {
        next_waiting(
            &tx.rows,
            id,
            sub.last_served,
            None,
            if run.is_suspect() { IDLE_SEARCH_MAX } else { 1 },
        )?
    };
    for consumer in candidates {
        let row = tx.consumer(consumer)?;
        if row.sub_id() == id
            && row.free_credit() > 0
            && (!run.is_suspect() || row.outstanding == 0)
        {
            return Ok(Some(consumer));
        }
    }
    Ok(None)
}

/// Reads each message's tenant: the value of the header that groups messages for the subscription's
/// rate and concurrency limits.
pub(crate) struct Tenants {
    id: SubId,
    /// The header that names a message's tenant; empty if the limits apply to the whole
    /// subscription.
    pub(crate) header: String,
    /// The chunk and body that were read last: consecutive messages mostly share them.
    last: Option<(Chunk, Body)>,
}

impl Tenants {
    pub(crate) fn of(rows: &impl Read, id: SubId) -> Result<Self, StoreError> {
        let options: SubOptions = row::get(rows, &key::sub_options(id))?.unwrap_or_default();
        Ok(Self {
            id,
            header: options.limit_per,
            last: None,
        })
    }

    fn tenant_at(&mut self, rows: &impl Read, position: u64) -> Result<u64, StoreError> {
        if self.header.is_empty() {
            return Ok(WHOLE_SUBSCRIPTION);
        }
        let value = self.value_at(rows, position)?;
        Ok(number_of_tenant(&self.header, &value))
    }

    /// The value of a message's tenant header; empty if the message lacks that header.
    pub(crate) fn value_at(
        &mut self,
        rows: &impl Read,
        position: u64,
    ) -> Result<Bytes, StoreError> {
        let (chunk, body) = match self.last.take() {
            Some((chunk, body)) if (chunk.first..chunk.end()).contains(&position) => (chunk, body),
            _ => {
                let chunk = chunk::containing(rows, self.id.queue, position)?;
                let body = chunk::body(rows, self.id.queue, &chunk)?;
                (chunk, body)
            }
        };
        let message = Message::decode(chunk.head(&body, position)?).unwrap_or_default();
        self.last = Some((chunk, body));
        Ok(message
            .values(&self.header)
            .next()
            .cloned()
            .unwrap_or_default())
    }
}
