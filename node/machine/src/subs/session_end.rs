//! Releases the leases of ended consumer sessions. The messages become ready again at their original
//! positions, without counting an attempt. If the consumer died, each message counts a death, and is
//! exhausted after `max_deaths` in a row.
//!
//! The session ends immediately. Its leases are released in position order within the entry's work budget,
//! and later ticks release the rest. Until then those messages can be neither redelivered nor settled.

use quorate_simpoint::{Bug, planted};

use super::park::Behind;
use super::requeue::{self, go_back};
use super::runs::{self, State};
use super::trace;
use crate::store::{Read, Store, StoreError};
use crate::tables::key::Fields;
use crate::tables::{EventKind, Key, SubId, key};
use crate::tx::Tx;
use crate::work::Kind;

/// Value of a row of who leaves and did not want to.
const DIED: &[u8] = &[1];

/// Begins to release what a consumer holds whose session ends.
pub(crate) fn begin<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    consumer: u64,
    died: bool,
) -> Result<(), StoreError> {
    if let Some(next) = release(tx, sub, consumer, died)? {
        if planted(Bug::RestOfSessionForgotten) {
            return Ok(());
        }
        let how: &[u8] = if died { DIED } else { &[] };
        tx.rows
            .insert(&key::leaving(sub, consumer), bytes::Bytes::from_static(how))?;
        tx.did(Kind::Leaving, sub, consumer, next);
    }
    Ok(())
}

/// Goes on with those that ended, as far as there is room; at least with one. True if nothing is left.
pub(crate) fn go_on<S: Store>(tx: &mut Tx<'_, S>) -> Result<bool, StoreError> {
    let all = key::all_leaving();
    let mut one_did = false;
    while let Some((row, how)) = tx.rows.first(&all, &all.end())? {
        if one_did && tx.is_full() {
            return Ok(false);
        }
        one_did = true;
        let mut fields = Fields::of(&row);
        let consumer = fields.u64()?;
        let sub = fields.sub()?;
        let next = if tx.find_sub(sub)?.is_some() {
            release(tx, sub, consumer, how == DIED)?
        } else {
            None
        };
        if next.is_none() {
            tx.rows.delete(&Key::read(&row)?)?;
        }
        tx.did(Kind::Released, sub, consumer, next.unwrap_or(u64::MAX));
    }
    Ok(true)
}

/// Releases what a consumer holds, as far as there is room. Returns the position of what it still holds.
fn release<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    consumer: u64,
    died: bool,
) -> Result<Option<u64>, StoreError> {
    tx.touch(sub);
    // In order `total` nobody may get what comes behind it: it goes back at once, and a consumer holds the
    // less of it.
    let whole = tx.sub(sub)?.is_total();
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
            run.first + run.count.min(tx.room_in(sub)?)
        };
        let part = runs::take(tx, sub, &run, run.first, to)?;
        trace::note(tx, sub, &part, EventKind::Released, "")?;
        // Nobody else holds anything behind it.
        match died {
            true => requeue::died(tx, sub, part, &mut Behind::default())?,
            false => go_back(tx, sub, part, State::Ready, &mut Behind::default())?,
        }
    }
    Ok(None)
}
