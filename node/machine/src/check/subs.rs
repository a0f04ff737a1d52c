//! Invariant checks for a subscription's message ranges, counters and delivery order.

use super::lanes;
use super::view::{View, ensure, failed, scan};
use crate::store::Read;
use crate::subs::runs::{self, Run, State};
use crate::tables::row::{Consumer, Sub};
use crate::tables::{SubId, Table, body_sizes, chunk, key, row};

pub(super) fn check(store: &impl Read, view: &mut View, id: SubId) -> Result<(), String> {
    let sub = view.subs[&id];
    let tail = view.queues[&id.queue].next_position;
    let mut runs = Vec::new();
    for (key, value) in scan(store, &key::of_sub(Table::Run, id))? {
        runs.push(Run::decode(&key, value).map_err(failed)?);
    }
    ensure(sub.cursor <= tail, || {
        format!("{id:?}: the read position is past the end of the queue")
    })?;
    check_message_ranges(id, &sub, &runs)?;
    let sum = |of: fn(&State) -> bool| {
        runs.iter()
            .filter(|run| of(&run.state))
            .map(|run| run.count)
            .sum()
    };
    let counted: [u64; 6] = [
        sum(|state| matches!(state, State::Leased { .. })),
        sum(|state| matches!(state, State::Ready)),
        sum(|state| matches!(state, State::Retrying { .. })),
        sum(|state| matches!(state, State::Delayed { .. })),
        sum(|state| matches!(state, State::Parked | State::Blocked)),
        sum(|state| matches!(state, State::Waiting)),
    ];
    let kept = [
        sub.leased,
        sub.returned,
        sub.retrying,
        sub.delayed,
        sub.parked,
        sub.queued,
    ];
    ensure(counted == kept, || {
        format!("{id:?}: message counters by state are {kept:?}, but a recount gives {counted:?}")
    })?;
    let is_suspect = |run: &&Run| {
        run.state == State::Ready && run.is_suspect() && !sub.has_total_order() && run.tenant == 0
    };
    let suspects: u64 = runs.iter().filter(is_suspect).map(|run| run.count).sum();
    ensure(suspects == sub.suspects, || {
        format!(
            "{id:?}: the counter of suspected poison messages is {}, expected {suspects}",
            sub.suspects
        )
    })?;
    let seen_end = sub.scanned_end(tail);
    let bytes = backlog_bytes(store, id, &runs, sub.cursor, seen_end)?;
    let kept = view.queues[&id.queue].bytes_published - sub.bytes_done;
    ensure(bytes == kept, || {
        format!("{id:?}: backlog byte counter is {kept}, expected {bytes}")
    })?;
    let ready = runs
        .iter()
        .filter(|run| matches!(run.state, State::Ready | State::Waiting));
    let bodies = ready.map(|run| body_sizes::sum_range(store, id.queue, run.first, run.end()));
    let bodies = bodies.sum::<Result<u64, _>>().map_err(failed)?;
    ensure(bodies == sub.ready_body_bytes, || {
        format!("{id:?}: {sub:?} has {bodies} bytes of ready bodies")
    })?;
    check_tokens(store, id, &sub, &runs)?;
    check_assignment(store, id, &sub, &runs, seen_end)?;
    lanes::check(store, id, &sub, &runs)?;
    super::options::check_tenants(store, view, id, &sub, &runs)?;
    if sub.unseen_from != 0 {
        let looking = store.get(&key::pending_scan(id)).map_err(failed)?.is_some();
        let waits = view.queues[&id.queue].stable_end() < view.queues[&id.queue].next_position;
        ensure(looking || waits, || {
            format!("{id:?} has messages left to scan, but no scan is scheduled")
        })?;
    }
    for run in runs {
        let index = runs::index_keys(id, &run, sub.has_total_order());
        view.expected
            .extend(index.into_iter().flatten().map(|key| key.to_vec()));
    }
    Ok(())
}

fn check_message_ranges(id: SubId, sub: &Sub, runs: &[Run]) -> Result<(), String> {
    for pair in runs.windows(2) {
        let left = &pair[0];
        let right = &pair[1];
        ensure(left.end() <= right.first, || {
            format!("{id:?}: message ranges {left:?} and {right:?} overlap")
        })?;
        let joinable = left.end() == right.first && left.can_merge_with(right);
        ensure(!joinable, || {
            format!("{id:?}: {left:?} and {right:?} should be one message range")
        })?;
    }
    for run in runs {
        ensure(run.count > 0 && run.first > 0 && run.attempt > 0, || {
            format!("{id:?}: message range {run:?} has a zero count, position or attempt")
        })?;
        ensure(run.end() <= sub.cursor, || {
            format!("{id:?}: message range {run:?} is past the read position")
        })?;
    }
    Ok(())
}

