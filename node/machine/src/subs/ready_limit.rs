//! Enforces length limits that count only ready messages and the size of their bodies, as in
//! RabbitMQ.
//!
//! A message that a consumer can take at once must not count, but messages are assigned only at the
//! end of an entry. So a subscription with waiting consumers drops nothing when a message arrives.
//! If the subscription is still over its limit after the assignment, it is marked, and the start of
//! the next entry drops the excess.

use bytes::Bytes;

use super::complete::drop_part;
use super::runs::{self, Run, State};
use super::scan::move_tail_to_run;
use crate::command::OnFull;
use crate::error::Stop;
use crate::limits::FORWARD_ROWS_MIN;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::Queue;
use crate::tables::{Key, QueueId, SubId, Table, body_sizes, key};
use crate::tx::Tx;
use crate::work::Kind;

/// The maximum number of consumers to examine when adding up free credit. That sum helps to decide
/// whether a publish fits under the limit on ready messages.
const CONSUMERS_COUNTED: usize = 64;
/// The maximum runs (ranges of messages) that are searched for the oldest ready message of an
/// ordered subscription.
const RUNS_SEARCHED: usize = 1024;

/// A queue's limits on the number and size of ready messages. `None` if it has no such limits, or
/// if its overflow policy differs from `on_full`.
fn ready_limits(queue: &Queue, on_full: OnFull) -> Option<(u64, u64)> {
    let ready = queue
        .ready_limit
        .filter(|_| queue.settings.on_full() == on_full)?;
    let limit = |given, is_zero| match given {
        0 => u64::MAX,
        1 if is_zero => 0,
        given => given,
    };
    Some((
        limit(queue.settings.max_length, ready.zero_length),
        limit(queue.settings.max_bytes, ready.zero_bytes),
    ))
}

/// Records the sizes of a new chunk's bodies, if the queue limits its ready bytes.
pub(crate) fn record_sizes<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    first: u64,
    sizes: impl FnOnce() -> Vec<u32>,
) -> Result<(), StoreError> {
    let queue = tx.queue(id)?;
    if queue.ready_limit.is_none() || queue.settings.max_bytes == 0 {
        return Ok(());
    }
    let before = queue.body_bytes;
    let sizes = sizes();
    queue.body_bytes += sizes.iter().copied().map(u64::from).sum::<u64>();
    if queue.body_bytes == before {
        return Ok(());
    }
    tx.rows.insert(
        &key::body_sizes(id, first),
        body_sizes::encode(before, &sizes),
    )
}

/// Deletes the recorded body sizes of a chunk. For a queue that records none, this function and
/// [`body_bytes`] charge no reads to the work budget. Entries of earlier versions made no such
/// reads, and their cost must not change.
pub(crate) fn remove_sizes<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    first: u64,
) -> Result<(), StoreError> {
    let place = key::body_sizes(id, first);
    let found = if may_have_sizes(tx, id) {
        tx.rows.uncharged_store().get(&place)?
    } else {
        None
    };
    found.map_or(Ok(()), |row| tx.rows.remove(&place, &row))
}

pub(crate) fn body_bytes<S: Store>(
    tx: &Tx<'_, S>,
    id: QueueId,
    from: u64,
    to: u64,
) -> Result<u64, StoreError> {
    let bytes = if may_have_sizes(tx, id) {
        body_sizes::sum_range(tx.rows.uncharged_store(), id, from, to)?
    } else {
        0
    };
    tx.rows.charge_rows(if bytes == 0 { 0 } else { 2 });
    Ok(bytes)
}

fn may_have_sizes<S: Store>(tx: &Tx<'_, S>, id: QueueId) -> bool {
    tx.loaded_queue(id).is_none_or(|queue| queue.body_bytes > 0)
}

/// The number of a subscription's ready messages, and the size of their bodies.
fn ready_totals<S: Store>(tx: &mut Tx<'_, S>, id: SubId) -> Result<(u64, u64), StoreError> {
    let sub = *tx.sub(id)?;
    let end = sub.scanned_end(tx.queue(id.queue)?.next_position);
    let bytes = sub.ready_body_bytes + body_bytes(tx, id.queue, sub.cursor, end)?;
    Ok((
        sub.returned + sub.queued + end.saturating_sub(sub.cursor),
        bytes,
    ))
}

