//! Applies a worker's [`Record`]: appends its entries, and suspends, parks or ends its run.

use quorate_simpoint::{Bug, planted};
use quorate_terms::partitions::{bind, split};

use super::require_workflow;
use crate::command::{Entry, EntryKind, Outcome, Record, RunRef, Then};
use crate::effect::{Effect, id_hash};
use crate::error::Stop;
use crate::limits::DELAY_MS_MAX;
use crate::lookup;
use crate::ops::Range;
use crate::ops::consume::settle::apply_range;
use crate::reply::{Journaled, Refusal};
use crate::store::{Store, StoreError};
use crate::subs::runs::{self, Run, State};
use crate::tables::{RunId, key, row};
use crate::tx::Tx;
use crate::workflows::journal::OpenJournal;
use crate::workflows::outcomes::{self, Report};
use crate::workflows::settings::Limits;
use crate::workflows::{cleanup, end, sub_of};

/// The hard limit on a workflow journal, as a multiple of its configured limit. It only stops a
/// misbehaving worker. A correct worker parks the run at the configured limit, but needs some room
/// beyond it to record unfinished steps and compensation. Only entries written by workers count,
/// because step outcomes and relayed signals cannot be refused.
const OVERRUN_FACTOR: u64 = 4;
const OVERRUN_ENTRIES: u64 = 1024;
const OVERRUN_BYTES: u64 = 64 << 20;

/// Applies a worker's journal update. Returns the workflow run, the number of the first appended
/// entry, and the time of the append.
pub(in crate::ops) fn record<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: &str,
    record: &Record,
) -> Result<(RunRef, Journaled), Stop> {
    let queue = lookup::queue(&tx.rows, namespace, &record.workflow)?;
    require_workflow(tx, queue, &record.workflow)?;
    let id = RunId {
        queue,
        position: record.position,
    };
    let lease = check_lease_and_reset_attempts(tx, id, record)?;
    let mut journal = OpenJournal::read_or_create(tx, id)?;
    if record.sequence != journal.header.records && !planted(Bug::StaleLeaseRecords) {
        return Err(Refusal::StaleLease.into());
    }
    if !record.entries.is_empty() && (record.then() <= Then::Park || record.then() == Then::Retry) {
        let limits = Limits::of(&tx.queue(queue)?.settings);
        let header = &journal.header;
        header.check_capacity(
            header.recorded_entries,
            header.recorded_bytes,
            Limits {
                entries: OVERRUN_FACTOR * limits.entries + OVERRUN_ENTRIES,
                bytes: OVERRUN_FACTOR * limits.bytes + OVERRUN_BYTES,
                ..limits
            },
        )?;
    }
    journal.header.records += 1;
    let done = Journaled {
        first: journal.header.next,
        time_ms: tx.now_ms,
        replays: false,
    };
    for entry in &record.entries {
        let number = journal.append(tx, entry.clone())?;
        if entry.kind() == EntryKind::Received {
            mark_read(tx, &mut journal, entry.link, number)?;
        } else if entry.kind() == EntryKind::Patched {
            record_first_patch_use(tx, id, &entry.name)?;
        }
    }
    let has_unseen = done.first > record.seen && !planted(Bug::SuspendIgnoresSeen);
    if let Some((outcome, delay_ms)) = apply_next_state(tx, journal, record, has_unseen)? {
        settle_run_lease(tx, id, lease, record, outcome, delay_ms)?;
    }
    let caller = RunRef {
        namespace: bind(namespace, split(namespace).1.unwrap_or(0)),
        workflow: record.workflow.clone(),
        position: record.position,
    };
    Ok((caller, done))
}

/// Remembers when a workflow run first took a patch (a versioned change to the workflow's code), so
/// that workers can tell which runs started after it.
fn record_first_patch_use<S: Store>(
    tx: &mut Tx<'_, S>,
    id: RunId,
    name: &str,
) -> Result<(), StoreError> {
    /// The maximum workflow patches to remember. They are stored in the queue's row, which must
    /// stay small.
    const PATCHES_MAX: usize = 16;
    let since_ms = tx.now_ms;
    if let Some(workflow) = &mut tx.queue(id.queue)?.workflow
        && workflow.patches.iter().all(|patch| patch.name != name)
    {
        if workflow.patches.len() == PATCHES_MAX {
            workflow.patches.remove(0);
        }
        workflow.patches.push(row::Patch {
            name: name.into(),
            since_ms,
        });
    }
    Ok(())
}

/// A worker's current lease on a workflow run.
#[derive(Clone, Copy)]
struct Lease {
    consumer: u64,
    token: u64,
}

/// Checks that a worker's journal update carries the workflow run's current lease token. Unless the
/// update reports a failed attempt, also resets the run's counts of failures and consumer deaths.
fn check_lease_and_reset_attempts<S: Store>(
    tx: &mut Tx<'_, S>,
    id: RunId,
    record: &Record,
) -> Result<Lease, Stop> {
    let sub = sub_of(id.queue);
    let position = id.position;
    let run = runs::at(&tx.rows, sub, position)?.ok_or(Refusal::StaleLease)?;
    let held = run.part(position, position + 1);
    let State::Leased {
        consumer,
        first_token: token,
        ..
    } = held.state
    else {
        return Err(Refusal::StaleLease.into());
    };
    if token != record.token && !planted(Bug::StaleLeaseRecords) || tx.sub_of(consumer)?.is_none() {
        return Err(Refusal::StaleLease.into());
    }
    let is_progress = record.then() != Then::Retry;
    let reset = Run {
        attempt: if is_progress { 1 } else { held.attempt },
        deaths: if is_progress { 0 } else { held.deaths },
        // If the worker gives up the workflow run, its next delivery is not marked as a redelivery.
        // That tells the next worker that no step was interrupted.
        leases: if record.then() == Then::Continue {
            held.leases
        } else {
            0
        },
        ..held
    };
    if reset != held {
        runs::remove_range(tx, sub, &run, position, position + 1)?;
        runs::subtract_from_counters(tx, sub, &held)?;
        runs::add_to_counters(tx, sub, &reset)?;
        runs::write(tx, sub, &reset)?;
        tx.mark_for_assignment(sub);
    }
    Ok(Lease { consumer, token })
}

