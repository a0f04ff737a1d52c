//! Handles leases that end without an acknowledgement: decides the next state of their messages and
//! of the messages leased after them.

use quorate_simpoint::{Bug, planted};

use super::complete::{Why, complete, complete_all};
use super::park::{self, Behind};
use super::runs::{self, Run, State};
use super::{failures, forward, lanes, status, trace};
use crate::command::{Away, ForwardOn, OnExhausted};
use crate::effect::Effect;
use crate::message::EXPIRES;
use crate::reply::LeftHow;
use crate::store::{Store, StoreError};
use crate::tables::{EventKind, LaneId, SubId, chunk};
use crate::tx::Tx;

/// When failed messages are ready again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryTime {
    At(u64),
    Now,
    /// The messages are ready again immediately, because their lease expired.
    Expired,
}

/// How leased messages failed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failed<'a> {
    pub(crate) again: RetryTime,
    /// The failure reason; may be empty.
    pub(crate) reason: &'a str,
}

/// Requeues failed messages, or applies the `on_exhausted` policy if they have no attempts left.
/// `part` must already be removed from the subscription's rows and counters.
pub(crate) fn fail<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    mut part: Run,
    failed: Failed<'_>,
    behind: &mut Behind,
) -> Result<(), StoreError> {
    let row = tx.sub(sub)?;
    row.counts.failed += part.count;
    let settings = row.settings;
    let is_reported = row.forwards || row.keep_status_ms != 0 || row.return_addresses > 0;
    failures::record(tx, sub, &mut part, failed.reason)?;
    if settings.max_attempts == 0 || part.attempt < settings.max_attempts {
        let state = match failed.again {
            RetryTime::At(at_ms) => State::Retrying { at_ms },
            RetryTime::Now | RetryTime::Expired => State::Ready,
        };
        let attempt = part.attempt.saturating_add(1);
        // The consumer was alive when the message failed, so reset the message's count of
        // consecutive consumer deaths.
        return requeue_or_expire(
            tx,
            sub,
            Run {
                attempt,
                deaths: 0,
                ..part
            },
            state,
            behind,
        );
    }
    // Record the failure reason only if someone can read it later. The reason of a discarded
    // message is visible only in a forwarded copy, a status or a workflow step's outcome.
    if failed.again == RetryTime::Expired
        && (settings.on_exhausted() != OnExhausted::Discard || is_reported)
    {
        failures::record(tx, sub, &mut part, "lease expired")?;
    }
    apply_exhausted_policy(tx, sub, part, behind)
}

/// Requeues the messages of a consumer that died or was cut off, without counting an attempt. After
/// repeated consumer deaths, a message is delivered in isolation. If its consumers still die, the
/// message is treated as out of attempts.
pub(crate) fn handle_death<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    mut part: Run,
    behind: &mut Behind,
) -> Result<(), StoreError> {
    if part.is_suspect() {
        failures::record(tx, sub, &mut part, "its consumer died")?;
    }
    part.deaths = part.deaths.saturating_add(1);
    match part.deaths < tx.sub(sub)?.settings.max_deaths {
        true => requeue_or_expire(tx, sub, part, State::Ready, behind),
        false => apply_exhausted_policy(tx, sub, part, behind),
    }
}

fn apply_exhausted_policy<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    part: Run,
    behind: &mut Behind,
) -> Result<(), StoreError> {
    let on_exhausted = tx.sub(sub)?.settings.on_exhausted();
    match on_exhausted {
        OnExhausted::Block => requeue_or_expire(tx, sub, part, State::Blocked, behind),
        OnExhausted::Discard => {
            forward::schedule_copies(tx, sub, &part, ForwardOn::Exhausted)?;
            behind.record_not_requeued(&part, LeftHow::Discarded);
            complete_leased(tx, sub, &part, Why::Discarded)
        }
        OnExhausted::ParkKey | OnExhausted::Park | OnExhausted::Unspecified => {
            forward::schedule_copies(tx, sub, &part, ForwardOn::Exhausted)?;
            behind.record_not_requeued(&part, LeftHow::Parked);
            trace::record(tx, sub, &part, EventKind::Parked, "")?;
            park::park(tx, sub, part, on_exhausted == OnExhausted::ParkKey, behind)
        }
    }
}

