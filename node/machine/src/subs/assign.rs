//! Assigns ready messages to consumers. Runs once per affected subscription after an entry's
//! commands.
//!
//! Order `none`: requeued messages go first, by position, and then those that were never delivered.
//! Consumers with credit left are served round-robin by id. Each gets at most its share of the
//! available messages, rounded up, so that a consumer with a large credit cannot take all of a
//! small backlog. Messages left over because some consumers had less credit than their share are
//! distributed again in the same way. A round includes only the waiting consumers with the highest
//! priority.
//!
//! Order `key` works like order `none`, but uses only each key's next deliverable message. Before
//! each round, a consumer that holds messages of a key gets more of that key.
//!
//! A message is suspect if consumers died while holding it. It is delivered in isolation: to a
//! consumer that holds nothing, and that gets nothing else until it settles the message. While
//! there are suspect messages, the consumer that attached first gets no others, so that at least
//! one consumer becomes idle.
//!
//! Order `total`: only the consumer that attached first is served, with the lowest unleased message
//! in the order. If that message is waiting for a retry or is blocked, it holds up all later ones.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use super::runs::{self, Run, State};
use super::{lanes, limits, throttle, trace};
use crate::effect::Effect;
use crate::limits::ASSIGN_ROWS_MIN;
use crate::store::{Read, Store, StoreError};
use crate::tables::chunk::count_to_reach_bytes;
use crate::tables::{EventKind, Key, LaneId, SubId, Table, key};
use crate::tx::Tx;
use crate::versions::BATCHED;
use crate::work::{Kind, rows_per_message};

/// The maximum number of consumers to examine when looking for an idle one to take a suspected
/// poison message.
pub(super) const IDLE_SEARCH_MAX: u64 = 16;
/// The minimum cost of leasing messages to one more consumer, in rows of the work budget.
const ROWS_PER_LEASE: u64 = 8;

/// Assigns messages to consumers. Serves the subscriptions that earlier Raft entries had no work
/// budget left for, then those that this entry changed. Assignment gets a minimum budget even if
/// the entry has spent its own. Every subscription is served once before any is served again.
pub(crate) fn assign_all<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    limits::unthrottle_tenants(tx)?;
    let all = key::all_unassigned();
    let mut budget = Allowance {
        until: tx.capped_row_limit(ASSIGN_ROWS_MIN),
        none_yet: true,
    };
    let mut done = BTreeSet::new();
    // Usually no subscription is left over from earlier entries. `some_left` then becomes false,
    // which saves a lookup per subscription below.
    let mut some_left = true;
    while budget.has_remaining(tx) {
        // Subscriptions that assignment has not reached yet sort before those that it has already
        // served.
        let Some((row, _)) = tx.rows.first(&all, &all.end())? else {
            some_left = false;
            break;
        };
        let id = key::Fields::of(&row).sub()?;
        if done.contains(&id) {
            break; // all of them had a turn
        }
        tx.rows.delete(&Key::read(&row)?)?;
        if tx.find_sub(id)?.is_some() {
            done.insert(id);
            assign(tx, id, &mut budget, true)?;
        }
    }
    for id in tx.take_dirty().difference(&done) {
        if !some_left || !has_leftover_assignment(tx, *id)? {
            assign(tx, *id, &mut budget, false)?;
        }
    }
    Ok(())
}

/// Whether an earlier entry ran out of budget before assigning all of this subscription's messages,
/// and the subscription has not been served since.
fn has_leftover_assignment<S: Store>(tx: &Tx<'_, S>, id: SubId) -> Result<bool, StoreError> {
    let left = |reached| Ok::<_, StoreError>(tx.rows.get(&key::unassigned(reached, id))?.is_some());
    Ok(left(true)? || left(false)?)
}

/// An entry's work budget for assigning messages.
pub(super) struct Allowance {
    until: u64,
    /// Whether this Raft entry has assigned nothing yet. Its first assignment is allowed regardless
    /// of the budget.
    pub(super) none_yet: bool,
}

impl Allowance {
    pub(super) fn has_remaining<S: Store>(&self, tx: &Tx<'_, S>) -> bool {
        self.none_yet || tx.rows.touched() < self.until
    }

