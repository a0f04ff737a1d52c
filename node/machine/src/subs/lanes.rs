//! Per-key ordering for order `key`. Each key has a lane, identified by the key's hash.
//!
//! A lane holds its key's unfinished messages. It omits delayed messages, and parked messages that
//! block no others. At most one message of a lane is *offered*, which means that it is stored as
//! ready and any consumer may get it. Leased messages are listed in the lane. All others are
//! *queued*, in the state waiting, retrying or blocked. While a key is leased or parked, none of
//! its messages is offered. Waiting messages therefore cost only their own rows on disk.
//!
//! Since version 3, if a key allows only one lease at a time, leasing the offered message does not
//! update the lane. That is safe because the lane could offer no other message during the lease.
//! The lease is added to the lane later, and only if an operation needs it there.
//!
//! Code that changes a lane must finish by calling [`advance`], which offers the next eligible
//! message.

use quorate_simpoint::{Bug, planted};

use super::runs::{self, Run, State};
use crate::lane_store;
use crate::store::{Read, Store, StoreError};
use crate::tables::{Key, LaneId, QueueId, SubId, chunk, key, row};
use crate::tx::Tx;

impl LaneId {
    fn queued_row_key(self, position: u64) -> Key {
        key::queued(self.sub, self.lane, position)
    }
}

/// Each position in `from..to` with its lane: the hash of the message's key, or 0 if it has no key.
pub(crate) fn lanes_in_range(
    rows: &impl Read,
    queue: QueueId,
    from: u64,
    to: u64,
) -> Result<Vec<(u64, u64)>, StoreError> {
    let mut found = Vec::new();
    let mut at = from;
    while at < to {
        let chunk = chunk::containing(rows, queue, at)?;
        let stop = chunk.end().min(to);
        found.extend((at..stop).map(|position| (position, chunk.lane(position))));
        at = stop;
    }
    Ok(found)
}

/// The lane of one message: the hash of its key, or 0 if it has no key.
pub(crate) fn lane_at(rows: &impl Read, queue: QueueId, position: u64) -> Result<u64, StoreError> {
    Ok(chunk::at(rows, queue, position)?.map_or(0, |chunk| chunk.lane(position)))
}

/// If a message is the only unfinished one of its key, records it as the key's next message to
/// deliver, and returns true. The caller must then store the message as ready.
pub(crate) fn offer_if_only_one_of_key<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    position: u64,
) -> Result<bool, StoreError> {
    let lane = tx.lane(id)?;
    let is_alone = lane.is_empty();
    if is_alone {
        lane.offered = position;
    }
    Ok(is_alone)
}

/// Adds a ready message to its key's ordering state (lane). It becomes deliverable if the key has
/// no other messages, and is queued behind them otherwise.
pub(crate) fn add_ready_message<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    run: Run,
) -> Result<(), StoreError> {
    if offer_if_only_one_of_key(tx, id, run.first)? {
        return runs::place(
            tx,
            id.sub,
            Run {
                state: State::Ready,
                ..run
            },
        );
    }
    enqueue_message(
        tx,
        id,
        Run {
            state: State::Waiting,
            ..run
        },
    )?;
    advance(tx, id)
}

/// Adds a waiting, retrying or blocked message to those queued for its message key.
pub(crate) fn enqueue_message<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    run: Run,
) -> Result<(), StoreError> {
    tx.rows
        .insert(&id.queued_row_key(run.first), bytes::Bytes::new())?;
    update_queued_counts(tx, id, run.state, 1)?;
    runs::place(tx, id.sub, run)
}

/// Removes a message from those queued for its message key. The caller updates the run (range of
/// messages) that holds it.
fn dequeue_message<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    position: u64,
    state: State,
) -> Result<(), StoreError> {
    tx.rows.remove(&id.queued_row_key(position), &[])?;
    update_queued_counts(tx, id, state, -1)
}

fn update_queued_counts<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    state: State,
    by: i64,
) -> Result<(), StoreError> {
    let lane = tx.lane(id)?;
    lane.queued = lane.queued.saturating_add_signed(by);
    if state != State::Waiting {
        return Ok(());
    }
    lane.waiting = lane.waiting.saturating_add_signed(by);
    if lane.parked {
        let sub = tx.sub(id.sub)?;
        sub.queued_parked = sub.queued_parked.saturating_add_signed(by);
    }
    Ok(())
}

/// Removes an unleased message in `state` from its key's ordering state (lane). The caller updates
/// the run (range of messages) that holds it.
pub(crate) fn remove<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    position: u64,
    state: State,
) -> Result<(), StoreError> {
    let lane = tx.lane(id)?;
    if lane.offered == position {
        lane.offered = 0;
    } else {
        dequeue_message(tx, id, position, state)?;
    }
    advance(tx, id)
}

