//! Updates a subscription's consumers after a seek, a purge or a deletion. Each Raft entry handles
//! a few consumers.
//!
//! A seek or a purge gives the subscription a new internal id at once, which voids its old leases.
//! Its consumers are listed under a second, permanent id (the "seat"). Each consumer drops its old
//! leases and then gets messages again. If the entry's work budget runs out, later ticks migrate
//! the remaining consumers. The consumers of a deleted subscription are ended the same way, and are
//! unusable meanwhile.

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use super::runs;
use crate::effect::Effect;
use crate::names::SessionName;
use crate::store::{Read, Store, StoreError};
use crate::tables::key::{self, Fields, last_u64};
use crate::tables::row::get_u64;
use crate::tables::{Key, SubId, Table, row};
use crate::tx::Tx;
use crate::work::Kind;

/// Starts migrating a subscription's consumers to the new internal id that a seek or purge gave it.
pub(crate) fn start_migration<S: Store>(tx: &mut Tx<'_, S>, sub: SubId) -> Result<(), StoreError> {
    let row = tx.sub(sub)?;
    let seat = SubId {
        sub: row.seat,
        ..sub
    };
    let some = row.consumers > 0;
    let left = if some {
        migrate_consumers(tx, sub, seat, 0, false)?
    } else {
        None
    };
    save_progress(
        tx,
        seat,
        left.filter(|_| !planted(Bug::RestOfSessionForgotten)),
    )
}

/// Starts ending the consumers of a subscription whose row has been deleted.
pub(crate) fn start_ending<S: Store>(tx: &mut Tx<'_, S>, seat: SubId) -> Result<(), StoreError> {
    tx.rows.delete(&key::consumer_migration(seat))?;
    if !end_consumers(tx, seat, false)? {
        tx.rows
            .insert(&key::consumer_teardown(seat), Bytes::new())?;
    }
    Ok(())
}

/// Continues ending the consumers of deleted subscriptions, and migrating consumers after a seek or
/// purge. Stays within the work budget, but handles at least one. Returns true if none is left.
pub(crate) fn resume<S: Store>(tx: &mut Tx<'_, S>) -> Result<bool, StoreError> {
    let all = key::all_consumer_teardowns();
    let before = tx.steps.len();
    while let Some((row, _)) = tx.rows.first(&all, &all.end())? {
        let seat = Fields::of(&row).sub()?;
        let nothing_yet = tx.steps.len() == before;
        if !end_consumers(tx, seat, nothing_yet)? {
            return Ok(false);
        }
        tx.rows.delete(&Key::read(&row)?)?;
    }
    let all = key::all_consumer_migrations();
    while let Some((row, _)) = tx.rows.first(&all, &all.end())? {
        let seat = Fields::of(&row).sub()?;
        let from = get_u64(&tx.rows, &key::consumer_migration(seat))?.unwrap_or(0);
        let nothing_yet = tx.steps.len() == before;
        let left = match tx.sub_by_seat(seat)? {
            Some(sub) => migrate_consumers(tx, sub, seat, from, nothing_yet)?,
            None => None,
        };
        if left.is_some() {
            save_progress(tx, seat, left)?;
            return Ok(false);
        }
        tx.rows.delete(&Key::read(&row)?)?;
    }
    Ok(true)
}

/// Whether a deleted subscription still has consumers. This can be true even after [`resume`] has
/// finished, because an unused queue may expire later in the same tick.
pub(crate) fn is_ending<S: Store>(tx: &Tx<'_, S>) -> Result<bool, StoreError> {
    let all = key::all_consumer_teardowns();
    Ok(tx.rows.uncharged_store().first(&all, &all.end())?.is_some())
}

/// Stores the progress of migrating a subscription's consumers to its new id. `left` is the next
/// consumer to migrate; `None` deletes the progress row.
fn save_progress<S: Store>(
    tx: &mut Tx<'_, S>,
    seat: SubId,
    left: Option<u64>,
) -> Result<(), StoreError> {
    match left {
        Some(consumer) => tx
            .rows
            .put(&key::consumer_migration(seat), row::of_u64(consumer)),
        None => tx.rows.delete(&key::consumer_migration(seat)),
    }
}