    /// How many items of `rows_each` rows fit in the budget; at least one.
    pub(super) fn items_that_fit<S: Store>(&self, tx: &Tx<'_, S>, rows_each: u64) -> u64 {
        (self.until.saturating_sub(tx.rows.touched()) / rows_each).max(1)
    }
}

/// Leases a subscription's messages within the budget. If some remain, marks the subscription for
/// the next Raft entry. `was_left` means that an earlier entry set that mark. The subscription may
/// have been deleted.
fn assign<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    budget: &mut Allowance,
    was_left: bool,
) -> Result<(), StoreError> {
    let Some(sub) = *tx.find_sub(id)? else {
        return Ok(());
    };
    let tail = sub.scanned_end(tx.queue(id.queue)?.next_position);
    let reached = budget.has_remaining(tx);
    let is_over = sub.waiting == 0 || sub.is_stopped();
    let stopped = !is_over
        && match reached {
            true if sub.is_rethrottling && throttle::unthrottle_all(tx, id, budget)? => true,
            true if sub.limits.is_some() => throttle::assign_within_limits(tx, id, tail, budget)?,
            true if sub.has_total_order() => assign_in_total_order(tx, id, tail, budget)?,
            true => assign_round_robin(tx, id, tail, budget)?,
            false => true,
        };
    let first_token = sub.next_token.max(tx.numbers_from()?);
    let given = tx.sub(id)?.next_token.saturating_sub(first_token);
    let more = stopped && may_assign_more(tx, id, tail)?;
    if more {
        tx.rows.put(&key::unassigned(given > 0, id), Bytes::new())?;
    }
    if more || was_left {
        tx.record_step(Kind::Assigned, id, u64::from(more), given);
    }
    Ok(())
}

/// Whether the subscription may have a deliverable message and a consumer with credit for it.
fn may_assign_more<S: Store>(tx: &mut Tx<'_, S>, id: SubId, tail: u64) -> Result<bool, StoreError> {
    let sub = tx.sub(id)?;
    let offered = sub.returned + tail.saturating_sub(sub.cursor);
    Ok(sub.waiting > 0 && (offered > 0 || sub.settings.per_key_inflight > 1))
}

/// Assigns messages round-robin, for the orders `none` and `key`. Returns whether the budget ran
/// out.
fn assign_round_robin<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    tail: u64,
    budget: &mut Allowance,
) -> Result<bool, StoreError> {
    if assign_suspects(tx, id, budget)? {
        return Ok(true);
    }
    let set_aside = reserved_for_suspects(tx, id)?;
    loop {
        if assign_to_key_holders(tx, id, set_aside, budget)? {
            return Ok(true);
        }
        let sub = *tx.sub(id)?;
        let mut left = sub.non_suspect_ready() + tail.saturating_sub(sub.cursor);
        let waiting = sub.waiting.saturating_sub(set_aside.is_some().into());
        if left == 0 || waiting == 0 {
            return Ok(false);
        }
        if !budget.has_remaining(tx) {
            return Ok(true);
        }
        let preferred = if sub.ranked {
            Some(highest_priority_waiting(
                tx,
                id,
                sub.last_served,
                set_aside,
            )?)
        } else {
            None
        };
        let waiting = preferred
            .as_ref()
            .map_or_else(|| waiting.into(), |all| all.len() as u64);
        let share = left.div_ceil(waiting);
        // A round serves each waiting consumer at most once, and only as many as the budget allows.
        let wanted = left.min(waiting);
        let some = budget.items_that_fit(tx, ROWS_PER_LEASE).min(wanted);
        let served = preferred.map_or_else(
            || next_waiting(&tx.rows, id, sub.last_served, set_aside, some),
            Ok,
        )?;
        for consumer in served.into_iter().take(some as usize) {
            let take = tx.consumer(consumer)?.free_credit().min(share).min(left);
            let given = lease_available(tx, id, consumer, take, tail, &mut *budget)?;
            if given > 0 {
                tx.sub(id)?.last_served = consumer;
            }
            left -= given;
            if given < take && !budget.has_remaining(tx) {
                return Ok(true);
            }
            if left == 0 {
                break;
            }
        }
        if some < wanted {
            return Ok(true);
        }
    }
}

