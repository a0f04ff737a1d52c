//! Ends workflow runs, and deletes them after the workflow's retention period, `keep_runs_ms`.

use bytes::Bytes;
use quorate_terms::failure;
use quorate_terms::workflows::RunState;

use super::journal::OpenJournal;
use super::settings::Limits;
use super::{cleanup, outcomes, state};
use crate::command::{Entry, EntryKind};
use crate::effect::{Effect, id_hash};
use crate::store::{Read, Store, StoreError};
use crate::subs::complete::Why;
use crate::subs::runs::Run;
use crate::tables::hash::id_of;
use crate::tables::key::Fields;
use crate::tables::row::{self, Journal};
use crate::tables::{Key, QueueId, RunId, key};
use crate::tx::Tx;
use crate::work::{Kind, Step};

/// Ends the workflow runs whose queue messages were just completed, unless their workers have
/// already ended them.
pub(crate) fn on_completion<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    messages: &Run,
    why: Why,
) -> Result<(), StoreError> {
    for position in messages.first..messages.end() {
        let journal = OpenJournal::read_or_create(tx, RunId { queue, position })?;
        match why {
            _ if journal.header.final_state().is_some() => {}
            Why::Acknowledged => end(tx, journal, Entry::of(EntryKind::Completed))?,
            _ => {
                let last = Entry {
                    error: "cancelled without undo".into(),
                    ..Entry::of(EntryKind::Cancelled)
                };
                end(tx, journal, last)?;
            }
        }
    }
    Ok(())
}

/// Appends a workflow run's last journal entry, and saves the journal. The caller completes the
/// run's queue message.
pub(crate) fn end<S: Store>(
    tx: &mut Tx<'_, S>,
    mut journal: OpenJournal,
    last: Entry,
) -> Result<(), StoreError> {
    let id = journal.id;
    let ending = last.kind();
    journal.header.ending = last.kind;
    journal.header.ended_ms = tx.now_ms;
    journal.header.error = failure::split(&last.error).0.into();
    journal.header.waiting_for.clear();
    journal.header.called_by = outcomes::parent_step_hash(tx, id)?;
    journal.header.last = journal.append(tx, last)?;
    let header = &journal.header;
    let workflow = state(tx, id.queue)?;
    *workflow.kept.counter_for(ending) += 1;
    *workflow.total.counter_for(ending) += 1;
    workflow.unread_signals += header.unread;
    let has_timer = workflow.expiry_ms != 0;
    let by_id = key::finished_id(id.queue, id_of(&header.id));
    tx.rows.put(&by_id, row::of_u64(id.position))?;
    tx.rows
        .insert(&finished_run_key(id, header), Bytes::new())?;
    if header.unread > 0 {
        cleanup::schedule(tx, id, 0)?;
    }
    tx.effects.push(Effect::StatusChanged {
        id: id_hash(&header.id),
    });
    if !has_timer {
        set_timer(tx, id.queue)?;
    }
    journal.save(tx)
}

/// Restarts the retention period of a finished workflow run, because it has unread signals.
pub(crate) fn restart_retention<S: Store>(
    tx: &mut Tx<'_, S>,
    journal: &mut OpenJournal,
) -> Result<(), StoreError> {
    tx.rows
        .remove(&finished_run_key(journal.id, &journal.header), &[])?;
    journal.header.ended_ms = tx.now_ms;
    tx.rows
        .insert(&finished_run_key(journal.id, &journal.header), Bytes::new())?;
    set_timer(tx, journal.id.queue)
}

/// The key of a workflow run's row in the index of finished runs,
/// [`crate::tables::Table::FinishedRun`].
pub(crate) fn finished_run_key(id: RunId, header: &Journal) -> Key {
    let section = header.final_state().map_or(0, RunState::section);
    key::finished_run(id, section, !header.ended_ms)
}

/// The end time and position of a workflow's oldest finished run that is still retained.
pub(crate) fn oldest_finished(
    rows: &impl Read,
    queue: QueueId,
) -> Result<Option<(u64, u64)>, StoreError> {
    let mut found = None;
    for ending in RunState::ALL.into_iter().filter(|it| it.is_finished()) {
        let all = key::finished_runs(queue, ending.section());
        if let Some((row, _)) = rows.last(&all, &all.end())? {
            let mut fields = Fields::of(&row);
            let position = fields.u64()?;
            found = found.into_iter().chain([(!fields.u64()?, position)]).min();
        }
    }
    Ok(found)
}

/// Sets the timer that expires a workflow's oldest finished run.
pub(crate) fn set_timer<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<(), StoreError> {
    let keep_ms = Limits::of(&tx.queue(queue)?.settings).keep_ms;
    let oldest = oldest_finished(&tx.rows, queue)?;
    let due_ms = oldest.map_or(0, |(ended_ms, _)| ended_ms.saturating_add(keep_ms));
    let before_ms = std::mem::replace(&mut state(tx, queue)?.expiry_ms, due_ms);
    if before_ms != 0 {
        tx.rows
            .remove(&key::deadline_finished_runs(before_ms, queue), &[])?;
    }
    match due_ms {
        0 => Ok(()),
        _ => tx
            .rows
            .insert(&key::deadline_finished_runs(due_ms, queue), Bytes::new()),
    }
}

/// Handles a workflow's retention timer by expiring its oldest finished run. The run is kept longer
/// if it has unread signals that cannot be forwarded yet.
pub(crate) fn expire<S: Store>(tx: &mut Tx<'_, S>, timer: &[u8]) -> Result<(), StoreError> {
    let queue = Fields::of(timer).queue()?;
    let missing = || StoreError(format!("{queue:?} has a timer but no finished run"));
    let (_, position) = oldest_finished(&tx.rows, queue)?.ok_or_else(missing)?;
    let id = RunId { queue, position };
    let mut journal = OpenJournal::read_existing(&tx.rows, id)?.ok_or_else(missing)?;
    let is_kept = journal.header.unread > journal.header.forwarded
        && cleanup::is_forwarding_stopped(tx, queue)?;
    tx.steps.push(Step {
        time_ms: key::deadline(timer)?.0,
        kind: Kind::Runs,
        queue: queue.queue,
        sub: 0,
        first: position,
        end: position + u64::from(!is_kept),
    });
    if is_kept {
        restart_retention(tx, &mut journal)?;
        return journal.save(tx);
    }
    let header = &mut journal.header;
    tx.rows.remove(&finished_run_key(id, header), &[])?;
    let by_id = key::finished_id(queue, id_of(&header.id));
    if row::get_u64(&tx.rows, &by_id)? == Some(position) {
        tx.rows.delete(&by_id)?;
    }
    *state(tx, queue)?.kept.counter_for(header.ending()) -= 1;
    header.is_expired = true;
    header.stored_bytes = 0;
    journal.save(tx)?;
    cleanup::schedule(tx, id, 0)?;
    set_timer(tx, queue)
}

/// When a workflow is deleted, removes its expiry timer and subtracts its journals from the
/// namespace's byte count. A later sweep deletes the workflow's rows.
pub(crate) fn on_deletion<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<(), StoreError> {
    let Some(workflow) = tx.queue(queue)?.workflow.take() else {
        return Ok(());
    };
    if workflow.expiry_ms != 0 {
        tx.rows
            .remove(&key::deadline_finished_runs(workflow.expiry_ms, queue), &[])?;
    }
    let counts = tx.namespace(queue.namespace)?;
    counts.journal_bytes = counts.journal_bytes.saturating_sub(workflow.stored_bytes);
    Ok(())
}
