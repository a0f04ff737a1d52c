//! Checks every structural invariant of the state with a full scan. Tests and the simulator can run
//! it after any entry.

mod kv;
mod lanes;
mod log;
mod messages;
mod namespaces;
mod options;
mod outbox;
mod ownership;
mod producers;
mod retain;
mod routes;
mod sessions;
mod subs;
mod tombstone;
mod topology;
mod trace;
mod transit;
mod users;
mod view;
mod workflows;

use std::collections::BTreeSet;

use crate::split::Role;
use crate::store::Read;
use crate::tables::key::{Due, Fields};
use crate::tables::{SubId, Table, key, row};
pub use ownership::{check_import, check_ownership, served_rows};
use view::{View, ensure, failed, scan};

/// Returns the first violated invariant, if any. Call it only between entries, when all deliverable
/// messages have been leased.
pub fn check(store: &impl Read) -> Result<(), String> {
    match Role::read(store).map_err(failed)? {
        Role::Ordinary => check_rows(store)?,
        Role::Importing(_) => {}
        Role::Departed(_) => check_rows(&ownership::served_rows(store)?)?,
    }
    let digest = crate::read::digest(store).map_err(failed)?;
    let recount = crate::digest::recount(store).map_err(failed)?;
    ensure(digest == recount, || {
        format!("the stored state checksum is {digest:02x?}, but the records give {recount:02x?}")
    })
}

fn check_rows(store: &impl Read) -> Result<(), String> {
    let mut view = View::read(store)?;
    for (id, queue) in view.queues.clone() {
        messages::check(store, &mut view, id, &queue)?;
        log::check(store, &mut view, id, &queue)?;
        for sub in queue.subs {
            subs::check(store, &mut view, SubId { queue: id, sub })?;
        }
    }
    for (key, _) in scan(store, &key::all_pending_scans())? {
        let id = Fields::of(&key).sub().map_err(failed)?;
        ensure(view.subs.contains_key(&id), || {
            format!("deleted subscription {id:?} is still marked as scanning its queue")
        })?;
    }
    routes::check(store, &view)?;
    topology::check(store, &mut view)?;
    options::check(store, &mut view)?;
    workflows::check(store, &mut view)?;
    outbox::check(store, &mut view)?;
    transit::check(store, &view)?;
    tombstone::check(store, &view)?;
    sessions::check(store, &view)?;
    producers::check(store, &mut view)?;
    users::check(store)?;
    trace::check(store, &view)?;
    namespaces::check(store)?;
    for (key, value) in scan(store, &key::all(Table::Job))? {
        let job: row::Job = row::decode(&key, value).map_err(failed)?;
        let id = key::last_u64(&key).map_err(failed)?;
        view.expected
            .insert(key::deadline_job(job.due_ms, id).to_vec());
    }
    check_indexes(store, &view)
}

/// Checks that the index tables hold all expected rows. Any other row must be one that a sweep or
/// tick has yet to remove.
fn check_indexes(store: &impl Read, view: &View) -> Result<(), String> {
    let mut found = BTreeSet::new();
    for table in [
        Table::ReadyRun,
        Table::ParkedRun,
        Table::Held,
        Table::Deadline,
        Table::Throttled,
        Table::Unthrottled,
        Table::OpenJoin,
    ] {
        for (key, _) in scan(store, &key::all(table))? {
            if view.expected.contains(&key[..]) {
                found.insert(key.to_vec());
            } else {
                ensure(awaits_deletion(store, view, table, &key)?, || {
                    format!("the {table:?} index has an unexpected record {key:02x?}")
                })?;
            }
        }
    }
    match view.expected.difference(&found).next() {
        Some(missing) => Err(format!("the index record {missing:02x?} is missing")),
        None => Ok(()),
    }
}

/// Whether an unexpected index row is a harmless leftover that a sweep or tick will remove.
fn awaits_deletion(
    store: &impl Read,
    view: &View,
    table: Table,
    key: &[u8],
) -> Result<bool, String> {
    if table == Table::OpenJoin {
        return Ok(false);
    }
    if matches!(table, Table::Throttled | Table::Unthrottled) {
        return Ok(!view
            .subs
            .contains_key(&key::leading_sub(key).map_err(failed)?));
    }
    let mut fields = Fields::of(key);
    if table == Table::Held {
        fields.u64().map_err(failed)?;
    }
    if table == Table::Deadline {
        match key::deadline(key).map_err(failed)?.1 {
            Some(
                Due::IdleProducer
                | Due::Job
                | Due::Retain
                | Due::Unused
                | Due::Outbox
                | Due::Status
                | Due::Refill
                | Due::Join
                | Due::Runs,
            ) => return Ok(false),
            Some(Due::Cut) => return Ok(true),
            // A message expiry timer that is missing from `expected` is allowed only if its queue
            // is deleted, or if it is past due and waits for a tick.
            Some(Due::Expiry) => {
                let now_ms = crate::read::now_ms(store).map_err(failed)?;
                let past = key::deadline(key).map_err(failed)?.0 <= now_ms;
                fields.u64().map_err(failed)?;
                let deleted = !view.queues.contains_key(&fields.queue().map_err(failed)?);
                return Ok(past || deleted);
            }
            Some(due @ (Due::Compaction | Due::Appender)) => {
                if due == Due::Appender {
                    fields.u64().map_err(failed)?;
                }
                return Ok(!view.queues.contains_key(&fields.queue().map_err(failed)?));
            }
            _ => {}
        }
    }
    fields.u64().map_err(failed)?;
    if table == Table::ReadyRun {
        // Skip the priority, which lies between the subscription id and the position.
        fields = Fields::of(&key[..key.len().saturating_sub(9)]);
    }
    let sub = fields.sub().map_err(failed)?;
    Ok(!view.subs.contains_key(&sub))
}