/// Lists the highest-priority consumers among those with credit left, in the round-robin order of
/// [`next_waiting`].
pub(super) fn highest_priority_waiting<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    last: u64,
    except: Option<u64>,
) -> Result<Vec<u64>, StoreError> {
    let mut all = Vec::new();
    for consumer in next_waiting(&tx.rows, id, last, except, u64::MAX)? {
        all.push((tx.consumer(consumer)?.priority, consumer));
    }
    let highest = all.iter().map(|(priority, _)| *priority).max();
    Ok(all
        .into_iter()
        .filter(|(priority, _)| Some(*priority) == highest)
        .map(|(_, one)| one)
        .collect())
}

/// Leases suspected poison messages, one to each idle consumer. Returns whether the work budget ran
/// out.
fn assign_suspects<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    budget: &mut Allowance,
) -> Result<bool, StoreError> {
    while let Some(run) = if tx.sub(id)?.suspects > 0 {
        runs::first_suspect(&tx.rows, id)?
    } else {
        None
    } {
        let sub = *tx.sub(id)?;
        let first = reserved_for_suspects(tx, id)?;
        let mut idle = None;
        let others = match sub.waiting {
            0 => Vec::new(),
            _ => next_waiting(&tx.rows, id, sub.last_served, None, IDLE_SEARCH_MAX)?,
        };
        for consumer in first.into_iter().chain(others) {
            if tx.consumer(consumer)?.outstanding == 0 {
                idle = Some(consumer);
                break;
            }
        }
        let Some(consumer) = idle else {
            return Ok(false);
        };
        if !budget.has_remaining(tx) {
            return Ok(true);
        }
        lease_ready(tx, id, consumer, &run, 1, budget)?;
        tx.sub(id)?.last_served = consumer;
    }
    Ok(false)
}

/// While there are suspected poison messages, returns the consumer that is reserved for them: the
/// oldest one with a nonzero credit. `None` if all of that consumer's credit is in use.
fn reserved_for_suspects<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
) -> Result<Option<u64>, StoreError> {
    if tx.sub(id)?.suspects == 0 {
        return Ok(None);
    }
    let attached = key::of_sub(
        Table::SubConsumer,
        SubId {
            sub: tx.sub(id)?.seat,
            ..id
        },
    );
    let mut from = attached.clone();
    for _ in 0..IDLE_SEARCH_MAX {
        let Some((row, _)) = tx.rows.first(&from, &attached.end())? else {
            break;
        };
        let consumer = key::last_u64(&row)?;
        let its = tx.consumer(consumer)?;
        if its.sub_id() == id && its.credit > 0 && !its.standby {
            return Ok((its.free_credit() > 0).then_some(consumer));
        }
        from = Key::read(&row)?.next();
    }
    Ok(None)
}

/// Gives each consumer in turn more messages of the keys that it already holds leases for, lowest
/// position first. Skips the consumer `set_aside`. Returns whether the budget ran out.
fn assign_to_key_holders<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    set_aside: Option<u64>,
    budget: &mut Allowance,
) -> Result<bool, StoreError> {
    if tx.sub(id)?.settings.per_key_inflight <= 1 {
        return Ok(false);
    }
    let all = key::of_sub(Table::Next, id);
    let mut from = all.clone();
    while let Some((row, value)) = tx.rows.first(&from, &all.end())? {
        let mut fields = key::Fields::of(&row);
        let position = fields.u64()?;
        let consumer = fields.u64()?;
        // A consumer whose session has ended gets no more messages of its keys, even though its
        // leases are not released yet.
        if set_aside == Some(consumer)
            || tx
                .find_consumer(consumer)?
                .is_none_or(|row| row.free_credit() == 0)
        {
            from = key::next_for_consumer(id, consumer).end();
            continue;
        }
        if !budget.has_remaining(tx) {
            return Ok(true);
        }
        let lane = u64::from_be_bytes(
            value[..]
                .try_into()
                .map_err(|_| StoreError("a key hash is not 8 bytes".into()))?,
        );
        let run = runs::at(&tx.rows, id, position)?
            .ok_or_else(|| lanes::missing_run_error(LaneId { sub: id, lane }, position))?;
        if run.is_suspect() {
            from = Key::read(&row)?.next(); // a suspect waits until its key has no holder
            continue;
        }
        let part = runs::take(tx, id, &run, position, position + 1)?;
        lease(tx, id, consumer, part, budget)?;
    }
    Ok(false)
}