/// Marks the signal at journal entry `number` as read, by linking it to the journal entry that
/// consumed it.
fn mark_read<S: Store>(
    tx: &mut Tx<'_, S>,
    journal: &mut OpenJournal,
    number: u64,
    link: u64,
) -> Result<(), Stop> {
    let place = key::journal_entry(journal.id, number);
    let signal = row::get(&tx.rows, &place)?.filter(Entry::is_unread);
    let signal = signal.ok_or_else(|| Refusal::Invalid {
        field: "entries",
        problem: format!("entry {number} is not an unread signal").into(),
    })?;
    journal.header.unread -= 1;
    journal.header.unread_bytes -= signal.size();
    Ok(tx.put_message(&place, &Entry { link, ..signal })?)
}

/// Suspends, parks, restarts or ends a workflow run as [`Record::then`] says, and saves its
/// journal. Returns how to settle the run's lease, and with which delay.
fn apply_next_state<S: Store>(
    tx: &mut Tx<'_, S>,
    mut journal: OpenJournal,
    record: &Record,
    has_unseen: bool,
) -> Result<Option<(Outcome, u64)>, StoreError> {
    let has_unseen_command = journal.header.last_command >= record.seen.max(1);
    let settlement = match record.then() {
        Then::Continue => None,
        Then::Suspend => {
            journal.header.waiting_for.clone_from(&record.text);
            journal.header.until_ms = record.until_ms;
            let delay_ms = match record.until_ms {
                _ if has_unseen => 0,
                0 => DELAY_MS_MAX,
                until_ms => until_ms.saturating_sub(tx.now_ms).min(DELAY_MS_MAX),
            };
            Some((Outcome::Release, delay_ms))
        }
        // Do not park a workflow run if the worker has not seen the latest cancel or resume request
        // for it. Had that request arrived a moment later, it would have unparked the run.
        Then::Park | Then::Retry if has_unseen_command => Some((Outcome::Release, 0)),
        // A cancel that was already confirmed wins over completion. Release the workflow run, so
        // that the next worker undoes its steps.
        Then::Complete | Then::Restart if has_unseen_command && journal.header.is_cancelled => {
            Some((Outcome::Release, 0))
        }
        Then::Park => {
            let id = id_hash(&journal.header.id);
            tx.effects.push(Effect::StatusChanged { id });
            Some((Outcome::Park, 0))
        }
        Then::Retry => Some((Outcome::Retry, 0)),
        Then::Restart => {
            restart(tx, &mut journal, record)?;
            Some((Outcome::Release, 0))
        }
        Then::Complete | Then::Fail | Then::Cancel => {
            let last = Entry {
                value: record.value.clone(),
                error: record.text.clone(),
                ..Entry::of(match record.then() {
                    Then::Complete => EntryKind::Completed,
                    Then::Fail => EntryKind::Failed,
                    _ => EntryKind::Cancelled,
                })
            };
            let RunId { queue, position } = journal.id;
            outcomes::store_report(tx, sub_of(queue), position, || Report::of_run(&last))?;
            end::end(tx, journal, last)?;
            return Ok(Some((Outcome::Ack, 0)));
        }
    };
    journal.save(tx)?;
    Ok(settlement)
}

fn restart<S: Store>(
    tx: &mut Tx<'_, S>,
    journal: &mut OpenJournal,
    record: &Record,
) -> Result<(), StoreError> {
    let earlier = key::journal_entry(journal.id, journal.header.first);
    let earlier: Entry = row::get(&tx.rows, &earlier)?.unwrap_or_default();
    let header = &mut journal.header;
    header.first = header.next;
    header.entries = header.unread;
    header.bytes = header.unread_bytes;
    header.recorded_entries = 0;
    header.recorded_bytes = 0;
    let started = Entry {
        name: earlier.name,
        value: record.value.clone(),
        id: record.text.clone(),
        ..Entry::of(EntryKind::Started)
    };
    journal.append(tx, started)?;
    if journal.header.is_cancelled {
        journal.header.last_command = journal.append(tx, Entry::of(EntryKind::Cancel))?;
    }
    cleanup::schedule(tx, journal.id, 0)
}

fn settle_run_lease<S: Store>(
    tx: &mut Tx<'_, S>,
    id: RunId,
    lease: Lease,
    record: &Record,
    outcome: Outcome,
    delay_ms: u64,
) -> Result<(), StoreError> {
    let sub = sub_of(id.queue);
    let range = Range {
        first: id.position,
        end: id.position + 1,
        first_token: lease.token,
        outcome,
        delay_ms,
        reason: matches!(outcome, Outcome::Park | Outcome::Retry).into(),
    };
    let reasons = std::slice::from_ref(&record.text);
    apply_range(tx, sub, lease.consumer, &range, reasons, &mut Vec::new())?;
    tx.mark_for_assignment(sub);
    Ok(())
}
