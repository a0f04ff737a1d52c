//! Invariant checks for workflow journals, their indexes, and the records of which run waits for
//! which message.

use std::collections::{BTreeMap, BTreeSet};

use super::view::{View, ensure, failed, scan};
use crate::command::Entry;
use crate::store::Read;
use crate::subs::runs;
use crate::tables::hash::id_of;
use crate::tables::row::{self, Endings, Journal, Namespace, Workflow};
use crate::tables::{QueueId, RunId, SubId, Table, key};
use crate::workflows::journal::SIGNAL_ID_BYTES;
use crate::workflows::settings::Limits;
use crate::workflows::{end, sub_of};

pub(super) fn check(store: &impl Read, view: &mut View) -> Result<(), String> {
    let mut bytes = BTreeMap::<u32, u64>::new();
    for (id, queue) in &view.queues {
        ensure(
            queue.workflow.is_some() == queue.settings.workflow(),
            || format!("{id:?} disagrees with its settings on being a workflow"),
        )?;
        let workflow = queue.workflow.as_deref().cloned().unwrap_or_default();
        check_journals(store, view, *id, &workflow)?;
        *bytes.entry(id.namespace).or_default() += workflow.stored_bytes;
        let oldest = end::oldest_finished(store, *id).map_err(failed)?;
        let due_ms = oldest.map_or(0, |(ended_ms, _)| {
            ended_ms.saturating_add(Limits::of(&queue.settings).keep_ms)
        });
        ensure(workflow.expiry_ms == due_ms, || {
            format!("{workflow:?} should expire a run at {due_ms}")
        })?;
        view.expected
            .extend(oldest.map(|_| key::deadline_finished_runs(due_ms, *id).to_vec()));
    }
    for (place, value) in scan(store, &key::all(Table::Namespace))? {
        let row: Namespace = row::decode(&place, value).map_err(failed)?;
        let id = key::Fields::of(&place).u32().map_err(failed)?;
        let counted = bytes.get(&id).copied().unwrap_or(0);
        ensure(row.journal_bytes == counted, || {
            format!("{row:?} has {counted} bytes of journals")
        })?;
    }
    for (id, sub) in &view.subs {
        let addresses = scan(store, &key::of_sub(Table::ReturnAddress, *id))?;
        ensure(addresses.len() as u64 == sub.return_addresses, || {
            format!("{id:?} miscounts its {} return addresses", addresses.len())
        })?;
        for (place, _) in addresses {
            let position = key::last_u64(&place).map_err(failed)?;
            ensure(is_unfinished(store, view, *id, position)?, || {
                format!("{id:?} has a return address for the finished message {position}")
            })?;
        }
    }
    check_sweeps_are_pending(store, view)
}

fn is_unfinished(store: &impl Read, view: &View, id: SubId, position: u64) -> Result<bool, String> {
    let is_in_tail = view.subs.get(&id).is_some_and(|sub| position >= sub.cursor);
    Ok(is_in_tail || runs::at(store, id, position).map_err(failed)?.is_some())
}

