//! Parks (dead-letters) messages and redrives them.

use std::collections::{BTreeMap, BTreeSet};

use super::complete::{Why, complete};
use super::runs::{self, Run, State};
use super::scan::make_ready;
use super::{lanes, status, trace};
use crate::reply::{Left, LeftHow};
use crate::store::{Store, StoreError};
use crate::tables::{EventKind, LaneId, SubId};
use crate::tx::Tx;

/// Collects what happened to the messages that consumers returned. Lists those that were not
/// requeued. Also records the lowest requeued position for each key, or for the whole subscription
/// in order `total`, because the leases after that position must be revoked.
#[derive(Debug, Default)]
pub(crate) struct Behind {
    /// The lowest requeued position for each key hash. The hash 0 stands for the whole
    /// subscription.
    pub(super) lowest: BTreeMap<u64, u64>,
    pub(crate) left: Vec<Left>,
}

impl Behind {
    pub(crate) fn record_requeued(&mut self, lane: u64, position: u64) {
        let lowest = self.lowest.entry(lane).or_insert(position);
        *lowest = position.min(*lowest);
    }

    pub(super) fn record_not_requeued(&mut self, part: &Run, how: LeftHow) {
        // The count fits in a `u32`, because a lease never has more messages than a consumer's
        // credit.
        let count = part.count as u32;
        match self.left.last_mut() {
            Some(last)
                if last.how == how && last.first_position + u64::from(last.count) == part.first =>
            {
                last.count += count;
            }
            _ => self.left.push(Left {
                first_position: part.first,
                count,
                how,
            }),
        }
    }
}

/// Parks leased messages and, with `whole_key`, the later messages of their keys. `part` must
/// already be removed from the subscription's rows and counters.
pub(crate) fn park<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    part: Run,
    whole_key: bool,
    behind: &mut Behind,
) -> Result<(), StoreError> {
    // Parked messages no longer expire; a user decides what happens to them.
    runs::place(
        tx,
        sub,
        Run {
            state: State::Parked,
            kept: true,
            ..part
        },
    )?;
    status::notify_watchers(tx, sub, &part)?;
    if !tx.sub(sub)?.is_keyed() {
        return Ok(());
    }
    for (position, lane) in lanes::lanes_in_range(&tx.rows, sub.queue, part.first, part.end())? {
        if lane == 0 {
            continue;
        }
        let id = LaneId { sub, lane };
        lanes::remove_lease(tx, id, position)?;
        if whole_key {
            behind.record_requeued(lane, position);
            lanes::park(tx, id)?;
        } else {
            lanes::advance(tx, id)?;
        }
    }
    Ok(())
}

/// Removes the parked or blocked messages `from..to` from the subscription's rows, counters and
/// per-key state.
fn take_parked<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
) -> Result<Run, StoreError> {
    let part = runs::take(tx, sub, run, from, to)?;
    if run.state == State::Blocked && tx.sub(sub)?.is_keyed() {
        for (position, lane) in lanes::lanes_in_range(&tx.rows, sub.queue, from, to)? {
            if lane != 0 {
                lanes::remove(tx, LaneId { sub, lane }, position, State::Blocked)?;
            }
        }
    }
    Ok(part)
}

/// Makes parked messages ready again, and unparks their keys. Returns how many messages are no
/// longer parked.
pub(crate) fn redrive<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
) -> Result<u64, StoreError> {
    let part = take_parked(tx, sub, run, from, to)?;
    trace::record(tx, sub, &part, EventKind::Redriven, "")?;
    let mut freed = part.count;
    let mut keys = BTreeSet::new();
    if tx.sub(sub)?.is_keyed() {
        for (_, lane) in lanes::lanes_in_range(&tx.rows, sub.queue, from, to)? {
            let id = LaneId { sub, lane };
            if lane != 0 && tx.lane(id)?.parked && keys.insert(lane) {
                freed += tx.lane(id)?.waiting;
            }
        }
    }
    make_ready(
        tx,
        sub,
        Run {
            attempt: 1,
            deaths: 0,
            ..part
        },
    )?;
    for lane in keys {
        lanes::unpark(tx, LaneId { sub, lane })?;
    }
    Ok(freed)
}

/// Discards parked messages.
pub(crate) fn discard<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    let part = take_parked(tx, sub, run, from, to)?;
    complete(tx, sub, &part, Why::Discarded)
}

/// Discards one parked message and unparks its key. Returns false if the message is not parked, or
/// counts as parked only because its key is.
pub(crate) fn discard_one<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    position: u64,
) -> Result<bool, StoreError> {
    let run = runs::at(&tx.rows, sub, position)?;
    let Some(run) = run.filter(|run| matches!(run.state, State::Parked | State::Blocked)) else {
        return Ok(false);
    };
    // Read the message's key hash first, because the discard may delete the chunk that stores it.
    let lane = if tx.sub(sub)?.is_keyed() {
        lanes::lane_at(&tx.rows, sub.queue, position)?
    } else {
        0
    };
    discard(tx, sub, &run, position, position + 1)?;
    if lane != 0 {
        lanes::unpark(tx, LaneId { sub, lane })?;
    }
    Ok(true)
}

/// Discards up to `limit` waiting messages of a parked key below `end`, and unparks the key once
/// none is left. Returns how many it discarded.
pub(crate) fn discard_key<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    end: u64,
    limit: u64,
) -> Result<u64, StoreError> {
    let mut discarded = 0;
    let mut from = 0;
    while discarded < limit {
        let next = lanes::waiting_from(&tx.rows, id, from)?.filter(|position| *position < end);
        let Some(position) = next else {
            lanes::unpark(tx, id)?;
            break;
        };
        let run = runs::at(&tx.rows, id.sub, position)?
            .ok_or_else(|| lanes::missing_run_error(id, position))?;
        let part = runs::take(tx, id.sub, &run, position, position + 1)?;
        lanes::remove(tx, id, position, State::Waiting)?;
        complete(tx, id.sub, &part, Why::Discarded)?;
        discarded += 1;
        from = position + 1;
    }
    Ok(discarded)
}
