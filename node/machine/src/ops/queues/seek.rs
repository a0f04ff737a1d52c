//! Seeks a subscription or purges a queue. The subscription restarts under a new internal id, so
//! the cost does not depend on the size of its old delivery state. Its consumers then migrate: see
//! [`following`].

use super::create_sub::{add_sub, position_of, start_scan};
use super::delete_sub::{retire_id, schedule_chunk_sweep};
use super::update_sub::find;
use crate::command::{Filter, Purge, Seek};
use crate::error::{Done, Stop};
use crate::limits::PURGE_HELD_MAX;
use crate::lookup;
use crate::names::Name;
use crate::reply::{Refusal, Reply};
use crate::store::{Read, Store, StoreError};
use crate::subs::lanes;
use crate::subs::runs::{self, Run, State};
use crate::subs::{failures, following, sweep, trace};
use crate::tables::chunk::bytes_of;
use crate::tables::row::{self, Queue};
use crate::tables::{EventKind, Key, LaneId, SubId, Table, key};
use crate::tx::Tx;
use crate::workflows::{outcomes, settings};

pub(crate) fn seek<S: Store>(tx: &mut Tx<'_, S>, command: &Seek) -> Done {
    let id = find(tx, &command.namespace, &command.queue, &command.name)?;
    settings::refuse_if_workflow(&settings::read_uncharged(tx, id.queue)?, "queue", "seeking")?;
    let position = position_of(tx, id.queue, &command.to)?;
    let name = Name::or_default("name", &command.name)?;
    let next = tx.queue(id.queue)?.next_position;
    let steps = tx.sub(id)?.return_addresses;
    if position < next && steps > PURGE_HELD_MAX {
        return Err(Refusal::LimitReached {
            what: "steps of workflows that wait in a subscription during a seek",
            limit: PURGE_HELD_MAX,
        }
        .into());
    }
    let new = assign_new_sub_id(tx, id, name, position)?;
    if position < next {
        let moved = Run::fresh(position, next - position, State::Ready);
        trace::record(tx, new, &moved, EventKind::Sought, "")?;
        outcomes::migrate(tx, id, new, &moved)?;
    }
    following::start_migration(tx, new)?;
    start_scan(tx, new)?;
    tx.mark_for_assignment(new);
    Ok(Reply::Sought { position })
}

pub(crate) fn purge<S: Store>(tx: &mut Tx<'_, S>, command: &Purge) -> Done {
    let queue = lookup::queue(&tx.rows, &command.namespace, &command.name)?;
    settings::refuse_if_workflow(
        &tx.queue(queue)?.settings,
        "queue",
        "purging; cancel its runs",
    )?;
    if tx.queue(queue)?.log.is_some_and(|log| log.undecided != 0) {
        let problem =
            "it has an open Kafka transaction, which would lose records; try again when that ends";
        return Err(Refusal::Invalid {
            field: "queue",
            problem: problem.into(),
        }
        .into());
    }
    let mut subs = Vec::new();
    let mut left = PURGE_HELD_MAX;
    for (name, sub) in lookup::subs(&tx.rows, queue)? {
        subs.push((name, sub, leased_ranges(tx, sub, &mut left)?));
    }
    let may_have_waiters = tx.version >= crate::versions::JOINS;
    let row = tx.queue(queue)?;
    row.purges += u64::from(row.pending > 0);
    row.waiter_purges += u64::from(may_have_waiters);
    let next = row.next_position;
    trace::record_for_queue(tx, queue, 1, next.saturating_sub(1), EventKind::Purged, 0)?;
    for (name, sub, held) in subs {
        purge_sub(
            tx,
            sub,
            Name::of("name", &name).map_err(|e| StoreError(e.to_string()))?,
            held,
        )?;
    }
    // Kafka consumers read a log without a subscription, so move the log's start as well.
    if let Some(log) = &mut tx.queue(queue)?.log {
        log.start = next;
        sweep::apply_settings(tx, queue)?;
    }
    schedule_chunk_sweep(tx, queue)?;
    Ok(Reply::Done)
}