/// Ends the retry backoff of a message in order `key`: it now only waits for earlier messages of
/// its key. `run` has already been removed from the subscription's rows and counters.
pub(crate) fn end_backoff<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    run: Run,
) -> Result<(), StoreError> {
    dequeue_message(tx, id, run.first, run.state)?;
    enqueue_message(
        tx,
        id,
        Run {
            state: State::Waiting,
            ..run
        },
    )?;
    advance(tx, id)
}

/// Records a lease in the ordering state (lane) of the message's key. The message must be
/// deliverable: either to any consumer, or as the next one for the consumer that already holds the
/// key.
pub(crate) fn record_lease<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    position: u64,
    consumer: u64,
) -> Result<(), StoreError> {
    let lane = tx.lane(id)?;
    if lane.offered == position {
        lane.offered = 0;
    } else {
        dequeue_message(tx, id, position, State::Waiting)?;
    }
    add_lease(tx, id, position, consumer)?;
    update_next_index(tx, id)
}

/// Removes a message from its key's leases. The caller must give the message its next state, and
/// then call `advance`.
pub(crate) fn remove_lease<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    position: u64,
) -> Result<(), StoreError> {
    let lane = tx.lane(id)?;
    lane.leased.retain(|held| *held != position);
    if lane.offered == position {
        lane.offered = 0;
    }
    Ok(())
}

/// Removes a finished leased message from its key's ordering state (lane), and offers the key's
/// next message for delivery.
pub(crate) fn finish<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    position: u64,
) -> Result<(), StoreError> {
    let lane = tx.lane(id)?;
    // Fast path: most messages are the only unfinished one of their key.
    if (lane.offered, lane.queued, lane.next) == (position, 0, 0) {
        lane.offered = 0;
        return Ok(());
    }
    remove_lease(tx, id, position)?;
    advance(tx, id)
}

/// Makes the next eligible message of a key deliverable. If the key's previously deliverable
/// message is no longer eligible, it goes back to waiting.
pub(crate) fn advance<S: Store>(tx: &mut Tx<'_, S>, id: LaneId) -> Result<(), StoreError> {
    let lane = tx.lane(id)?;
    let offered = lane.offered;
    let closed = lane.parked || !lane.leased.is_empty();
    let queued = lane.queued;
    let low = match queued {
        0 => None,
        _ if planted(Bug::KeyLostOnRetry)
            || planted(Bug::SuspendFreesKey) && tx.sub(id.sub)?.is_workflow =>
        {
            waiting_from(&tx.rows, id, 0)?
        }
        _ => first_queued(&tx.rows, id)?,
    };
    if offered != 0 && (closed || low.is_some_and(|low| low < offered)) {
        withdraw_offer(tx, id, offered)?;
    }
    let lane = tx.lane(id)?;
    if !closed
        && lane.offered == 0
        && lane.leased.is_empty()
        && let Some(low) = low
        && let Some(run) = waiting_run(&tx.rows, id.sub, low)?
    {
        let part = runs::take(tx, id.sub, &run, low, low + 1)?;
        dequeue_message(tx, id, low, State::Waiting)?;
        tx.lane(id)?.offered = low;
        runs::place(
            tx,
            id.sub,
            Run {
                state: State::Ready,
                ..part
            },
        )?;
    }
    update_next_index(tx, id)
}

fn withdraw_offer<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    offered: u64,
) -> Result<(), StoreError> {
    let run = runs::at(&tx.rows, id.sub, offered)?.ok_or_else(|| missing_run_error(id, offered))?;
    if move_offer_to_leases(tx.lane(id)?, run.state) {
        return Ok(());
    }
    let part = runs::take(tx, id.sub, &run, offered, offered + 1)?;
    tx.lane(id)?.offered = 0;
    enqueue_message(
        tx,
        id,
        Run {
            state: State::Waiting,
            ..part
        },
    )
}

/// Brings a key's ordering state (lane) up to date. `state` is the state of the message that the
/// lane offers for delivery. If that message has been leased since, it moves to the lane's leases,
/// and the result is true.
pub(crate) fn move_offer_to_leases(lane: &mut row::Lane, state: State) -> bool {
    let State::Leased { consumer, .. } = state else {
        return false;
    };
    lane.holder = consumer;
    lane.leased.push(std::mem::take(&mut lane.offered));
    true
}

/// Lists the ordering state of the first `limit` message keys in hash order, for queries. Adds the
/// leases that the stored state does not record yet.
pub(crate) fn list(
    rows: &impl Read,
    sub: SubId,
    limit: usize,
) -> Result<Vec<(u64, row::Lane)>, StoreError> {
    let decode = |(hash, value)| {
        let mut lane: row::Lane = row::decode(&key::lane(sub, hash), value)?;
        if let Some(run) = runs::at(rows, sub, lane.offered)? {
            move_offer_to_leases(&mut lane, run.state);
        }
        Ok((hash, lane))
    };
    lane_store::list(rows, sub, limit)?
        .into_iter()
        .map(decode)
        .collect()
}