/// Migrates a subscription's consumers to its new id within the work budget, starting at the
/// consumer id `from`. `must_progress` guarantees some progress. Returns the consumer at which it
/// stopped.
fn migrate_consumers<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    seat: SubId,
    from: u64,
    mut must_progress: bool,
) -> Result<Option<u64>, StoreError> {
    tx.mark_for_assignment(sub);
    let mut at = key::sub_consumer(seat, from);
    let end = key::of_sub(Table::SubConsumer, seat).end();
    while let Some((row, _)) = tx.rows.first(&at, &end)? {
        let consumer = last_u64(&row)?;
        if tx.consumer(consumer)?.sub_id() != sub {
            if tx.is_full() && !must_progress {
                return Ok(Some(consumer));
            }
            let left = revoke_old_leases(tx, consumer, std::mem::take(&mut must_progress))?;
            tx.record_step(Kind::Followed, sub, consumer, left.unwrap_or(u64::MAX));
            if left.is_some() {
                return Ok(Some(consumer));
            }
            tx.set_consumer(consumer, |row| {
                if let Some(row) = row {
                    row.move_to_sub(sub.sub);
                }
            })?;
        }
        at = Key::read(&row)?.next();
    }
    Ok(None)
}

/// Revokes a consumer's leases from before a seek or purge, within the work budget. Returns the
/// first position that the consumer still holds.
fn revoke_old_leases<S: Store>(
    tx: &mut Tx<'_, S>,
    consumer: u64,
    mut must_progress: bool,
) -> Result<Option<u64>, StoreError> {
    let former = tx.consumer(consumer)?.sub_id();
    let held = key::held_by(former, consumer);
    while let Some((row, _)) = tx.rows.first(&held, &held.end())? {
        let first = last_u64(&row)?;
        if tx.is_full() && !std::mem::take(&mut must_progress) {
            return Ok(Some(first));
        }
        let run = runs::get(&tx.rows, former, first)?.ok_or_else(|| {
            StoreError(format!("missing record for the leased messages at {first}"))
        })?;
        runs::check_holder(&run, former, consumer)?;
        runs::erase_abandoned(tx, former, &run)?;
        if let Some((consumer, lease)) = run.lease(former) {
            tx.effects.push(Effect::Revoked {
                consumer,
                lease,
                is_removed: false,
            });
        }
        tx.set_consumer(consumer, |row| {
            if let Some(row) = row {
                row.outstanding = row.outstanding.saturating_sub(run.count);
            }
        })?;
    }
    Ok(None)
}

/// Ends the consumers of a deleted subscription within the work budget. Returns true if none is
/// left.
fn end_consumers<S: Store>(
    tx: &mut Tx<'_, S>,
    seat: SubId,
    mut must_progress: bool,
) -> Result<bool, StoreError> {
    let attached = key::of_sub(Table::SubConsumer, seat);
    while let Some((row, _)) = tx.rows.first(&attached, &attached.end())? {
        if tx.is_full() && !std::mem::take(&mut must_progress) {
            return Ok(false);
        }
        let consumer = last_u64(&row)?;
        if tx.consumer(consumer)?.seat_id() != seat {
            return Err(StoreError(format!(
                "consumer {consumer} is indexed under the wrong subscription"
            )));
        }
        remove_consumer(tx, consumer)?;
        tx.effects.push(Effect::Ended { consumer });
        tx.record_step(Kind::Ended, seat, consumer, consumer.saturating_add(1));
    }
    Ok(true)
}

/// Removes a consumer's rows, except its leases.
pub(crate) fn remove_consumer<S: Store>(
    tx: &mut Tx<'_, S>,
    consumer: u64,
) -> Result<(), StoreError> {
    let row = tx.consumer(consumer)?;
    let session = row.session.clone();
    let seat = row.seat_id();
    let role = row.role();
    tx.rows.delete(&key::consumer_name(
        seat.queue.namespace,
        SessionName::stored(&session)?,
    ))?;
    tx.rows.remove(&key::sub_consumer(seat, consumer), &[])?;
    let counts = tx.namespace(seat.queue.namespace)?;
    counts.consumers = counts.consumers.saturating_sub(1);
    if let Some(sub) = tx.sub_by_seat(seat)? {
        let now_ms = tx.now_ms;
        let row = tx.sub(sub)?;
        row.consumers = row.consumers.saturating_sub(1);
        row.change_role(role, crate::command::Role::Shared);
        row.left_ms = if row.consumers == 0 { now_ms } else { 0 };
    }
    tx.set_consumer(consumer, |row| *row = None)
}
