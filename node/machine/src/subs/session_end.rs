//! Releases the leases of ended consumer sessions. The messages become ready again at their
//! original positions, without counting an attempt. If the consumer died, each message's count of
//! consumer deaths increases. After `max_deaths` in a row, the message is treated as out of
//! attempts.
//!
//! The session ends immediately. Its leases are released in position order within the entry's work
//! budget, and later ticks release the rest. Until then those messages can be neither redelivered
//! nor settled.

use quorate_simpoint::{Bug, planted};

use super::park::Behind;
use super::requeue::{self, requeue_or_expire};
use super::runs::{self, State};
use super::trace;
use crate::store::{Read, Store, StoreError};
use crate::tables::key::Fields;
use crate::tables::{EventKind, Key, SubId, key};
use crate::tx::Tx;
use crate::work::Kind;

/// The value of a `key::ended_session` row if the consumer died instead of detaching.
const DIED: &[u8] = &[1];

/// Starts releasing the leases of a consumer whose session is ending.
pub(crate) fn begin<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    consumer: u64,
    died: bool,
) -> Result<(), StoreError> {
    if let Some(next) = release_leases(tx, sub, consumer, died)? {
        if planted(Bug::RestOfSessionForgotten) {
            return Ok(());
        }
        let how: &[u8] = if died { DIED } else { &[] };
        tx.rows.insert(
            &key::ended_session(sub, consumer),
            bytes::Bytes::from_static(how),
        )?;
        tx.record_step(Kind::Leaving, sub, consumer, next);
    }
    Ok(())
}

/// Continues releasing the leases of ended sessions, within the work budget. At least one session
/// makes progress. Returns true if none is left.
pub(crate) fn resume<S: Store>(tx: &mut Tx<'_, S>) -> Result<bool, StoreError> {
    let all = key::all_ended_sessions();
    let mut has_progressed = false;
    while let Some((row, how)) = tx.rows.first(&all, &all.end())? {
        if has_progressed && tx.is_full() {
            return Ok(false);
        }
        has_progressed = true;
        let mut fields = Fields::of(&row);
        let consumer = fields.u64()?;
        let sub = fields.sub()?;
        let next = if tx.find_sub(sub)?.is_some() {
            release_leases(tx, sub, consumer, how == DIED)?
        } else {
            None
        };
        if next.is_none() {
            tx.rows.delete(&Key::read(&row)?)?;
        }
        tx.record_step(Kind::Released, sub, consumer, next.unwrap_or(u64::MAX));
    }
    Ok(true)
}

/// Releases a consumer's leases within the work budget. Returns the first position that the
/// consumer still holds.
fn release_leases<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    consumer: u64,
    died: bool,
) -> Result<Option<u64>, StoreError> {
    tx.mark_for_assignment(sub);
    // In order `total`, release all leases at once, so that later messages are not delivered first.
    // Credit is capped in order `total` to bound this work.
    let whole = tx.sub(sub)?.has_total_order();
    let held = key::held_by(sub, consumer);
    let mut begun = false;
    while let Some((row, _)) = tx.rows.first(&held, &held.end())? {
        let first = key::last_u64(&row)?;
        if !whole && begun && tx.is_full() {
            return Ok(Some(first));
        }
        begun = true;
        let run = runs::get(&tx.rows, sub, first)?.ok_or_else(|| {
            StoreError(format!("missing record for the leased messages at {first}"))
        })?;
        runs::check_holder(&run, sub, consumer)?;
        let to = if whole {
            run.end()
        } else {
            run.first + run.count.min(tx.message_budget(sub)?)
        };
        let part = runs::take(tx, sub, &run, run.first, to)?;
        trace::record(tx, sub, &part, EventKind::Released, "")?;
        // No other consumer holds messages that are ordered after these, so there are no leases to
        // revoke.
        match died {
            true => requeue::handle_death(tx, sub, part, &mut Behind::default())?,
            false => requeue_or_expire(tx, sub, part, State::Ready, &mut Behind::default())?,
        }
    }
    Ok(None)
}
