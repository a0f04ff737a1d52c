//! Keeps the outcome of each finished message that has an id. The subscription's option
//! `keep_status_ms` turns this on, and says how long an outcome is kept.
//!
//! An unfinished message needs no status row. The id index gives its position, and the subscription
//! already stores the state of that position.

use bytes::Bytes;
use prost::Message as _;
use quorate_simpoint::{Bug, planted};

use super::runs::{self, Run};
use crate::effect::Effect;
use crate::error::Stop;
use crate::limits::STATUS_SUBSCRIPTIONS_MAX;
use crate::quotas;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::tables::key::Due;
use crate::tables::row::{self, Status};
use crate::tables::{EventKind, Failures, Key, QueueId, SubId, chunk, key};
use crate::tx::Tx;

/// The approximate size of a status row and its timer, without the value.
pub(crate) const OVERHEAD_BYTES: u64 = 80;

/// Sets how long a subscription keeps the statuses of finished messages. Zero also discards the
/// existing statuses.
pub(crate) fn set_retention<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    keep_ms: u64,
) -> Result<(), Stop> {
    let mut set = tx.sub(id)?.status_set;
    let queue = tx.queue(id.queue)?;
    if set == 0 && keep_ms != 0 {
        if queue.status_sets.len() >= STATUS_SUBSCRIPTIONS_MAX {
            let what = "subscriptions of a queue that keep statuses";
            let limit = STATUS_SUBSCRIPTIONS_MAX as u64;
            return Err(Refusal::LimitReached { what, limit }.into());
        }
        set = u32::MAX - queue.status_sets_used;
        queue.status_sets_used += 1;
        queue.status_sets.push(set);
    } else if set != 0 && keep_ms == 0 {
        queue.status_sets.retain(|other| *other != set);
        tx.rows.insert(
            &key::garbage_sub(SubId {
                sub: std::mem::take(&mut set),
                ..id
            }),
            Bytes::new(),
        )?;
    }
    let sub = tx.sub(id)?;
    sub.keep_status_ms = keep_ms;
    sub.status_set = set;
    Ok(())
}

/// Deletes the statuses of finished messages with this id, because a new message has reused it.
/// They would otherwise be mistaken for the new message's status.
pub(crate) fn remove_for_reused_id<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    id: u128,
) -> Result<(), StoreError> {
    let sets = tx.queue(queue)?.status_sets.clone();
    sets.into_iter()
        .try_for_each(|sub| remove(tx, &key::status(SubId { queue, sub }, id)))
}

/// The position, id and publish time of each message in `from..to` that gets a status.
pub(crate) fn tracked_messages<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    mut from: u64,
    to: u64,
) -> Result<Vec<(u64, u128, u64)>, StoreError> {
    let mut found = Vec::new();
    while from < to && tx.sub(sub)?.keep_status_ms != 0 {
        let chunk = chunk::containing(&tx.rows, sub.queue, from)?;
        found.extend(
            chunk
                .ids_within(from, to)
                .map(|(position, id)| (position, id, chunk.published_at_ms())),
        );
        from = chunk.end();
    }
    Ok(found)
}

/// Stores the outcome of the finished messages in `run`, for status lookups by id. Call before
/// their failure reasons are deleted.
pub(super) fn store_outcome<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    outcome: EventKind,
) -> Result<(), StoreError> {
    for (position, id, published_at_ms) in tracked_messages(tx, sub, run.first, run.end())? {
        let recorded = if run.noted {
            row::get(&tx.rows, &key::failures(sub, position))?
        } else {
            None
        };
        let Failures {
            failures, progress, ..
        } = recorded.unwrap_or_default();
        let outcome = if planted(Bug::CancelledShownAsDone) {
            EventKind::Acknowledged
        } else {
            outcome
        };
        let status = Status {
            position,
            outcome: outcome.into(),
            attempt: run.attempt,
            published_at_ms,
            finished_at_ms: tx.now_ms,
            relayed_as: 0,
            expires_ms: tx.now_ms.saturating_add(tx.sub(sub)?.keep_status_ms),
            failures,
            progress,
            result: Bytes::new(),
        };
        let place = status_key(tx, sub, id)?;
        put_status(tx, &place, &status)?;
        tx.effects.push(Effect::StatusChanged { id: id as u64 });
    }
    Ok(())
}