/// Returns a subscription's ranges of leased messages, which a purge keeps. Consumers may settle
/// them at any time, so this Raft entry must move all of them to the subscription's new id. The
/// cost is subtracted from the budget `left`, and the purge is refused if the budget runs out.
fn leased_ranges<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    left: &mut u64,
) -> Result<Vec<Run>, Stop> {
    let sub = *tx.sub(id)?;
    let mut found = Vec::new();
    if sub.leased == 0 {
        return Ok(found);
    }
    let held = key::of_sub(Table::Held, id);
    let mut from = held.clone();
    while let Some((row, _)) = tx.rows.first(&from, &held.end())? {
        from = Key::read(&row)?.next();
        let first = key::last_u64(&row)?;
        let run = runs::get(&tx.rows, id, first)?.ok_or_else(|| {
            StoreError(format!("missing record for the leased messages at {first}"))
        })?;
        let cost = if sub.is_keyed() || run.noted || sub.return_addresses > 0 {
            run.count
        } else {
            1
        };
        *left = left.checked_sub(cost).ok_or(Refusal::LimitReached {
            what: "leases that are held while a queue is purged (a seek of each subscription to the latest message takes leases away)",
            limit: PURGE_HELD_MAX,
        })?;
        // The leases of an ended session are purged like ready messages.
        if let State::Leased { consumer, .. } = run.state
            && tx.sub_of(consumer)?.is_some()
        {
            found.push(run);
        }
    }
    Ok(found)
}

/// Purges a subscription, keeping only the ranges of leased messages in `held`.
fn purge_sub<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    name: Name<'_>,
    held: Vec<Run>,
) -> Result<(), StoreError> {
    let counts = tx.sub(id)?.counts;
    let tail = tx.queue(id.queue)?.next_position;
    let new = assign_new_sub_id(tx, id, name, tail)?;
    tx.sub(new)?.counts = counts;
    for run in held {
        migrate_lease(tx, id, new, &run)?;
    }
    following::start_migration(tx, new)
}

/// Moves a lease and its consumer to the new internal id that a subscription gets when it is
/// purged.
fn migrate_lease<S: Store>(
    tx: &mut Tx<'_, S>,
    old: SubId,
    new: SubId,
    run: &Run,
) -> Result<(), StoreError> {
    runs::erase_abandoned(tx, old, run)?;
    if let State::Leased { consumer, .. } = run.state
        && tx.consumer(consumer)?.sub_id() == old
    {
        tx.set_consumer(consumer, |row| {
            if let Some(row) = row {
                row.move_to_sub(new.sub);
            }
        })?;
    }
    runs::write(tx, new, run)?;
    runs::add_to_counters(tx, new, run)?;
    if run.noted {
        failures::migrate(tx, old, new, run.first, run.end())?;
    }
    outcomes::migrate(tx, old, new, run)?;
    let bytes = bytes_of(&tx.rows, old.queue, run.first, run.end())?;
    let sub = tx.sub(new)?;
    sub.bytes_done = sub.bytes_done.saturating_sub(bytes);
    if let (true, Some((consumer, _))) = (sub.is_keyed(), run.lease(new)) {
        for (position, lane) in lanes::lanes_in_range(&tx.rows, old.queue, run.first, run.end())? {
            if lane != 0 {
                lanes::add_lease(tx, LaneId { sub: new, lane }, position, consumer)?;
            }
        }
    }
    Ok(())
}

/// Gives a subscription a new internal id, with empty delivery state from the position `start`. It
/// keeps its permanent id and its lease token counter.
fn assign_new_sub_id<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    name: Name<'_>,
    start: u64,
) -> Result<SubId, StoreError> {
    let old = *tx.sub(id)?;
    let filter: Option<Filter> = row::get(&tx.rows, &key::filter(id))?;
    tx.rows.delete(&key::sub_name(id.queue, name))?;
    let new = add_sub(tx, id.queue, name, old.settings, filter.as_ref(), start)?;
    let sub = tx.sub(new)?;
    sub.next_token = old.next_token;
    sub.revision = old.revision;
    sub.last_served = old.last_served;
    sub.passive = old.passive;
    sub.exclusive = old.exclusive;
    sub.dead_letters = old.dead_letters;
    sub.single_active = old.single_active;
    sub.ranked = old.ranked;
    sub.paused = old.paused;
    sub.paused_ms = old.paused_ms;
    sub.cut = old.cut;
    sub.is_held = old.is_held;
    sub.token_floor = old.token_floor;
    sub.consumers = old.consumers;
    sub.left_ms = old.left_ms;
    sub.seat = old.seat;
    if let Some(row) = tx.rows.get(&key::forward(id))? {
        tx.sub(new)?.forwards = true;
        tx.rows.insert(&key::forward(new), row)?;
    }
    if old.has_options() {
        let row = tx.rows.get(&key::sub_options(id))?.unwrap_or_default();
        tx.rows.insert(&key::sub_options(new), row)?;
    }
    let sub = tx.sub(new)?;
    sub.keep_status_ms = old.keep_status_ms;
    sub.status_set = old.status_set;
    sub.limits = old.limits;
    sub.limits_revision = old.limits_revision;
    retire_id(tx, id)?;
    let Queue { subs, seats, .. } = tx.queue(id.queue)?;
    for (_, its) in subs.iter().zip(seats).filter(|(sub, _)| **sub == new.sub) {
        *its = old.seat;
    }
    Ok(new)
}
