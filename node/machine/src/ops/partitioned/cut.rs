//! Keeps the order by key when a running queue is partitioned. ADR 30 has the design.
//!
//! The *cut* is the queue's next position at that moment. In each subscription with order `key`,
//! the new partitions deliver nothing until partition 0 has finished its messages before the cut. A
//! timer checks periodically whether it has.

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use super::{definitions, partition_queue};
use crate::command::{Definition, OnExhausted, SubDefinition};
use crate::effect::Effect;
use crate::error::Stop;
use crate::limits::{CUT_CHECK_MS, CUT_PARKED_MAX};
use crate::lookup;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::subs::runs::{self, State};
use crate::tables::row::{self, Queue, Sub};
use crate::tables::{QueueId, SubId, key};
use crate::tx::Tx;

/// Preserves per-key order when a queue is partitioned. In each subscription ordered by key, the
/// new partitions wait until partition 0 has finished the existing messages. The command is refused
/// if delayed or parked messages would prolong that wait.
pub(super) fn hold_back_new_partitions<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
) -> Result<(), Stop> {
    let cut = tx.queue(queue)?.next_position;
    for (name, id) in lookup::subs(&tx.rows, queue)? {
        let sub = tx.sub(id)?;
        if !sub.is_keyed() {
            continue;
        }
        if sub.delayed > 0 {
            return Err(backlog_refusal(
                &name,
                "delayed",
                "wait for them or cancel them",
            ));
        }
        if sub.parked > 0 && !skips_parked(sub) {
            return Err(backlog_refusal(&name, "parked", "redrive or discard them"));
        }
        sub.cut = cut;
    }
    release_finished(tx, queue)?;
    schedule_check(tx, queue)?;
    tx.effects.push(Effect::Moved);
    Ok(())
}

/// Keeps per-key order in subscriptions with order `key` that are added to a newly partitioned
/// queue. As in the existing subscriptions, the other partitions wait until partition 0 has
/// finished its earlier messages. `before` is the queue's definition without the new subscriptions.
pub(super) fn hold_back_new_subs<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    before: &Definition,
) -> Result<(), StoreError> {
    let Some(cut) = before.subs.iter().map(|it| it.cut).find(|cut| *cut != 0) else {
        return Ok(());
    };
    for (name, id) in lookup::subs(&tx.rows, queue)? {
        if before.subs.iter().all(|old| old.name != name) && tx.sub(id)?.is_keyed() {
            tx.sub(id)?.cut = cut;
        }
    }
    Ok(())
}

fn backlog_refusal(sub: &str, kind: &str, advice: &str) -> Stop {
    let problem = format!(
        "the subscription {sub:?} has {kind} messages, and most keys would wait for those. First \
         {advice}, or give up their order with remap-keys"
    );
    let refusal = Refusal::Invalid {
        field: "partitions",
        problem: problem.into(),
    };
    refusal.into()
}

/// Lets a queue's new partitions deliver at once, in all subscriptions. This gives up per-key order
/// for the messages left from before the partitioning.
pub(super) fn release_all<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<(), StoreError> {
    for (_, id) in lookup::subs(&tx.rows, queue)? {
        if tx.sub(id)?.cut != 0 {
            release_delivery_hold(tx, id)?;
        }
        tx.sub(id)?.cut_checked = 0;
    }
    Ok(())
}

/// Refuses to redrive a message from before the partitioning once the other partitions have stopped
/// waiting for it. Another partition may now be delivering messages with the same key.
pub(crate) fn check_redrive(sub: &Sub, position: u64) -> Result<(), Refusal> {
    if position >= sub.cut_checked {
        return Ok(());
    }
    let problem = format!(
        "message {position} is from before the queue was partitioned, and another partition may be \
         delivering its key. Select positions from {} on, and publish the older messages again and \
         discard them. Or accept two workers per key with `quorate queue update --release`",
        sub.cut_checked
    );
    Err(Refusal::Invalid {
        field: "selector",
        problem: problem.into(),
    })
}

/// Handles the periodic timer of a newly partitioned queue in partition 0. If a subscription has
/// finished its messages from before the partitioning, tells the other partitions to start
/// delivering for it.
pub(crate) fn release_if_drained<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
) -> Result<(), StoreError> {
    let Some(row) = tx.queue(queue)?.partitioning.clone() else {
        return Ok(());
    };
    let sent = tx.atomically(|tx| {
        if release_finished(tx, queue)? {
            let definition = definitions::build_definition(tx, queue, &row.name)?;
            partition_queue::send(tx, queue.namespace, &row.namespace, definition, row.count)?;
        }
        Ok(())
    });
    match sent {
        // If the outbox to another partition is full, the next periodic check tries again.
        Ok(()) | Err(Stop::Refused(_)) => schedule_check(tx, queue),
        Err(Stop::Store(error)) => Err(error),
    }
}

