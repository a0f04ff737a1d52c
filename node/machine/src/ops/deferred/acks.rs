//! Buffers the acknowledgements of a Raft entry, to write them together. Each is checked against
//! its lease in command order. Acknowledgements of adjacent messages are then written as one range.

use std::collections::BTreeMap;

use quorate_simpoint::{Bug, planted};
use smallvec::SmallVec;

use crate::command::Outcome;
use crate::ops::Range;
use crate::store::{Store, StoreError};
use crate::subs::complete::Why;
use crate::subs::requeue::complete_leased;
use crate::subs::runs::{self, Run, State};
use crate::tables::SubId;
use crate::tx::Tx;

#[derive(Default)]
pub(super) struct Acks {
    /// Caches the stored ranges of leased messages that were looked up, by subscription and first
    /// position.
    runs: BTreeMap<(SubId, u64), Run>,
    /// The acknowledged ranges that are not written yet, as a map from first position to end. Each
    /// lies within one of the leased ranges in `runs`.
    acked: BTreeMap<(SubId, u64), u64>,
}

/// Consecutive leases that a command acknowledges if all of its checks pass.
pub(super) struct Ack {
    sub: SubId,
    first: u64,
    end: u64,
}

pub(super) type CommandAcks = SmallVec<[Ack; 1]>;

/// Adds a range to a command's acknowledgements, if one consumer holds the whole range under the
/// given tokens. Returns that consumer.
pub(super) fn try_add<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    range: &Range,
    acks: &mut CommandAcks,
) -> Result<Option<u64>, StoreError> {
    // Do not buffer acknowledgements if the queue has tracing. The trace must list acknowledgements
    // in command order, each with the user who sent it.
    if range.outcome != Outcome::Ack || tx.queue(sub.queue)?.settings.trace_bytes > 0 {
        return Ok(None);
    }
    let before = tx.deferred.acks.acked.range(..(sub, range.end)).next_back();
    if before.is_some_and(|((of, _), end)| *of == sub && *end > range.first)
        || acks
            .iter()
            .any(|ack| ack.sub == sub && ack.first < range.end && range.first < ack.end)
    {
        return Ok(None);
    }
    let mut first = range.first;
    let mut holder = None;
    while first < range.end {
        let Some(run) = run_at(tx, sub, first)? else {
            return Ok(None);
        };
        let end = run.end().min(range.end);
        let State::Leased {
            consumer,
            first_token,
            ..
        } = run.part(first, end).state
        else {
            return Ok(None);
        };
        if first_token != range.token(first) || *holder.get_or_insert(consumer) != consumer {
            return Ok(None);
        }
        acks.push(Ack { sub, first, end });
        first = end;
    }
    Ok(holder)
}

fn run_at<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    position: u64,
) -> Result<Option<Run>, StoreError> {
    let known = &mut tx.deferred.acks.runs;
    if let Some(((of, _), run)) = known.range(..=(sub, position)).next_back()
        && *of == sub
        && position < run.end()
    {
        return Ok(Some(*run));
    }
    let found = runs::at(&tx.rows, sub, position)?;
    known.extend(found.map(|run| ((sub, run.first), run)));
    Ok(found)
}

/// Buffers the acknowledgements of a command that has passed its checks.
pub(super) fn push<S: Store>(tx: &mut Tx<'_, S>, acks: CommandAcks) {
    tx.deferred
        .acks
        .acked
        .extend(acks.into_iter().map(|ack| ((ack.sub, ack.first), ack.end)));
}

pub(super) fn write<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    let Acks { runs, mut acked } = std::mem::take(&mut tx.deferred.acks);
    if planted(Bug::DeferredRunLost) && acked.len() > 1 {
        acked.pop_last();
    }
    let mut acked = acked.into_iter().peekable();
    // Completing a message changes no other range of leases, so the cached ranges in `runs` stay
    // valid.
    for ((sub, _), mut run) in runs {
        let limit = (sub, run.end());
        while let Some(((_, from), mut to)) = acked.next_if(|(first, _)| *first < limit) {
            while let Some((_, end)) = acked.next_if(|(first, _)| *first < limit && first.1 == to) {
                to = end;
            }
            let part = runs::take(tx, sub, &run, from, to)?;
            tx.sub(sub)?.counts.acknowledged += part.count;
            complete_leased(tx, sub, &part, Why::Acknowledged)?;
            tx.mark_for_assignment(sub);
            run = run.part(to, run.end());
        }
    }
    Ok(())
}