/// How many more messages the subscription's consumers would take.
fn free_credit<S: Store>(tx: &mut Tx<'_, S>, id: SubId) -> Result<u64, StoreError> {
    let sub = *tx.sub(id)?;
    let all = key::of_sub(Table::Waiting, id);
    let mut from = all.clone();
    let mut free = 0;
    for _ in 0..if sub.is_stopped() {
        0
    } else {
        CONSUMERS_COUNTED.min(sub.waiting as usize)
    } {
        let Some((row, _)) = tx.rows.first(&from, &all.end())? else {
            break;
        };
        free += tx.consumer(key::last_u64(&row)?)?.free_credit();
        from = Key::read(&row)?.next();
    }
    Ok(free)
}

/// Refuses messages with bodies of these sizes, if one of them would exceed the limit on ready
/// messages and the queue's overflow policy is to reject.
pub(crate) fn check_capacity<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    sizes: impl FnOnce() -> Vec<u32>,
) -> Result<(), Stop> {
    let Some((max_length, max_bytes)) = ready_limits(tx.queue(queue)?, OnFull::Reject) else {
        return Ok(());
    };
    let sizes = sizes();
    let count = sizes.len() as u64;
    let more = sizes.iter().copied().map(u64::from).sum();
    let mut longest = 0;
    let mut biggest = 0;
    let mut is_long = false;
    let mut is_big = false;
    for sub in tx.queue(queue)?.subs.clone() {
        let id = SubId { queue, sub };
        let (length, bytes) = ready_totals(tx, id)?;
        let free = free_credit(tx, id)?;
        longest = longest.max(length);
        biggest = biggest.max(bytes);
        // It is enough to check the batch's last message, which has the most messages in front of
        // it.
        let in_front = (length + count).saturating_sub(1 + free);
        let needed = if in_front == 0 {
            sizes.iter().copied().max().unwrap_or(0).into()
        } else {
            bytes + more
        };
        is_long = is_long || in_front >= max_length;
        is_big = is_big || needed > max_bytes;
    }
    match (is_long, is_big) {
        (true, _) => Err(Refusal::QueueFull {
            what: "messages",
            holds: longest,
            more: count,
            limit: max_length,
        }),
        (_, true) => Err(Refusal::QueueFull {
            what: "bytes",
            holds: biggest,
            more,
            limit: max_bytes,
        }),
        _ => Ok(()),
    }
    .map_err(Stop::from)
}

/// After a publish of `published` messages, drops those over the limit on ready messages, in each
/// subscription that has no consumer with credit left.
pub(crate) fn trim_after_publish<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    published: u64,
) -> Result<(), StoreError> {
    if ready_limits(tx.queue(queue)?, OnFull::DropOldest).is_none() {
        return Ok(());
    }
    for sub in tx.queue(queue)?.subs.clone() {
        let id = SubId { queue, sub };
        if free_credit(tx, id)? > 0 {
            continue;
        }
        let until = tx.row_limit(0);
        if let (dropped, false) = drop_over_limit(tx, id, published, until)? {
            let tail = tx.queue(queue)?.next_position;
            tx.record_step(Kind::Trimmed, id, tail, dropped);
        }
    }
    Ok(())
}

/// At the end of a Raft entry: marks the subscriptions that are over their limit on ready messages,
/// so that the next entry drops the excess.
pub(crate) fn mark_over_limit<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    for id in tx.ready_limited_subs() {
        if find_excess(tx, id)?.is_some() && !is_handing_over(tx, id)? {
            tx.rows.put(&key::over_limit(id), Bytes::new())?;
        }
    }
    Ok(())
}

/// Whether the single active consumer is about to be replaced: it has given up its credit while a
/// standby consumer waits. The standby will take the messages that the active consumer requeued.
fn is_handing_over<S: Store>(tx: &mut Tx<'_, S>, id: SubId) -> Result<bool, StoreError> {
    let sub = *tx.sub(id)?;
    let all = key::of_sub(
        Table::SubConsumer,
        SubId {
            sub: sub.seat,
            ..id
        },
    );
    let first = if sub.single_active {
        tx.rows.first(&all, &all.end())?
    } else {
        None
    };
    let Some((first, _)) = first else {
        return Ok(false);
    };
    let has_standby = tx
        .rows
        .first(&Key::read(&first)?.next(), &all.end())?
        .is_some();
    Ok(has_standby && tx.consumer(key::last_u64(&first)?)?.credit == 0)
}