/// Returns up to `limit` waiting consumers in round-robin order, starting after `last` and skipping
/// `except`.
pub(super) fn next_waiting(
    rows: &impl Read,
    id: SubId,
    last: u64,
    except: Option<u64>,
    limit: u64,
) -> Result<Vec<u64>, StoreError> {
    let all = key::of_sub(Table::Waiting, id);
    let split = key::waiting(id, last).next();
    let mut found = Vec::new();
    for (start, to) in [(split.clone(), all.end()), (all, split)] {
        let mut from = start;
        while (found.len() as u64) < limit {
            let Some((key, _)) = rows.first(&from, &to)? else {
                break;
            };
            found.extend(Some(key::last_u64(&key)?).filter(|consumer| Some(*consumer) != except));
            from = key::Key::read(&key)?.next();
        }
    }
    if found.is_empty() {
        return Err(StoreError(format!(
            "{id:?} has a nonzero waiting counter but no waiting consumer"
        )));
    }
    Ok(found)
}

/// Leases up to `take` available messages, lowest first, within the budget and the consumer's byte
/// credit. Returns how many.
fn lease_available<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    consumer: u64,
    mut take: u64,
    tail: u64,
    budget: &mut Allowance,
) -> Result<u64, StoreError> {
    let wanted = take;
    while take > 0 && budget.has_remaining(tx) && tx.consumer(consumer)?.free_credit() > 0 {
        let sub = *tx.sub(id)?;
        let run = match sub.non_suspect_ready() {
            0 => None,
            _ => runs::first_ready(&tx.rows, id, 0)?,
        };
        take -= match run {
            // In order `key`, each message is leased separately, so the work budget limits how many
            // are leased.
            Some(run) => {
                let limit = if sub.is_keyed() {
                    take.min(budget.items_that_fit(tx, rows_per_message(true)))
                } else {
                    take
                };
                lease_ready(tx, id, consumer, &run, limit, budget)?.count
            }
            None => {
                lease_never_delivered(
                    tx,
                    id,
                    consumer,
                    take.min(tail.saturating_sub(sub.cursor)),
                    budget,
                )?
                .count
            }
        };
    }
    Ok(wanted - take)
}

/// Assigns messages for order `total`. Returns whether the budget ran out.
fn assign_in_total_order<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    tail: u64,
    budget: &mut Allowance,
) -> Result<bool, StoreError> {
    let attached = key::of_sub(
        Table::SubConsumer,
        SubId {
            sub: tx.sub(id)?.seat,
            ..id
        },
    );
    let Some((key, _)) = tx.rows.first(&attached, &attached.end())? else {
        return Ok(false);
    };
    let active = key::last_u64(&key)?;
    let row = tx.consumer(active)?;
    // After a seek or purge, a consumer gets nothing until it has migrated to the subscription's
    // new id. It still stays first in line.
    let mut free = if row.sub_id() == id {
        row.free_credit()
    } else {
        0
    };
    let mut next = 0;
    while free > 0 {
        if !budget.has_remaining(tx) {
            return Ok(true);
        }
        let sub = *tx.sub(id)?;
        let run = match sub.returned + sub.retrying + sub.parked {
            0 => None,
            _ => runs::first_ready(&tx.rows, id, next)?,
        };
        let leased = match run {
            Some(run) if run.state == State::Ready && run.is_suspect() => {
                if tx.consumer(active)?.outstanding > 0 {
                    break;
                }
                lease_ready(tx, id, active, &run, 1, budget)?
            }
            Some(run) if run.state == State::Ready => {
                lease_ready(tx, id, active, &run, free, budget)?
            }
            Some(Run {
                state: State::Retrying { .. },
                ..
            }) if planted(Bug::OrderLostOnRetry) => {
                next = run.map_or(next, |run| run.end());
                continue;
            }
            Some(_) => break,
            None if sub.cursor < tail => {
                lease_never_delivered(tx, id, active, free.min(tail - sub.cursor), budget)?
            }
            None => break,
        };
        free = (free - leased.count).min(tx.consumer(active)?.free_credit());
        next = leased.end();
    }
    Ok(false)
}