/// Requeues leased messages at their original place in the order. Those past their time to live
/// expire instead.
pub(crate) fn requeue_or_expire<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    part: Run,
    state: State,
    behind: &mut Behind,
) -> Result<(), StoreError> {
    let now_ms = tx.now_ms;
    let mut at = part.first;
    let mut gone = Vec::new();
    while at < part.end() {
        let chunk = chunk::containing(&tx.rows, sub.queue, at)?;
        let stop = chunk.end().min(part.end());
        let is_over = |position| {
            !part.kept && chunk.has(EXPIRES) && (1..=now_ms).contains(&chunk.expires_ms(position))
        };
        while at < stop {
            let over = is_over(at);
            let to = (at + 1..stop)
                .find(|position| is_over(*position) != over)
                .unwrap_or(stop);
            let piece = part.part(at, to);
            if over {
                behind.record_not_requeued(&piece, LeftHow::Expired);
                remove_from_lanes(tx, sub, &piece)?;
                gone.push((piece, Why::Expired));
            } else {
                if state == State::Blocked {
                    behind.record_not_requeued(&piece, LeftHow::Blocked);
                    forward::schedule_copies(tx, sub, &piece, ForwardOn::Exhausted)?;
                    trace::record(tx, sub, &piece, EventKind::Parked, "")?;
                    status::notify_watchers(tx, sub, &piece)?;
                }
                // Messages that are parked in place (blocked) no longer expire; a user decides what
                // happens to them.
                let kept = piece.kept || state == State::Blocked;
                requeue_part(tx, sub, Run { kept, ..piece }, state, behind)?;
            }
            at = to;
        }
    }
    complete_all(tx, sub, &gone)
}

fn requeue_part<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    piece: Run,
    state: State,
    behind: &mut Behind,
) -> Result<(), StoreError> {
    let row = tx.sub(sub)?;
    if !row.is_keyed() {
        if row.has_total_order() {
            behind.record_requeued(0, piece.first);
        }
        return runs::place(tx, sub, Run { state, ..piece });
    }
    for (position, lane) in lanes::lanes_in_range(&tx.rows, sub.queue, piece.first, piece.end())? {
        let single = Run {
            first: position,
            count: 1,
            state,
            ..piece
        };
        if lane == 0 {
            runs::place(tx, sub, single)?;
            continue;
        }
        let id = LaneId { sub, lane };
        behind.record_requeued(lane, position);
        lanes::remove_lease(tx, id, position)?;
        let state = if state == State::Ready {
            State::Waiting
        } else {
            state
        };
        lanes::enqueue_message(tx, id, Run { state, ..single })?;
        lanes::advance(tx, id)?;
    }
    Ok(())
}

/// Marks leased messages as done. `part` must already be removed from the subscription's rows and
/// counters.
pub(crate) fn complete_leased<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    part: &Run,
    why: Why,
) -> Result<(), StoreError> {
    remove_from_lanes(tx, sub, part)?;
    complete(tx, sub, part, why)
}

/// Removes finished leased messages from their keys' ordering state, and makes each key's next
/// message deliverable.
fn remove_from_lanes<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    part: &Run,
) -> Result<(), StoreError> {
    if !tx.sub(sub)?.is_keyed() {
        return Ok(());
    }
    for (position, lane) in lanes::lanes_in_range(&tx.rows, sub.queue, part.first, part.end())? {
        if lane != 0 {
            lanes::finish(tx, LaneId { sub, lane }, position)?;
        }
    }
    Ok(())
}

