//! Cleans up journals in the background. It deletes the entries from before a restart, forwards the
//! signals that a finished run did not read, and deletes expired journals.

use prost::Message as _;
use quorate_terms::partitions::split;
use quorate_terms::workflows::{RUN_HEADER, SIGNAL_HEADER};

use super::journal::OpenJournal;
use super::{state, sub_of};
use crate::command::{Cargo, Entry, Parcel};
use crate::message::{Header, Message, attributes};
use crate::owner::Owners;
use crate::store::{Read, Store, StoreError};
use crate::tables::key::Fields;
use crate::tables::row::{self, Forwarding, StoredParcel, Transit};
use crate::tables::{Key, QueueId, RunId, key};
use crate::transit;
use crate::tx::Tx;
use crate::work::{Kind, Step};

/// Schedules the cleanup of a workflow journal's entries, from the entry number `from` on.
pub(crate) fn schedule<S: Store>(
    tx: &mut Tx<'_, S>,
    id: RunId,
    from: u64,
) -> Result<(), StoreError> {
    let place = key::garbage_journal(id);
    let pending = row::get_u64(&tx.rows, &place)?.unwrap_or(from);
    tx.has_workflow_work = true;
    tx.rows.put(&place, row::of_u64(pending.min(from)))
}

/// Cleans up workflow journals until the Raft entry has touched `until` rows, its work budget.
pub(super) fn clean_journals<S: Store>(tx: &mut Tx<'_, S>, until: u64) -> Result<(), StoreError> {
    let all = key::all_garbage_journals();
    while tx.rows.touched() < until
        && let Some((place, from)) = tx.rows.first(&all, &all.end())?
    {
        let mut fields = Fields::of(&place);
        let position = fields.u64()?;
        let queue = fields.queue()?;
        let id = RunId { queue, position };
        let journal = match tx.find_queue(queue)? {
            Some(_) => OpenJournal::read_existing(&tx.rows, id)?,
            None => None, // the queue's own sweep deletes everything
        };
        let stopped_at = match journal {
            Some(journal) => clean_journal(tx, journal, row::to_u64(&from)?, until)?,
            None => None,
        };
        match stopped_at {
            Some(number) => tx
                .rows
                .put(&key::garbage_journal(id), row::of_u64(number))?,
            None => tx.rows.remove(&key::garbage_journal(id), &from)?,
        }
    }
    Ok(())
}

/// Cleans up one workflow journal. Returns the number of the journal entry at which to continue, if
/// the work budget ran out.
fn clean_journal<S: Store>(
    tx: &mut Tx<'_, S>,
    mut journal: OpenJournal,
    mut from: u64,
    until: u64,
) -> Result<Option<u64>, StoreError> {
    let id = journal.id;
    let is_finished = journal.header.final_state().is_some();
    let is_expired = journal.header.is_expired;
    let end = if is_finished {
        journal.header.next
    } else {
        journal.header.first
    };
    let to = key::journal_entry(id, end);
    while let Some((place, value)) = tx.rows.first(&key::journal_entry(id, from), &to)? {
        let number = key::last_u64(&place)?;
        let place = Key::read(&place)?;
        let mut entry: Entry = row::decode(&place, value)?;
        if is_finished
            && entry.is_unread()
            && !entry.is_forwarded
            && forward_signal(tx, &journal, number, &entry)?
        {
            entry.is_forwarded = true;
            journal.header.forwarded += 1;
            tx.put_message(&place, &entry)?;
        }
        if is_expired || !journal.header.needs(number, &entry) {
            let stored = &mut journal.header.stored_bytes;
            *stored = stored.saturating_sub(entry.size());
            tx.rows.delete(&place)?;
        }
        from = number + 1;
        if tx.rows.touched() >= until {
            return journal.save(tx).map(|()| Some(from));
        }
    }
    if !is_expired {
        return journal.save(tx).map(|()| None);
    }
    let rest = key::journal_rows(id);
    while let Some((place, value)) = tx.rows.first(&rest, &rest.end())? {
        tx.rows.remove(&Key::read(&place)?, &value)?;
        if tx.rows.touched() >= until {
            return Ok(Some(from));
        }
    }
    tx.rows.delete(&key::journal(id)).map(|()| None)
}

/// Looks up the workflow's forward rule for dropped messages, which also applies to unread signals.
/// Returns its target queue, and whether the user who set the rule may still read the workflow's
/// queue and publish to the target. `None` if there is no such rule.
fn unread_signal_target<S: Store>(
    tx: &Tx<'_, S>,
    queue: QueueId,
) -> Result<Option<(String, bool)>, StoreError> {
    let rule: Forwarding = row::get(&tx.rows, &key::forward(sub_of(queue)))?.unwrap_or_default();
    let to = rule.rules.dropped;
    if to.is_empty() {
        return Ok(None);
    }
    let may = Owners::default().may_forward(&tx.rows, rule.owner.as_ref(), &rule.queue, &to)?;
    Ok(Some((to, may)))
}

/// Whether unread signals cannot be forwarded, because the owner of the workflow's forward rule for
/// dropped messages lacks the permissions that the rule needs.
pub(super) fn is_forwarding_stopped<S: Store>(
    tx: &Tx<'_, S>,
    queue: QueueId,
) -> Result<bool, StoreError> {
    Ok(matches!(unread_signal_target(tx, queue)?, Some((_, false))))
}

/// Forwards a signal that a finished workflow run left unread. The target queue is named by the
/// workflow's forward rule for dropped messages. Returns false if there is no such rule, or if the
/// user who set it may no longer read the workflow's queue or publish to the target.
fn forward_signal<S: Store>(
    tx: &mut Tx<'_, S>,
    journal: &OpenJournal,
    number: u64,
    signal: &Entry,
) -> Result<bool, StoreError> {
    let RunId { queue, position } = journal.id;
    let Some((to, true)) = unread_signal_target(tx, queue)? else {
        return Ok(false);
    };
    let workflow = state(tx, queue)?;
    // A signal for an unknown workflow run is kept in a placeholder journal. The run's id is then
    // in the signal's `argument`, not in the journal's header.
    let run = match signal.argument.as_str() {
        "" => journal.header.id.as_str(),
        stray => stray,
    };
    let header = |name: &str, value: String| Header {
        name: name.into(),
        value: value.into(),
    };
    let message = Message {
        key: run.to_owned().into(),
        headers: vec![
            header(RUN_HEADER, format!("{}/{run}", workflow.name)),
            header(SIGNAL_HEADER, signal.name.clone()),
        ],
        body: signal.value.clone(),
        content_type: "application/json".into(),
        ..Message::default()
    };
    let (namespace, partition) = split(&workflow.namespace);
    // Send the message to partition 0 through an outbox. The message waits there while the target
    // queue is full, unavailable or missing.
    let outbox = Transit {
        namespace: namespace.into(),
        source: partition.unwrap_or(0),
        cargo: Cargo::Unplaced.into(),
        queue: to,
        ..Transit::default()
    };
    let parcel = Parcel {
        lengths: vec![message.encoded_len() as u32],
        messages: message.encode_to_vec().into(),
        attributes: attributes(&message),
        ..Parcel::default()
    };
    let stored = StoredParcel {
        parcel,
        ..StoredParcel::default()
    };
    transit::push(tx, queue.namespace, outbox, stored)?;
    tx.steps.push(Step {
        time_ms: tx.now_ms,
        kind: Kind::Unread,
        queue: queue.queue,
        sub: 0,
        first: position,
        end: number,
    });
    Ok(true)
}