/// How many of the `count` messages from `first` on fit in a consumer's byte credit. The last one
/// may exceed it.
fn count_within_byte_credit<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    consumer: u64,
    first: u64,
    count: u64,
) -> Result<u64, StoreError> {
    let left = tx.consumer(consumer)?.free_bytes();
    if planted(Bug::CreditIgnored) {
        Ok(count)
    } else {
        count_to_reach_bytes(&tx.rows, id.queue, first, count, left)
    }
}

/// Leases up to `limit` messages from the front of a run (range) of ready messages.
fn lease_ready<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    consumer: u64,
    run: &Run,
    limit: u64,
    budget: &mut Allowance,
) -> Result<Run, StoreError> {
    let end =
        run.first + count_within_byte_credit(tx, id, consumer, run.first, run.count.min(limit))?;
    let part = runs::take(tx, id, run, run.first, end)?;
    lease(tx, id, consumer, part, budget)
}

/// Leases `count` messages that were never delivered: those from the subscription's cursor on.
fn lease_never_delivered<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    consumer: u64,
    count: u64,
    budget: &mut Allowance,
) -> Result<Run, StoreError> {
    if count == 0 {
        return Err(StoreError(format!(
            "{id:?} has a nonzero ready counter but no ready message"
        )));
    }
    let first = tx.sub(id)?.cursor;
    let count = count_within_byte_credit(tx, id, consumer, first, count)?;
    tx.sub(id)?.cursor += count;
    // There is no per-key state to update: a message at or after the cursor has no key, or the
    // order ignores keys.
    budget.none_yet = false;
    lease_run(tx, id, consumer, Run::fresh(first, count, State::Ready))
}

/// Leases a range of messages to a consumer. The caller must already have removed the range from
/// the subscription's rows and counters.
pub(super) fn lease<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    consumer: u64,
    part: Run,
    budget: &mut Allowance,
) -> Result<Run, StoreError> {
    budget.none_yet = false;
    let run = lease_run(tx, id, consumer, part)?;
    let sub = tx.sub(id)?;
    let is_keyed = sub.is_keyed();
    let has_several = sub.settings.per_key_inflight > 1;
    if is_keyed && (has_several || tx.version < BATCHED) {
        for (position, lane) in lanes::lanes_in_range(&tx.rows, id.queue, run.first, run.end())? {
            if lane != 0 {
                lanes::record_lease(tx, LaneId { sub: id, lane }, position, consumer)?;
            }
        }
    }
    Ok(run)
}

fn lease_run<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    consumer: u64,
    part: Run,
) -> Result<Run, StoreError> {
    let now_ms = tx.now_ms;
    let from = tx.numbers_from()?;
    let sub = tx.sub(id)?;
    sub.next_token = sub.next_token.max(from);
    let first_token = sub.next_token;
    if !(planted(Bug::TokenReused) && part.attempt > 1) {
        sub.next_token += part.count;
    }
    let deadline_ms = now_ms.saturating_add(sub.settings.lease_ms);
    let leases = (part.leases.min(2) + u32::from(tx.version >= crate::versions::EXCHANGES)).min(2);
    let run = Run {
        state: State::Leased {
            consumer,
            first_token,
            deadline_ms,
        },
        leases,
        ..part
    };
    runs::write(tx, id, &run)?;
    runs::add_to_counters(tx, id, &run)?;
    if let Some((consumer, lease)) = run.lease(id) {
        tx.effects.push(Effect::Assigned { consumer, lease });
    }
    trace::record(tx, id, &run, EventKind::Leased, "")?;
    Ok(run)
}
