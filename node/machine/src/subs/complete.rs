//! Completes messages in a subscription: removes them from its delivery state and updates its
//! counters.

use super::chunks::release;
use super::runs::{self, Run, State};
use super::{failures, forward, lanes, status, trace};
use crate::command::ForwardOn;
use crate::effect::Effect;
use crate::store::{Store, StoreError};
use crate::tables::chunk::bytes_of;
use crate::tables::{EventKind, LaneId, SubId};
use crate::tx::Tx;
use crate::workflows;

/// Why messages leave a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Why {
    /// The subscription's filter rejected the messages, or it never had to deliver them.
    Skipped,
    Acknowledged,
    Cancelled,
    Expired,
    Discarded,
    Dropped,
}

/// Marks a range of messages as done. The caller must already have removed the range from the
/// subscription's rows and counters.
pub(crate) fn complete<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    why: Why,
) -> Result<(), StoreError> {
    complete_all(tx, sub, &[(*run, why)])
}

/// Drops the messages `from..to` of a run (a range in one state), and notifies the consumer that
/// holds them, if any.
pub(crate) fn drop_part<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    if let Some((consumer, lease)) = run.part(from, to).lease(sub) {
        tx.effects.push(Effect::Revoked {
            consumer,
            lease,
            is_removed: true,
        });
    }
    remove_and_complete(tx, sub, run, from, to, Why::Dropped)?;
    tx.mark_for_assignment(sub);
    Ok(())
}

/// Removes and completes the messages `from..to` of a run (a range in one state), without notifying
/// the consumer that holds them.
pub(crate) fn remove_and_complete<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
    why: Why,
) -> Result<(), StoreError> {
    remove_part(tx, sub, run, from, to)?;
    complete(tx, sub, &run.part(from, to), why)
}

/// Removes the messages `from..to` of a run (a range in one state) from the subscription's rows,
/// counters and per-key state.
pub(crate) fn remove_part<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    let in_lanes = !matches!(run.state, State::Parked | State::Delayed { .. });
    if !in_lanes || !tx.sub(sub)?.is_keyed() {
        return runs::take(tx, sub, run, from, to).map(drop);
    }
    for (position, lane) in lanes::lanes_in_range(&tx.rows, sub.queue, from, to)? {
        // Read the message's run (range) again, because removing an earlier message may have split
        // it.
        let run = runs::at(&tx.rows, sub, position)?
            .ok_or_else(|| lanes::missing_run_error(LaneId { sub, lane }, position))?;
        runs::take(tx, sub, &run, position, position + 1)?;
        if lane != 0 {
            let id = LaneId { sub, lane };
            match run.state {
                State::Leased { .. } => {
                    lanes::remove_lease(tx, id, position)?;
                    lanes::advance(tx, id)?;
                }
                state => lanes::remove(tx, id, position, state)?,
            }
        }
    }
    Ok(())
}

/// Marks several ranges of messages as done. Unneeded chunks are deleted only after all ranges are
/// processed. The ranges' rows are already removed, so a chunk would look unneeded while a later
/// range still has to read it.
pub(crate) fn complete_all<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    runs: &[(Run, Why)],
) -> Result<(), StoreError> {
    for (run, why) in runs {
        record_completion(tx, sub, run, *why)?;
    }
    for (run, _) in runs {
        release(tx, sub.queue, run.first, run.end())?;
    }
    Ok(())
}

/// Records the outcome of a range of finished messages whose rows are already removed. The caller
/// must then delete any chunks that are no longer needed.
pub(crate) fn record_completion<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    why: Why,
) -> Result<(), StoreError> {
    let kind = match why {
        Why::Skipped => EventKind::Unspecified,
        Why::Acknowledged => EventKind::Acknowledged,
        Why::Cancelled => EventKind::Cancelled,
        Why::Discarded => EventKind::Discarded,
        Why::Expired => forward::schedule_copies(tx, sub, run, ForwardOn::Expired)
            .map(|()| EventKind::Expired)?,
        Why::Dropped => forward::schedule_copies(tx, sub, run, ForwardOn::Dropped)
            .map(|()| EventKind::Dropped)?,
    };
    if why != Why::Skipped {
        status::store_outcome(tx, sub, run, kind)?;
    }
    if tx.sub(sub)?.is_workflow {
        workflows::end::on_completion(tx, sub.queue, run, why)?;
    }
    if tx.sub(sub)?.return_addresses > 0 {
        workflows::outcomes::on_completion(tx, sub, run, why)?;
    }
    if run.noted {
        failures::remove(tx, sub, run.first, run.end())?;
    }
    let bytes = bytes_of(&tx.rows, sub.queue, run.first, run.end())?;
    let row = tx.sub(sub)?;
    row.bytes_done += bytes;
    match why {
        // Record no counter or trace event for these outcomes. The caller does that where needed.
        Why::Skipped | Why::Acknowledged | Why::Cancelled => return Ok(()),
        Why::Expired => row.counts.expired += run.count,
        Why::Discarded => row.counts.discarded += run.count,
        Why::Dropped => row.counts.dropped += run.count,
    }
    trace::record(tx, sub, run, kind, "")
}
