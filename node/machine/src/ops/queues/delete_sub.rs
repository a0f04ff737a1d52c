//! Deletes a subscription. The command immediately removes the subscription's name, and makes its
//! consumer sessions unusable. The sessions are cleaned up within the entry's work budget. Later
//! ticks remove the remaining sessions, and the subscription's delivery state.

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use crate::command::DeleteSub;
use crate::error::{Done, Stop};
use crate::lookup;
use crate::names::Name;
use crate::reply::{Refusal, Reply};
use crate::store::{Store, StoreError};
use crate::subs::following;
use crate::tables::row::Sub;
use crate::tables::{QueueId, SubId, key};
use crate::tx::Tx;

pub(crate) fn delete_sub<S: Store>(tx: &mut Tx<'_, S>, command: &DeleteSub) -> Done {
    let queue = lookup::queue(&tx.rows, &command.namespace, &command.queue)?;
    let id = lookup::sub(&tx.rows, queue, &command.name)?;
    if tx.queue(queue)?.subs.len() == 1 && tx.queue(queue)?.log.is_none() {
        return Err(Refusal::LastSubscription.into());
    }
    remove(tx, id, Name::or_default("name", &command.name)?)?;
    Ok(Reply::Done)
}

/// Removes a subscription. Every queue except a log needs one, so if this was the last, the caller
/// must add another.
pub(crate) fn remove<S: Store>(tx: &mut Tx<'_, S>, id: SubId, name: Name<'_>) -> Result<(), Stop> {
    let queue = id.queue;
    tx.rows.delete(&key::sub_name(queue, name))?;
    let Sub {
        next_token, seat, ..
    } = *tx.sub(id)?;
    let row = tx.queue(queue)?;
    if !planted(Bug::TokensBeginAgain) {
        row.first_token = row.first_token.max(next_token);
    }
    crate::subs::status::set_retention(tx, id, 0)?;
    retire_id(tx, id)?;
    let counts = tx.namespace(queue.namespace)?;
    counts.subscriptions = counts.subscriptions.saturating_sub(1);
    following::start_ending(tx, SubId { sub: seat, ..id })?;
    Ok(super::lifetime::update_lifetime(tx, queue, false)?)
}

/// Marks a subscription's internal id as garbage. Later ticks delete its delivery state, and the
/// messages that no other subscription needs.
pub(crate) fn retire_id<S: Store>(tx: &mut Tx<'_, S>, id: SubId) -> Result<(), StoreError> {
    tx.queue(id.queue)?.remove_sub(id.sub);
    *tx.find_sub(id)? = None;
    tx.forget_lanes(id);
    tx.rows.delete(&key::filter(id))?;
    tx.rows.delete(&key::forward(id))?;
    tx.rows.delete(&key::pending_scan(id))?;
    tx.rows.insert(&key::garbage_sub(id), Bytes::new())?;
    schedule_chunk_sweep(tx, id.queue)
}

/// Schedules the garbage collection of the queue's message batches (chunks) that no subscription
/// needs.
pub(crate) fn schedule_chunk_sweep<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
) -> Result<(), StoreError> {
    // If a garbage collection of this queue is already in progress, this restarts it.
    tx.rows.put(&key::garbage_chunks(queue), Bytes::new())
}