/// The position of a message key's first unfinished message in its ordering state, for queries.
pub(crate) fn first_position(rows: &impl Read, id: LaneId) -> Result<Option<u64>, StoreError> {
    let stored = lane_store::LaneStore::default().get(rows, id)?;
    let lane: row::Lane = match stored {
        Some(value) => row::decode(&key::lane(id.sub, id.lane), value)?,
        None => row::Lane::default(),
    };
    let offered = (lane.offered != 0).then_some(lane.offered);
    Ok(lane
        .leased
        .into_iter()
        .chain(offered)
        .chain(first_queued(rows, id)?)
        .min())
}

/// Whether a message key is parked.
pub(crate) fn is_parked(rows: &impl Read, id: LaneId) -> Result<bool, StoreError> {
    Ok(rows.get(&key::parked_lane(id.sub, id.lane))?.is_some())
}

fn first_queued(rows: &impl Read, id: LaneId) -> Result<Option<u64>, StoreError> {
    let queued = key::queued_in(id.sub, id.lane);
    rows.first(&queued, &queued.end())?
        .map(|(key, _)| key::last_u64(&key))
        .transpose()
}

/// Reads the range of messages that contains `position`, if they wait behind others of their key.
fn waiting_run(rows: &impl Read, sub: SubId, position: u64) -> Result<Option<Run>, StoreError> {
    Ok(runs::at(rows, sub, position)?.filter(|run| run.state == State::Waiting))
}

/// Updates the key's row in the index of next messages. That row names the message that the
/// consumer holding the key may get next.
fn update_next_index<S: Store>(tx: &mut Tx<'_, S>, id: LaneId) -> Result<(), StoreError> {
    let limit = tx.sub(id.sub)?.settings.per_key_inflight as usize;
    let lane = tx.lane(id)?;
    let holder = lane.holder;
    let old = lane.next;
    let open = lane.queued > 0 && !lane.parked && (1..limit).contains(&lane.leased.len());
    let next = match if open {
        first_queued(&tx.rows, id)?
    } else {
        None
    } {
        Some(low) if waiting_run(&tx.rows, id.sub, low)?.is_some() => low,
        _ => 0,
    };
    if next == old {
        return Ok(());
    }
    if old != 0 {
        tx.rows
            .remove(&key::next(id.sub, holder, old), &row::of_u64(id.lane))?;
    }
    if next != 0 {
        tx.rows
            .insert(&key::next(id.sub, holder, next), row::of_u64(id.lane))?;
    }
    tx.lane(id)?.next = next;
    Ok(())
}

/// Parks a message key. Its waiting messages, present and future, count as parked.
pub(crate) fn park<S: Store>(tx: &mut Tx<'_, S>, id: LaneId) -> Result<(), StoreError> {
    if !tx.lane(id)?.parked {
        let lane = tx.lane(id)?;
        lane.parked = true;
        let waiting = lane.waiting;
        tx.sub(id.sub)?.queued_parked += waiting;
        tx.rows
            .insert(&key::parked_lane(id.sub, id.lane), bytes::Bytes::new())?;
    }
    advance(tx, id)
}

/// Unparks a key. Returns how many messages are no longer parked.
pub(crate) fn unpark<S: Store>(tx: &mut Tx<'_, S>, id: LaneId) -> Result<u64, StoreError> {
    let lane = tx.lane(id)?;
    if !lane.parked {
        return Ok(0);
    }
    lane.parked = false;
    let waiting = lane.waiting;
    let sub = tx.sub(id.sub)?;
    sub.queued_parked = sub.queued_parked.saturating_sub(waiting);
    tx.rows.remove(&key::parked_lane(id.sub, id.lane), &[])?;
    advance(tx, id)?;
    Ok(waiting)
}

/// The lowest position, at `from` or later, of a message that waits behind others of this message
/// key.
pub(crate) fn waiting_from(
    rows: &impl Read,
    id: LaneId,
    from: u64,
) -> Result<Option<u64>, StoreError> {
    let end = key::queued_in(id.sub, id.lane).end();
    let mut at = from;
    while let Some((key, _)) = rows.first(&id.queued_row_key(at), &end)? {
        let position = key::last_u64(&key)?;
        if waiting_run(rows, id.sub, position)?.is_some() {
            return Ok(Some(position));
        }
        at = position + 1;
    }
    Ok(None)
}

pub(crate) fn missing_run_error(id: LaneId, position: u64) -> StoreError {
    StoreError(format!(
        "ordering group {id:?} lists message {position}, which has no delivery state"
    ))
}

/// Adds a lease to a key's ordering state (lane), and records the consumer as the key's holder.
pub(crate) fn add_lease<S: Store>(
    tx: &mut Tx<'_, S>,
    id: LaneId,
    position: u64,
    consumer: u64,
) -> Result<(), StoreError> {
    let lane = tx.lane(id)?;
    lane.holder = consumer;
    let at = lane.leased.partition_point(|held| *held < position);
    lane.leased.insert(at, position);
    Ok(())
}