/// At the start of a Raft entry: drops messages from the subscriptions that were marked as over
/// their limit on ready messages, within the work budget.
pub(crate) fn trim_marked<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    let all = key::all_over_limit();
    let until = tx.rows.touched() + tx.budget_for(1).min(FORWARD_ROWS_MIN);
    while tx.rows.touched() < until
        && let Some((row, value)) = tx.rows.uncharged_store().first(&all, &all.end())?
    {
        tx.rows.remove(&Key::read(&row)?, &value)?;
        let id = key::Fields::of(&row).sub()?;
        if tx.find_sub(id)?.is_some() {
            let (dropped, _) = drop_over_limit(tx, id, 1, until)?;
            tx.record_step(Kind::Trimmed, id, 0, dropped);
        }
    }
    Ok(())
}

/// Drops ready messages while the subscription is over its limit. The first `at_least` messages are
/// dropped regardless of the work budget, and more until the entry has touched `until` rows.
/// Returns how many it dropped, and whether the subscription is now within its limit.
fn drop_over_limit<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    at_least: u64,
    until: u64,
) -> Result<(u64, bool), StoreError> {
    let mut dropped = 0;
    while let Some((head, count)) = find_excess(tx, id)? {
        if dropped >= at_least && tx.rows.touched() >= until {
            return Ok((dropped, false));
        }
        let end = head.first + count.min(head.count).min(tx.message_budget(id)?);
        move_tail_to_run(tx, id, end)?;
        let run = runs::at(&tx.rows, id, head.first)?.ok_or_else(|| {
            StoreError(format!(
                "{id:?} has no delivery state for message {}",
                head.first
            ))
        })?;
        drop_part(tx, id, &run, head.first, end)?;
        dropped += end - head.first;
    }
    Ok((dropped, true))
}

/// If the subscription is over its limit on ready messages, returns the range of messages to drop
/// first, and the minimum number of messages to drop.
fn find_excess<S: Store>(tx: &mut Tx<'_, S>, id: SubId) -> Result<Option<(Run, u64)>, StoreError> {
    let Some((max_length, max_bytes)) = ready_limits(tx.queue(id.queue)?, OnFull::DropOldest)
    else {
        return Ok(None);
    };
    let (length, bytes) = ready_totals(tx, id)?;
    let count = length
        .saturating_sub(max_length)
        .max((bytes > max_bytes).into());
    Ok(if count == 0 {
        None
    } else {
        next_ready_run(tx, id)?.map(|head| (head, count))
    })
}

/// The range of ready messages that would be delivered next. The range may have no stored row, if
/// it consists of never-delivered messages from the cursor on.
fn next_ready_run<S: Store>(tx: &mut Tx<'_, S>, id: SubId) -> Result<Option<Run>, StoreError> {
    let sub = *tx.sub(id)?;
    let is_ready = |run: &Run| matches!(run.state, State::Ready | State::Waiting);
    if sub.returned + sub.queued > 0 {
        let mut from = 0;
        // Throttled messages are missing from the index of ready messages, even for a while after
        // the rate and concurrency limits are removed. So search the stored ranges instead.
        for _ in 0..if sub.has_total_order() || sub.is_keyed() || sub.limits_revision > 0 {
            RUNS_SEARCHED
        } else {
            0
        } {
            match runs::first_from(&tx.rows, id, from)? {
                Some(run) if !is_ready(&run) => from = run.end(),
                found => return Ok(found),
            }
        }
        let next = runs::first_suspect(&tx.rows, id)?.or(runs::first_ready(&tx.rows, id, 0)?);
        if let Some(run) = next.filter(is_ready) {
            return Ok(Some(run));
        }
    }
    let end = sub.scanned_end(tx.queue(id.queue)?.next_position);
    Ok((sub.cursor < end).then(|| Run::fresh(sub.cursor, end - sub.cursor, State::Ready)))
}