fn check_journals(
    store: &impl Read,
    view: &View,
    queue: QueueId,
    workflow: &Workflow,
) -> Result<(), String> {
    let mut stored_bytes = 0;
    let mut kept = Endings::default();
    let mut index = BTreeSet::new();
    let mut ids = BTreeSet::new();
    let mut rows = 0;
    for (place, value) in scan(store, &key::of_queue(Table::Journal, queue))? {
        let position = key::last_u64(&place).map_err(failed)?;
        let id = RunId { queue, position };
        let header: Journal = row::decode(&place, value).map_err(failed)?;
        let is_open = is_unfinished(store, view, sub_of(queue), position)?;
        ensure(is_open == header.final_state().is_none(), || {
            format!("{header:?} does not match the state of its message")
        })?;
        stored_bytes += header.stored_bytes;
        rows += check_journal_entries(store, id, &header)?;
        if !is_open && !header.is_expired {
            *kept.counter_for(header.ending()) += 1;
            index.insert(end::finished_run_key(id, &header).to_vec());
            ids.insert((
                key::finished_id(queue, id_of(&header.id)).to_vec(),
                position,
            ));
        }
    }
    ensure(
        (stored_bytes, kept) == (workflow.stored_bytes, workflow.kept),
        || format!("{workflow:?} has {stored_bytes} bytes and the finished runs {kept:?}"),
    )?;
    let all = |table| scan(store, &key::of_queue(table, queue));
    ensure(all(Table::JournalEntry)?.len() == rows, || {
        format!("{queue:?} has entries without a journal")
    })?;
    ensure(
        all(Table::FinishedRun)?
            .iter()
            .map(|(place, _)| &place[..])
            .eq(&index),
        || format!("the index of {queue:?} does not match its finished runs"),
    )?;
    for (place, position) in all(Table::FinishedId)? {
        let position = row::to_u64(&position).map_err(failed)?;
        ensure(ids.contains(&(place.to_vec(), position)), || {
            format!("{queue:?} has the id of the unknown run {position}")
        })?;
    }
    Ok(())
}

/// Checks a workflow journal's header against its entries, and returns the number of its rows.
fn check_journal_entries(store: &impl Read, id: RunId, header: &Journal) -> Result<usize, String> {
    let rows = scan(store, &key::journal_rows(id))?.len();
    let is_cleaning = store
        .get(&key::garbage_journal(id))
        .map_err(failed)?
        .is_some();
    if header.is_expired {
        ensure(is_cleaning, || {
            format!("nothing deletes the expired {header:?}")
        })?;
        return Ok(rows);
    }
    let entries = scan(store, &key::journal_entries(id))?;
    let signal_ids = (rows - entries.len()) as u64;
    let mut counted = Journal {
        entries: 0,
        bytes: 0,
        unread: 0,
        unread_bytes: 0,
        recorded_entries: 0,
        recorded_bytes: 0,
        stored_bytes: header.header_bytes() + signal_ids * SIGNAL_ID_BYTES,
        next: header.first,
        ..header.clone()
    };
    for (place, value) in entries {
        let number = key::last_u64(&place).map_err(failed)?;
        let entry: Entry = row::decode(&place, value).map_err(failed)?;
        counted.stored_bytes += entry.size();
        if !header.needs(number, &entry) {
            ensure(is_cleaning, || {
                format!("nothing deletes entry {number} of {id:?}")
            })?;
            continue;
        }
        counted.next += u64::from(number == counted.next);
        counted.entries += 1;
        counted.bytes += entry.size();
        if entry.kind().is_recorded() {
            counted.recorded_entries += 1;
            counted.recorded_bytes += entry.size();
        }
        counted.unread += u64::from(entry.is_unread());
        counted.unread_bytes += if entry.is_unread() { entry.size() } else { 0 };
    }
    ensure(counted == *header, || {
        format!("{header:?} should be {counted:?}")
    })?;
    Ok(rows)
}

/// Checks that a sweep is pending for the rows of each deleted workflow and subscription.
fn check_sweeps_are_pending(store: &impl Read, view: &View) -> Result<(), String> {
    let is_pending = |place: &[u8]| Ok::<_, String>(store.get(place).map_err(failed)?.is_some());
    for table in [
        Table::Journal,
        Table::JournalEntry,
        Table::FinishedId,
        Table::FinishedRun,
        Table::ReturnAddress,
    ] {
        for (place, _) in scan(store, &key::all(table))? {
            let sub = key::leading_sub(&place).map_err(failed)?;
            let is_owned = match view.queues.contains_key(&sub.queue) {
                true if table != Table::ReturnAddress => true,
                true => view.subs.contains_key(&sub) || is_pending(&key::garbage_sub(sub))?,
                false => is_pending(&key::garbage_queue(sub.queue))?,
            };
            ensure(is_owned, || {
                format!("nothing deletes the {table:?} record {place:02x?}")
            })?;
        }
    }
    Ok(())
}
