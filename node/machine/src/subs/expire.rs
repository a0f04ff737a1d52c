//! Expires messages whose time to live has elapsed.

use super::complete::{Why, record_completion, remove_part};
use super::lanes;
use super::runs::{self, Run, State};
use super::scan::move_tail_to_run;
use crate::store::{Store, StoreError};
use crate::tables::{LaneId, SubId};
use crate::tx::Tx;

/// Expires the messages in `from..to`. Leased ones expire when they are requeued, and parked ones
/// never do. The caller must then delete any chunks that are no longer needed.
pub(crate) fn expire<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    let tail = tx.queue(sub.queue)?.next_position;
    // Stop at the end of the scanned messages. Later ones expire when the subscription scans them.
    let to = to.min(tx.sub(sub)?.scanned_end(tail));
    let cursor = tx.sub(sub)?.cursor;
    let mut at = from;
    while at < to.min(cursor) {
        let run = runs::at_or_after(&tx.rows, sub, at)?;
        let Some(run) = run.filter(|run| run.first < to) else {
            break;
        };
        let stop = run.end().min(to);
        expire_part(tx, sub, &run, at.max(run.first), stop)?;
        at = stop;
    }
    let at = from.max(cursor);
    if at < to {
        move_tail_to_run(tx, sub, at)?;
        tx.sub(sub)?.cursor = to;
        record_completion(
            tx,
            sub,
            &Run::fresh(at, to - at, State::Ready),
            Why::Expired,
        )?;
    }
    Ok(())
}

fn expire_part<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    let keyed = tx.sub(sub)?.is_keyed();
    match run.state {
        State::Leased { .. } => Ok(()),
        _ if run.kept => Ok(()),
        State::Parked | State::Blocked => Ok(()), // parked messages never expire
        // A message that waits behind others of its key counts as parked if the key is parked, and
        // then does not expire.
        State::Waiting if keyed => expire_waiting(tx, sub, run, from, to),
        _ => {
            remove_part(tx, sub, run, from, to)?;
            record_completion(tx, sub, &run.part(from, to), Why::Expired)
        }
    }
}

/// Expires messages that wait behind earlier ones of their key, except those whose key is parked.
fn expire_waiting<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    // Process contiguous ranges whose keys are all parked, or all not parked. Removing a message
    // does not change whether its key is parked.
    let mut next: Option<(u64, bool)> = None;
    for (position, lane) in lanes::lanes_in_range(&tx.rows, sub.queue, from, to)? {
        let parked = tx.lane(LaneId { sub, lane })?.parked;
        match next {
            Some((_, last)) if last == parked => {}
            Some((first, last)) => {
                expire_range(tx, sub, run, first, position, last)?;
                next = Some((position, parked));
            }
            None => next = Some((position, parked)),
        }
    }
    match next {
        Some((first, parked)) => expire_range(tx, sub, run, first, to, parked),
        None => Ok(()),
    }
}

fn expire_range<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
    parked: bool,
) -> Result<(), StoreError> {
    if !parked {
        remove_part(tx, sub, run, from, to)?;
        return record_completion(tx, sub, &run.part(from, to), Why::Expired);
    }
    // Read the run (range of messages) again, because removing earlier messages may have split it.
    let run = runs::at(&tx.rows, sub, from)?
        .ok_or_else(|| lanes::missing_run_error(LaneId { sub, lane: 0 }, from))?;
    let part = runs::take(tx, sub, &run, from, to)?;
    runs::place(tx, sub, Run { kept: true, ..part })
}
