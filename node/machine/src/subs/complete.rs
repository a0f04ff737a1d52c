//! Completes messages in a subscription: removes them from its delivery state and updates its counters.

use super::chunks::release;
use super::runs::{self, Run, State};
use super::{failures, forward, lanes, status, trace};
use crate::command::ForwardOn;
use crate::effect::Effect;
use crate::store::{Store, StoreError};
use crate::tables::chunk::bytes_of;
use crate::tables::{EventKind, LaneId, SubId};
use crate::tx::Tx;

/// Why they left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Why {
    /// The subscription never took them.
    Skipped,
    Acknowledged,
    Cancelled,
    Expired,
    Discarded,
    Dropped,
}

/// The messages of a run, which is gone already from the rows and the counters, leave.
pub(crate) fn complete<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    why: Why,
) -> Result<(), StoreError> {
    leave_all(tx, sub, &[(*run, why)])
}

/// The part `from..to` of a run is dropped, whatever state it is in. Who holds it is told.
pub(crate) fn drop_part<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    if let Some((consumer, lease)) = run.part(from, to).lease(sub) {
        tx.effects.push(Effect::Revoked { consumer, lease });
    }
    let_go(tx, sub, run, from, to, Why::Dropped)?;
    tx.touch(sub);
    Ok(())
}

/// The part `from..to` of a run leaves, whatever state it is in. Who holds it is not told.
pub(crate) fn let_go<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    from: u64,
    to: u64,
    why: Why,
) -> Result<(), StoreError> {
    take_out(tx, sub, run, from, to)?;
    complete(tx, sub, &run.part(from, to), why)
}

/// Takes the part `from..to` of a run out of everything, whatever state it is in.
pub(crate) fn take_out<S: Store>(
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
    for (position, lane) in lanes::of(&tx.rows, sub.queue, from, to)? {
        // What left before it may have changed where it stands.
        let run = runs::at(&tx.rows, sub, position)?
            .ok_or_else(|| lanes::lost(LaneId { sub, lane }, position))?;
        runs::take(tx, sub, &run, position, position + 1)?;
        if lane != 0 {
            let id = LaneId { sub, lane };
            match run.state {
                State::Leased { .. } => {
                    lanes::unleased(tx, id, position)?;
                    lanes::advance(tx, id)?;
                }
                state => lanes::remove(tx, id, position, state)?,
            }
        }
    }
    Ok(())
}

/// The messages of several runs leave together: what is not in a row while this goes on, because it is about
/// to leave as well, must not be taken for gone already.
pub(crate) fn leave_all<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    runs: &[(Run, Why)],
) -> Result<(), StoreError> {
    for (run, why) in runs {
        count_out(tx, sub, run, *why)?;
    }
    for (run, _) in runs {
        release(tx, sub.queue, run.first, run.end())?;
    }
    Ok(())
}

/// Counts the messages of a run that is gone from the rows as having left. Whether their chunks are needed is
/// the caller's to ask.
pub(crate) fn count_out<S: Store>(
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
        Why::Expired => {
            forward::note(tx, sub, run, ForwardOn::Expired).map(|()| EventKind::Expired)?
        }
        Why::Dropped => {
            forward::note(tx, sub, run, ForwardOn::Dropped).map(|()| EventKind::Dropped)?
        }
    };
    if why != Why::Skipped {
        status::finish(tx, sub, run, kind)?;
    }
    if run.noted {
        failures::forget(tx, sub, run.first, run.end())?;
    }
    let bytes = bytes_of(&tx.rows, sub.queue, run.first, run.end())?;
    let row = tx.sub(sub)?;
    row.bytes_done += bytes;
    match why {
        // Their callers trace these.
        Why::Skipped | Why::Acknowledged | Why::Cancelled => return Ok(()),
        Why::Expired => row.counts.expired += run.count,
        Why::Discarded => row.counts.discarded += run.count,
        Why::Dropped => row.counts.dropped += run.count,
    }
    trace::note(tx, sub, run, kind, "")
}