/// Wakes the clients that watch these messages' statuses.
pub(super) fn notify_watchers<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
) -> Result<(), StoreError> {
    let ids = tracked_messages(tx, sub, run.first, run.end())?;
    tx.effects.extend(
        ids.into_iter()
            .map(|(_, id, _)| Effect::StatusChanged { id: id as u64 }),
    );
    Ok(())
}

/// Adds the result to the status of a message that was just acknowledged.
pub(crate) fn set_result<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    id: u128,
    result: &Bytes,
) -> Result<(), Stop> {
    quotas::check_bytes(tx.namespace(sub.queue.namespace)?, result.len() as u64)?;
    let place = status_key(tx, sub, id)?;
    let status = row::get(&tx.rows, &place)?.unwrap_or_default();
    Ok(put_status(
        tx,
        &place,
        &Status {
            result: result.clone(),
            ..status
        },
    )?)
}

/// Records that an event's timer (a delayed message) was replaced by a message relayed to another
/// partition. Stores the relay number in the timer's status, if the subscription keeps one.
pub(crate) fn set_relayed<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    id: u128,
    relayed_as: u64,
) -> Result<(), StoreError> {
    let place = status_key(tx, sub, id)?;
    match row::get(&tx.rows, &place)? {
        Some(status) => put_status(
            tx,
            &place,
            &Status {
                relayed_as,
                ..status
            },
        ),
        None => Ok(()),
    }
}

/// Stores the progress that a consumer reports for a leased message, replacing any earlier report.
pub(crate) fn set_progress<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    position: u64,
    progress: &Bytes,
) -> Result<(), StoreError> {
    let run = runs::at(&tx.rows, sub, position)?.ok_or_else(|| {
        StoreError(format!(
            "{sub:?} has no delivery state for message {position}"
        ))
    })?;
    let part = runs::remove_range(tx, sub, &run, position, position + 1)?;
    runs::write(
        tx,
        sub,
        &Run {
            noted: true,
            ..part
        },
    )?;
    let recorded = row::get(&tx.rows, &key::failures(sub, position))?.unwrap_or_default();
    let mut row = Failures {
        progress: progress.clone(),
        ..recorded
    };
    if super::failures::try_charge_quota(tx, sub, &mut row)? {
        tx.put_message(&key::failures(sub, position), &row)?;
    }
    notify_watchers(tx, sub, &part)
}

fn status_key<S: Store>(tx: &mut Tx<'_, S>, sub: SubId, id: u128) -> Result<Key, StoreError> {
    Ok(key::status(
        SubId {
            sub: tx.sub(sub)?.status_set,
            ..sub
        },
        id,
    ))
}

fn put_status<S: Store>(
    tx: &mut Tx<'_, S>,
    place: &Key,
    status: &Status,
) -> Result<(), StoreError> {
    remove(tx, place)?;
    let value: Bytes = status.encode_to_vec().into();
    update_byte_counts(tx, place, &value, u64::saturating_add)?;
    tx.rows.insert(
        &key::deadline_of_row(status.expires_ms, Due::Status, place),
        Bytes::new(),
    )?;
    tx.rows.insert(place, value)
}

/// Deletes a finished message's status and its expiry timer, if the status exists.
pub(crate) fn remove<S: Store>(tx: &mut Tx<'_, S>, place: &Key) -> Result<(), StoreError> {
    let Some(value) = tx.rows.get(place)? else {
        return Ok(());
    };
    let Status { expires_ms, .. } = row::decode(place, value.clone())?;
    update_byte_counts(tx, place, &value, u64::saturating_sub)?;
    tx.rows
        .remove(&key::deadline_of_row(expires_ms, Due::Status, place), &[])?;
    tx.rows.remove(place, &value)
}

/// Adds the size of a message's status to the byte counters, or subtracts it. The statuses of a
/// deleted queue are no longer counted.
fn update_byte_counts<S: Store>(
    tx: &mut Tx<'_, S>,
    place: &Key,
    value: &[u8],
    by: fn(u64, u64) -> u64,
) -> Result<(), StoreError> {
    let id = key::leading_sub(place)?.queue;
    let bytes = value.len() as u64 + OVERHEAD_BYTES;
    let Some(queue) = tx.find_queue(id)? else {
        return Ok(());
    };
    queue.status_bytes = by(queue.status_bytes, bytes);
    let counts = tx.namespace(id.namespace)?;
    counts.status_bytes = by(counts.status_bytes, bytes);
    Ok(())
}