/// Applies `cut` and `token_floor` from a subscription's relayed settings. `cut` pauses delivery
/// until partition 0 has finished the messages from before the partitioning. `token_floor` is the
/// lowest token for new leases.
pub(super) fn adopt_delivery_hold<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    wanted: &SubDefinition,
) -> Result<(), StoreError> {
    let row = tx.queue(id.queue)?.partitioning.as_ref();
    let is_first = row.is_some_and(|row| row.own == 0);
    let sub = tx.sub(id)?;
    let is_new = sub.cut != wanted.cut;
    sub.cut = wanted.cut;
    sub.is_held = wanted.cut != 0 && !is_first && !planted(Bug::HoldEndsEarly);
    sub.token_floor = wanted.token_floor;
    if !planted(Bug::TokensRestartAtCut) {
        sub.next_token = sub.next_token.max(wanted.token_floor);
    }
    tx.mark_for_assignment(id);
    // Restart the timer that checks whether the messages from before the partitioning are finished.
    // Partition 0 takes settings from another partition only after a restore, and the restore may
    // have lost that timer.
    if is_first && is_new {
        schedule_check(tx, id.queue)?;
    }
    Ok(())
}

fn held_back_subs<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<Vec<SubId>, StoreError> {
    let mut found = Vec::new();
    for (_, id) in lookup::subs(&tx.rows, queue)? {
        if tx.sub(id)?.cut != 0 {
            found.push(id);
        }
    }
    Ok(found)
}

fn schedule_check<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<(), StoreError> {
    if held_back_subs(tx, queue)?.is_empty() {
        return Ok(());
    }
    let timer = key::deadline_cut(tx.now_ms + CUT_CHECK_MS, queue);
    tx.rows.put(&timer, Bytes::new())
}

/// Stops holding back the other partitions in each subscription that has finished its messages from
/// before the partitioning. Returns whether there was any such subscription.
fn release_finished<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<bool, StoreError> {
    let mut has_released = false;
    let mut skips_left = CUT_PARKED_MAX;
    let row = tx.queue(queue)?.clone();
    for id in held_back_subs(tx, queue)? {
        let sub = *tx.sub(id)?;
        match first_awaited_message(&tx.rows, id, &row, &sub, &mut skips_left)? {
            Some(position) => tx.sub(id)?.cut_checked = position,
            None => {
                release_delivery_hold(tx, id)?;
                has_released = true;
            }
        }
    }
    Ok(has_released)
}

fn release_delivery_hold<S: Store>(tx: &mut Tx<'_, S>, id: SubId) -> Result<(), StoreError> {
    let sub = tx.sub(id)?;
    sub.cut_checked = std::mem::take(&mut sub.cut);
    sub.token_floor = sub.next_token;
    tx.effects.push(Effect::Moved);
    Ok(())
}

/// Whether the subscription delivers a key's later messages while an earlier one is parked.
fn skips_parked(sub: &Sub) -> bool {
    !matches!(
        sub.settings.on_exhausted(),
        OnExhausted::ParkKey | OnExhausted::Block
    )
}

/// The position of a message from before the partitioning that partition 0 must still finish before
/// the subscription's other partitions may deliver. Call in partition 0.
pub(crate) fn awaited_message(rows: &impl Read, id: SubId) -> Result<Option<u64>, StoreError> {
    let sub: Sub = row::get(rows, &key::sub(id))?.unwrap_or_default();
    if sub.cut == 0 || sub.is_held {
        return Ok(None);
    }
    let queue: Queue = row::get(rows, &key::queue(id.queue))?.unwrap_or_default();
    first_awaited_message(rows, id, &queue, &sub, &mut { CUT_PARKED_MAX })
}

/// The first message from before the partitioning that partition 0 must finish before the other
/// partitions deliver. Parked messages that block nothing are skipped, but at most `skips_left` of
/// them, to bound the work. The message after those is then returned, even if it is parked.
fn first_awaited_message(
    rows: &impl Read,
    id: SubId,
    queue: &Queue,
    sub: &Sub,
    skips_left: &mut u64,
) -> Result<Option<u64>, StoreError> {
    let mut from = sub.cut_checked;
    while let Some(run) = runs::at_or_after(rows, id, from)? {
        let first = run.first.max(from);
        let count = run.end().min(sub.cut).saturating_sub(first);
        if count == 0 {
            return Ok(None);
        }
        if run.state != State::Parked || !skips_parked(sub) {
            return Ok(Some(first));
        }
        if count > *skips_left {
            return Ok(Some(first + std::mem::take(skips_left)));
        }
        *skips_left -= count;
        from = run.end();
    }
    let has_tail = queue.published_count_from(sub.cursor) > queue.published_count_from(sub.cut);
    Ok(has_tail.then_some(sub.cursor))
}
