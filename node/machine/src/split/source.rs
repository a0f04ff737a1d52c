//! Ends a split in its source shard, and deletes the rows of the namespaces that have moved away.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use super::{Departure, Role, outcome, remove_row};
use crate::command::{EndSplit, SplitState};
use crate::effect::Effect;
use crate::error::{Done, Stop};
use crate::limits::SWEEP_ROWS_MIN;
use crate::names::Name;
use crate::reply::{Refusal, Reply};
use crate::store::{Read, Store, StoreError};
use crate::tables::ownership::{Scanned, advance_scan, owner_of};
use crate::tables::row::{self, Namespaces};
use crate::tables::{Key, Table, key};
use crate::tx::Tx;
use crate::{lookup, read};

/// The source shard postpones handing over a split's namespaces while `Table::Garbage`, its pending
/// background work, has more rows than this. The handover has to read that whole table.
const GARBAGE_ROWS_MAX: u64 = 2048;
/// The delay before the rows of moved namespaces are deleted. Requests that were admitted before
/// the move need those rows to learn that their namespace has moved.
const SWEEP_DELAY_MS: u64 = 15_000;

pub(crate) fn end<S: Store>(tx: &mut Tx<'_, S>, command: &EndSplit) -> Done {
    let given = command.outcome.target;
    let ended = outcome(&tx.rows)?.target;
    let shard = read::catalogue_progress(&tx.rows)?.shard;
    let layout = read::layout(&tx.rows)?;
    let split = layout.open_split();
    let Some(split) = split.filter(|it| (it.source, it.target) == (shard, given) && ended != given)
    else {
        return Err(Refusal::RevisionChanged {
            given: given.into(),
            current: ended.into(),
        }
        .into());
    };
    if command.outcome.imports > 0 {
        let is_copied = command.digest == read::digest(tx.rows.uncharged_store())?[..]
            || planted(Bug::ReleaseIgnoresDigest);
        let is_due = tx.is_state_unchanged && split.state() == SplitState::Copying;
        if !is_copied || !is_due || has_too_much_garbage(&tx.rows)? {
            return Err(Refusal::Postponed.into());
        }
        stop_serving(tx, split.names())?;
    }
    tx.put_message(&key::split_outcome(), &command.outcome)?;
    Ok(Reply::Done)
}

fn has_too_much_garbage(rows: &impl Read) -> Result<bool, StoreError> {
    let mut from = key::all(Table::Garbage);
    let end = from.end();
    for _ in 0..=GARBAGE_ROWS_MAX {
        match rows.first(&from, &end)? {
            None => return Ok(false),
            // Also postpone the handover while log sizes are still to be measured, because that
            // work visits the queues of all namespaces.
            Some((row, _)) if row == key::unmeasured_logs()[..] => return Ok(true),
            Some((row, _)) => from = Key::read(&row)?.next(),
        }
    }
    Ok(true)
}

/// Stops serving namespaces: deletes their names and their background work. Their timers are
/// dropped when they are due.
pub(crate) fn stop_serving<'n, S: Store>(
    tx: &mut Tx<'_, S>,
    names: impl IntoIterator<Item = &'n str>,
) -> Result<(), Stop> {
    let mut leaving = Vec::new();
    for name in names {
        let name = Name::stored_namespace("name", name)?;
        leaving.push((name, lookup::namespace(&tx.rows, name.as_str())?));
    }
    let mut departure = Departure::default();
    if let Role::Departed(unswept) = &tx.role {
        departure.ids.clone_from(&unswept.ids);
        departure.names.clone_from(&unswept.names);
    }
    let mut all: Namespaces = row::get(&tx.rows, &key::namespaces())?.unwrap_or_default();
    for (name, id) in leaving {
        tx.rows.delete(&key::namespace_name(name))?;
        all.count = all.count.saturating_sub(1);
        departure.ids.push(id);
        departure.names.push(name.as_str().into());
    }
    tx.put_message(&key::namespaces(), &all)?;
    let ids = BTreeSet::from_iter(departure.ids.iter().copied());
    let mut from = key::all(Table::Garbage);
    while let Some((row, value)) = tx.rows.first(&from, &key::departure())? {
        let key = Key::read(&row)?;
        if owner_of(&tx.rows, &row, value.clone())?.is_among(&ids) {
            tx.rows.remove(&key, &value)?;
        }
        from = key.next();
    }
    tx.some_unsent = None;
    tx.effects.push(Effect::Moved);
    Ok(store_departure(tx, departure)?)
}

/// Starts the timer for deleting the rows of moved namespaces. Call once the catalogue routes their
/// requests to the target shard.
pub(crate) fn schedule_sweep<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    match &tx.role {
        Role::Departed(departure) if departure.sweep_at_ms.is_none() => {
            let scheduled = Departure {
                sweep_at_ms: Some(tx.now_ms.saturating_add(SWEEP_DELAY_MS)),
                ..departure.clone()
            };
            store_departure(tx, scheduled)
        }
        _ => Ok(()),
    }
}

/// Deletes rows of the namespaces that a split has moved away, within a tick's budget.
pub(crate) fn sweep<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    let mut departure = match &tx.role {
        Role::Departed(it) if it.sweep_at_ms.is_some_and(|at| at <= tx.now_ms) => it.clone(),
        _ => return Ok(()),
    };
    let ids = tx.role.departed_ids();
    let mut from = match departure.cursor.is_empty() {
        true => key::all(Table::Meta),
        false => Key::read(&departure.cursor)?,
    };
    let until = tx.row_limit(SWEEP_ROWS_MIN);
    while tx.rows.touched() < until {
        let Some(Scanned { row, next }) = advance_scan(&tx.rows, &ids, &from)? else {
            if departure.is_last_pass {
                tx.role = Role::Ordinary;
                return tx.rows.delete(&key::departure());
            }
            departure.is_last_pass = true;
            from = key::all(Table::Producer);
            continue;
        };
        if let Some((row, value, owner)) = row {
            let goes_last = [Table::Producer as u8, Table::Job as u8].contains(&row[0]);
            if owner.is_among(&ids) && (departure.is_last_pass || !goes_last) {
                remove_row(tx, &Key::read(&row)?, &value)?;
            }
        }
        from = next;
    }
    departure.cursor = Bytes::copy_from_slice(&from);
    store_departure(tx, departure)
}

fn store_departure<S: Store>(tx: &mut Tx<'_, S>, departure: Departure) -> Result<(), StoreError> {
    tx.put_message(&key::departure(), &departure)?;
    tx.role = Role::Departed(departure);
    Ok(())
}