/// Preserves the delivery order after a requeue, by revoking the leases that `consumer` holds on
/// later messages. Revoking a lease does not count as a failed attempt, unless `expiring` is set
/// and that lease has expired too.
pub(crate) fn revoke_behind<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    consumer: u64,
    behind: &Behind,
    expiring: bool,
) -> Result<(), StoreError> {
    let now_ms = tx.now_ms;
    for (lane, lowest) in &behind.lowest {
        let lane = *lane;
        let lowest = *lowest;
        let held = match lane {
            0 => runs::held_by(&tx.rows, sub, consumer, lowest, u64::MAX)?,
            lane => leases_after(tx, LaneId { sub, lane }, lowest)?,
        };
        for run in held {
            let over = expiring
                && matches!(run.state, State::Leased { deadline_ms, .. } if deadline_ms <= now_ms);
            if over || !(expiring && planted(Bug::RunNotRevoked)) {
                revoke(tx, sub, &run, over)?;
            }
        }
    }
    Ok(())
}

/// The leased messages of a key after the position `lowest`, each as a range of one message.
fn leases_after<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    lowest: u64,
) -> Result<Vec<Run>, StoreError> {
    let leased = tx.lane(id)?.leased.clone();
    let mut found = Vec::new();
    for position in leased.into_iter().filter(|position| *position > lowest) {
        let run = runs::at(&tx.rows, id.sub, position)?
            .ok_or_else(|| lanes::missing_run_error(id, position))?;
        found.push(run.part(position, position + 1));
    }
    Ok(found)
}

/// Revokes the leases on a range of messages. If `over` is set, they have expired, which counts as
/// a failure. The caller handles the leases on later messages.
fn revoke<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    part: &Run,
    over: bool,
) -> Result<(), StoreError> {
    let run = runs::at(&tx.rows, sub, part.first)?.ok_or_else(|| {
        StoreError(format!(
            "{sub:?} has no delivery state for message {}",
            part.first
        ))
    })?;
    let Some((consumer, lease)) = part.lease(sub) else {
        return Ok(());
    };
    let taken = runs::take(tx, sub, &run, part.first, part.end())?;
    tx.effects.push(Effect::Revoked {
        consumer,
        lease,
        is_removed: false,
    });
    let mut behind = Behind::default(); // unused: the caller visits all later leases
    let kind = if over {
        EventKind::LeaseExpired
    } else {
        EventKind::Revoked
    };
    trace::record(tx, sub, &taken, kind, "")?;
    match over {
        true => handle_expired(tx, sub, consumer, taken, &mut behind),
        false => requeue_or_expire(tx, sub, taken, State::Ready, &mut behind),
    }
}

/// Handles expired leases. They count as a failed attempt only if the consumer is connected.
fn handle_expired<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    consumer: u64,
    taken: Run,
    behind: &mut Behind,
) -> Result<(), StoreError> {
    match tx.find_consumer(consumer)?.map(|row| row.away()) {
        Some(Away::No) => fail(tx, sub, taken, EXPIRED, behind),
        Some(Away::Lost) => handle_death(tx, sub, taken, behind),
        // Count neither a failed attempt nor a consumer death. Either it is unknown whether the
        // consumer is alive, or its session has ended and this lease was not released yet.
        Some(Away::Unheard) | None => requeue_or_expire(tx, sub, taken, State::Ready, behind),
    }
}

const EXPIRED: Failed<'_> = Failed {
    again: RetryTime::Expired,
    reason: "",
};

/// Expires the leases in `run` below the position `to`, and revokes the later leases in the same
/// ordering scope.
pub(crate) fn expire<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    to: u64,
) -> Result<(), StoreError> {
    let Some((consumer, lease)) = run.part(run.first, to).lease(sub) else {
        return Ok(());
    };
    let taken = runs::take(tx, sub, run, run.first, to)?;
    tx.effects.push(Effect::Revoked {
        consumer,
        lease,
        is_removed: false,
    });
    let mut behind = Behind::default();
    trace::record(tx, sub, &taken, EventKind::LeaseExpired, "")?;
    handle_expired(tx, sub, consumer, taken, &mut behind)?;
    revoke_behind(tx, sub, consumer, &behind, true)
}