/// The encoded size of all unfinished messages. Fails if any such message is not stored.
fn backlog_bytes(
    store: &impl Read,
    id: SubId,
    runs: &[Run],
    cursor: u64,
    tail: u64,
) -> Result<u64, String> {
    let mut bytes = 0;
    for (from, to) in runs
        .iter()
        .map(|run| (run.first, run.end()))
        .chain([(cursor, tail)])
    {
        let mut at = from;
        while at < to {
            let chunk = chunk::at(store, id.queue, at).map_err(failed)?;
            let chunk = chunk
                .ok_or_else(|| format!("{id:?}: unacknowledged message {at} is not stored"))?;
            let stop = chunk.end().min(to);
            bytes += chunk.bytes(at, stop);
            at = stop;
        }
    }
    Ok(bytes)
}

/// Checks that lease tokens are unique and were issued, and that every consumer with a lease is
/// attached to this subscription (guarantee P4).
fn check_tokens(store: &impl Read, id: SubId, sub: &Sub, runs: &[Run]) -> Result<(), String> {
    let mut spans = Vec::new();
    for run in runs {
        let State::Leased {
            consumer,
            first_token,
            ..
        } = run.state
        else {
            continue;
        };
        spans.push((first_token, first_token + run.count));
        let holder: Option<Consumer> = row::get(store, &key::consumer(consumer)).map_err(failed)?;
        let leaving = || store.get(&key::ended_session(id, consumer)).map_err(failed);
        let here = match holder {
            Some(holder) => holder.sub_id() == id,
            None => leaving()?.is_some(),
        };
        ensure(here, || {
            format!("{id:?}: messages {run:?} are leased to a detached consumer")
        })?;
    }
    spans.sort_unstable();
    for pair in spans.windows(2) {
        ensure(pair[0].1 <= pair[1].0, || {
            format!("{id:?}: lease token ranges {pair:?} overlap")
        })?;
    }
    let last = spans.last().map_or(1, |span| span.1);
    ensure(last <= sub.next_token, || {
        format!(
            "{id:?}: a lease has a token that was never issued (the next is {})",
            sub.next_token
        )
    })
}

/// Checks that every deliverable message has been leased, and that in order `total` only one
/// consumer holds leases (guarantee P3).
fn check_assignment(
    store: &impl Read,
    id: SubId,
    sub: &Sub,
    runs: &[Run],
    seen_end: u64,
) -> Result<(), String> {
    for reached in [false, true] {
        if store
            .get(&key::unassigned(reached, id))
            .map_err(failed)?
            .is_some()
        {
            return Ok(()); // the next entry continues the assignment
        }
    }
    if sub.limits.is_some() {
        return super::options::check_deliveries(store, id, sub, seen_end);
    }
    let attached = scan(
        store,
        &key::of_sub(
            Table::SubConsumer,
            SubId {
                sub: sub.seat,
                ..id
            },
        ),
    )?;
    if !sub.has_total_order() {
        // While some messages are suspected of crashing consumers, the oldest consumer is reserved
        // for those messages. That consumer may be idle although other messages are ready.
        let aside = u32::from(sub.suspects > 0);
        let ready = sub.returned - sub.suspects + (seen_end - sub.cursor);
        ensure(
            ready == 0 || sub.waiting <= aside || sub.is_stopped(),
            || {
                format!(
                    "{id:?}: {ready} messages are ready while {} consumers wait",
                    sub.waiting
                )
            },
        )?;
        for (row, _) in attached
            .iter()
            .take(16)
            .filter(|_| sub.suspects > 0 && !sub.is_stopped())
        {
            let consumer = key::last_u64(row).map_err(failed)?;
            let its: Option<Consumer> =
                row::get(store, &key::consumer(consumer)).map_err(failed)?;
            let idle = its.is_some_and(|row| {
                row.sub_id() == id && row.outstanding == 0 && row.free_credit() > 0
            });
            ensure(!idle || attached.len() > 16, || {
                format!(
                    "{id:?}: suspected poison messages are ready while consumer {consumer} is idle"
                )
            })?;
        }
        return Ok(());
    }
    let Some((first, _)) = attached.first() else {
        return Ok(());
    };
    let active = key::last_u64(first).map_err(failed)?;
    let foreign = runs
        .iter()
        .find(|run| matches!(run.state, State::Leased { consumer, .. } if consumer != active));
    ensure(foreign.is_none(), || {
        format!(
            "{id:?}: messages {foreign:?} are not leased to the single active consumer {active}"
        )
    })?;
    let row: Option<Consumer> = row::get(store, &key::consumer(active)).map_err(failed)?;
    let in_order = |run: &&Run| {
        !matches!(
            run.state,
            State::Leased { .. } | State::Delayed { .. } | State::Parked
        )
    };
    let holds_some = row.as_ref().is_some_and(|row| row.outstanding > 0);
    let next_is_ready = match runs.iter().find(in_order) {
        Some(run) => run.state == State::Ready && !(run.is_suspect() && holds_some),
        None => sub.cursor < seen_end,
    };
    // After a seek or purge, a consumer gets no messages until it has migrated to the
    // subscription's new id, so it may be idle.
    let idle = row.is_some_and(|row| row.sub_id() == id && row.free_credit() > 0)
        && next_is_ready
        && !sub.is_stopped();
    ensure(!idle, || {
        format!("{id:?}: the next message is ready while consumer {active} waits")
    })
}
