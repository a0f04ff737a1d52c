//! Handles a message with an [`Address`]: a workflow's step, or a signal, cancel or resume for a
//! run.
//!
//! Such a message is relayed between partitions through the same outbox as other messages for its
//! queue. A signal therefore cannot overtake the start of its run.

use prost::Message as _;
use quorate_terms::partitions::split as split_namespace;
use quorate_terms::workflows::{RunState, VALUE_BYTES_MAX, implicit_id};

use super::require_workflow;
use crate::command::{Address, AddressKind, Entry, EntryKind};
use crate::error::Stop;
use crate::limits::{SIGNAL_RESERVE_BYTES, STEPS_RESERVE_BYTES};
use crate::message::Message;
use crate::ops::consume::cancel;
use crate::ops::partitioned::split;
use crate::ops::produce::append;
use crate::ops::produce::messages::Messages;
use crate::reply::{PositionRun, Refusal};
use crate::store::{Store, StoreError};
use crate::subs::runs;
use crate::tables::row::{self, Journal, ReturnAddress};
use crate::tables::{QueueId, RunId, key};
use crate::tx::Tx;
use crate::workflows::journal::{self, OpenJournal, STRAY_POSITION};
use crate::workflows::settings::Limits;
use crate::workflows::{cleanup, end, outcomes, state, sub_of};
use crate::{lookup, quotas};

/// The bytes by which workflow steps may exceed the byte quota. The allowance includes the size of
/// all journals. A journal is freed only after its run finishes, so journals must not block the
/// steps that runs need to finish.
pub(in crate::ops) fn step_quota_allowance<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
) -> Result<u64, StoreError> {
    let counts = tx.namespace(namespace)?;
    let beyond = STEPS_RESERVE_BYTES + counts.journal_bytes;
    Ok(counts.quotas().bytes.saturating_add(beyond))
}

/// Checks the byte quota for messages that are relayed to another partition. A small signal, cancel
/// or resume may use part of the quota reserve for workflow steps. Such a message may end a
/// workflow run, and so free space.
pub(in crate::ops) fn check_outbound_quota<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    address: Option<&Address>,
    bytes: u64,
) -> Result<(), Stop> {
    let mut beyond = tx.quota_allowance;
    if address.is_some_and(|it| it.kind() != AddressKind::Step) && bytes <= SIGNAL_RESERVE_BYTES {
        beyond = beyond.max(step_quota_allowance(tx, namespace)? - STEPS_RESERVE_BYTES / 2);
    }
    Ok(quotas::check_bytes_with_allowance(
        tx.namespace(namespace)?,
        bytes,
        beyond,
    )?)
}

/// The bytes by which a relayed message may exceed the byte quota. Workflow journals must not block
/// relaying: a journal is freed only after its run finishes, and the run may be waiting for a later
/// relayed message. The allowance is capped for signals and for messages that start runs, because
/// they grow the journals.
pub(in crate::ops) fn relayed_allowance<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    address: Option<&Address>,
) -> Result<u64, StoreError> {
    if address.is_some_and(|it| it.kind() != AddressKind::Signal) {
        return step_quota_allowance(tx, queue.namespace);
    }
    let is_workflow = tx.queue(queue)?.workflow.is_some();
    let counts = tx.namespace(queue.namespace)?;
    let most = counts.quotas().bytes.saturating_add(STEPS_RESERVE_BYTES);
    Ok(match is_workflow {
        true => counts.journal_bytes.min(most),
        false => counts.journal_bytes,
    })
}

/// Publishes a workflow step's message, or sends a signal, cancel or resume to a workflow run.
/// `name` is the name of `queue`.
pub(in crate::ops) fn publish<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    name: &str,
    messages: Messages<'_>,
    address: &Address,
) -> Result<Vec<PositionRun>, Stop> {
    if address.kind() == AddressKind::Step {
        return publish_step(tx, queue, messages, address);
    }
    if messages.is_copy && tx.queue(queue)?.workflow.is_none() {
        // The workflow was deleted and recreated as a plain queue. A signal that was already
        // confirmed to its sender must still be kept.
        return match address.kind() {
            AddressKind::Signal => {
                let plain = Messages {
                    address: None,
                    ..messages
                };
                Ok(append::plan(tx, queue, plain)?.execute(tx)?)
            }
            _ => Ok(Vec::new()),
        };
    }
    require_workflow(tx, queue, name)?;
    let value = Message::decode(messages.uncompressed_bytes(tx)?)
        .unwrap_or_default()
        .body;
    if !messages.is_copy {
        Refusal::unless_at_most("value", value.len(), VALUE_BYTES_MAX, "bytes")?;
    }
    if let Some(split) = split::plan(tx, queue, messages, false)?
        && split.local.lengths.is_empty()
    {
        return Ok(split.send(tx, queue, &[])?);
    }
    let workflow = state(tx, queue)?.clone();
    let cursor = tx.sub(sub_of(queue))?.cursor;
    let run = journal::find(&tx.rows, queue, &workflow, cursor, &address.run)?;
    let can_refuse = !messages.is_copy && address.kind() != AddressKind::CancelChild;
    if run.is_none() && can_refuse {
        let workflow = name.into();
        let id = address.run.clone();
        return Err(Refusal::UnknownRun { workflow, id }.into());
    }
    let signal = Entry {
        name: address.name.clone(),
        id: address.id.clone(),
        value,
        ..Entry::of(EntryKind::Signal)
    };
    let is_new = match (run, address.kind()) {
        (Some(run), AddressKind::Signal) => send_signal(tx, run, signal, can_refuse)?,
        (None, AddressKind::Signal) => {
            store_stray_signal(tx, queue, signal, &address.run).map(|()| true)?
        }
        (Some(run), _) => cancel_or_resume_run(tx, run, name, address, can_refuse)?,
        (None, _) => false,
    };
    Ok(vec![PositionRun {
        first_position: run.map_or(0, |run| run.position),
        count: 1,
        duplicate: !is_new,
    }])
}

/// Whether a relayed message may overtake earlier ones: it starts a child run in this workflow, or
/// is for one of the workflow's unfinished runs.
pub(in crate::ops) fn may_overtake<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    address: &Address,
) -> Result<bool, StoreError> {
    let Some(workflow) = tx.queue(queue)?.workflow.clone() else {
        return Ok(false);
    };
    if address.kind() == AddressKind::Step {
        return Ok(true);
    }
    let cursor = tx.sub(sub_of(queue))?.cursor;
    let Some(run) = journal::find(&tx.rows, queue, &workflow, cursor, &address.run)? else {
        return Ok(false);
    };
    Ok(journal::is_unfinished(&tx.rows, run, cursor)? && is_addressed_to_run(tx, run, address)?)
}

/// Whether the signal, cancel or resume in `address` applies to `run`. A parent's cancel applies
/// only to the child run that it started, not to another run with the same id.
fn is_addressed_to_run<S: Store>(
    tx: &Tx<'_, S>,
    run: RunId,
    address: &Address,
) -> Result<bool, StoreError> {
    if address.kind() != AddressKind::CancelChild {
        return Ok(true);
    }
    let place = key::return_address(sub_of(run.queue), run.position);
    let parent = row::get::<ReturnAddress>(&tx.rows, &place)?;
    Ok(parent.map(|it| it.caller) == address.caller)
}

fn publish_step<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    messages: Messages<'_>,
    step: &Address,
) -> Result<Vec<PositionRun>, Stop> {
    let partitioning = tx.queue(queue)?.partitioning.as_ref();
    let mut address =
        outcomes::address_of(step, partitioning.map_or(0, |it| it.own), queue.namespace);
    messages.check_attributes(tx, queue)?;
    let sub = match lookup::sub(&tx.rows, queue, &step.subscription) {
        Err(Stop::Refused(_)) if messages.is_copy => {
            outcomes::report_step_missing(tx, address)?;
            return Ok(Vec::new());
        }
        found => found?,
    };
    address.entry.is_of_run = tx.sub(sub)?.is_workflow;
    // A child workflow run frees its space only when it ends, and it needs space for its steps to
    // get there. So starting a child may use only part of the quota reserve for steps.
    let withheld = if address.entry.is_of_run {
        tx.quota_allowance.min(STEPS_RESERVE_BYTES / 2)
    } else {
        0
    };
    tx.quota_allowance -= withheld;
    let plan = append::plan(tx, queue, messages);
    tx.quota_allowance += withheld;
    let positions = plan?.execute(tx)?;
    // The position is 0 if the message has gone to another partition.
    let Some(stored) = positions.first().filter(|it| it.first_position != 0) else {
        return Ok(positions);
    };
    if !stored.duplicate {
        outcomes::store_return_address(tx, sub, stored.first_position, address)?;
        return Ok(positions);
    }
    let has_own_id = step.republishes || messages.heads().all(|message| message.id == step.id);
    if !outcomes::on_duplicate(tx, sub, stored.first_position, address, has_own_id)? {
        return Ok(positions);
    }
    let again = Messages {
        allows_duplicates: true,
        ..messages
    };
    publish_step(tx, queue, again, step)
}

fn run_finished_error(header: &Journal, state: RunState) -> Stop {
    let id = header.id.clone();
    Refusal::RunFinished { id, state }.into()
}

fn check_signal_quota<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    signal: &Entry,
    is_relayed: bool,
) -> Result<(), Stop> {
    let mut counts = *tx.namespace(queue.namespace)?;
    if is_relayed {
        counts.pinned_bytes = 0; // they may include this signal
    }
    Ok(quotas::check_bytes_with_allowance(
        &counts,
        signal.size(),
        tx.quota_allowance,
    )?)
}

/// Appends a signal to a workflow run's journal. Returns false if the run already has a signal with
/// this id.
fn send_signal<S: Store>(
    tx: &mut Tx<'_, S>,
    run: RunId,
    signal: Entry,
    can_refuse: bool,
) -> Result<bool, Stop> {
    if journal::has_signal(tx, run, &signal.id)? {
        return Ok(false);
    }
    let header = journal::read_header(&tx.rows, run)?;
    if let Some(header) = header.as_ref().filter(|_| can_refuse) {
        header
            .final_state()
            .map_or(Ok(()), |state| Err(run_finished_error(header, state)))?;
        header.check_capacity(
            header.entries,
            header.bytes,
            Limits::of(&tx.queue(run.queue)?.settings),
        )?;
    }
    // Exempt a small signal from the quota if the workflow run may be waiting for it. Waiting runs
    // can fill the quota, and each may need a signal to finish.
    let may_be_awaited = header.is_some_and(|it| it.records > 0 && it.unread == 0);
    if !may_be_awaited || signal.size() > SIGNAL_RESERVE_BYTES {
        check_signal_quota(tx, run.queue, &signal, !can_refuse)?;
    }
    let mut journal = OpenJournal::read_or_create(tx, run)?;
    journal.store_signal_id(tx, &signal.id)?;
    match journal.header.final_state() {
        Some(_) => store_late_signal(tx, journal, signal)?,
        None => journal.deliver(tx, signal)?,
    }
    Ok(true)
}

/// Stores a signal that was relayed from another partition and arrived after its workflow run had
/// ended. It is kept as an unread signal.
fn store_late_signal<S: Store>(
    tx: &mut Tx<'_, S>,
    mut journal: OpenJournal,
    signal: Entry,
) -> Result<(), StoreError> {
    let number = journal.append(tx, signal)?;
    state(tx, journal.id.queue)?.unread_signals += 1;
    cleanup::schedule(tx, journal.id, number)?;
    journal.save(tx)
}

/// Stores a relayed signal for an unknown workflow run. All such signals go into the journal of one
/// placeholder run, which is marked as failed. The signals are then listed, forwarded and expired
/// like other unread signals.
fn store_stray_signal<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    signal: Entry,
    run: &str,
) -> Result<(), Stop> {
    let signal = Entry {
        argument: run.into(),
        ..signal
    };
    check_signal_quota(tx, queue, &signal, true)?;
    let id = RunId {
        queue,
        position: STRAY_POSITION,
    };
    match OpenJournal::read_existing(&tx.rows, id)? {
        // The journal that collects signals for unknown runs has expired. It is deleted within a
        // few ticks, and the relay is then retried.
        Some(journal) if journal.header.is_expired => Err(Refusal::Postponed.into()),
        Some(mut journal) => {
            end::restart_retention(tx, &mut journal)?;
            Ok(store_late_signal(tx, journal, signal)?)
        }
        None => {
            let partition = split_namespace(&state(tx, queue)?.namespace).1.unwrap_or(0);
            let header = Journal {
                id: implicit_id(partition, STRAY_POSITION),
                started_ms: tx.now_ms,
                ..Journal::default()
            };
            let started = Entry {
                time_ms: tx.now_ms,
                ..Entry::of(EntryKind::Started)
            };
            let mut journal = OpenJournal::create(tx, id, header, started)?;
            journal.append(tx, signal)?;
            let last = Entry {
                error: "signals arrived for runs that do not exist".into(),
                ..Entry::of(EntryKind::Failed)
            };
            Ok(end::end(tx, journal, last)?)
        }
    }
}

/// Cancels or resumes a workflow run. Returns false if that changes nothing.
fn cancel_or_resume_run<S: Store>(
    tx: &mut Tx<'_, S>,
    run: RunId,
    workflow: &str,
    address: &Address,
    can_refuse: bool,
) -> Result<bool, Stop> {
    let kind = address.kind();
    let header = journal::read_header(&tx.rows, run)?.unwrap_or_default();
    match header.final_state() {
        Some(RunState::Cancelled) if kind != AddressKind::Resume => return Ok(false),
        Some(state) if can_refuse => return Err(run_finished_error(&header, state)),
        Some(_) => return Ok(false),
        None => {}
    }
    let sub = sub_of(run.queue);
    if !is_addressed_to_run(tx, run, address)? {
        return Ok(false);
    }
    let message = runs::at(&tx.rows, sub, run.position)?;

    let has_begun = header.records > 0 || message.is_some_and(|it| it.leases > 0);
    let is_scanned = run.position < tx.sub(sub)?.scanned_end(u64::MAX);
    if kind == AddressKind::ForceCancel || kind != AddressKind::Resume && !has_begun && is_scanned {
        cancel::cancel_unfinished(tx, run.queue, workflow, run.position)?;
        return Ok(true);
    }
    if kind != AddressKind::Resume && header.is_cancelled {
        journal::wake(tx, run, true)?;
        return Ok(false);
    }
    let mut journal = OpenJournal::read_or_create(tx, run)?;
    let entry = match kind {
        AddressKind::Resume => Entry {
            ignores_arguments: address.ignores_arguments,
            republishes: address.republishes,
            ..Entry::of(EntryKind::Resume)
        },
        _ => {
            journal.header.is_cancelled = true;
            Entry::of(EntryKind::Cancel)
        }
    };

    // Repeated resumes must not fill the journal.
    let last = row::get::<Entry>(&tx.rows, &key::journal_entry(run, journal.header.next - 1))?;
    match kind == AddressKind::Resume && last.is_some_and(|it| Entry { time_ms: 0, ..it } == entry)
    {
        true => journal::wake(tx, run, true)?,
        false => journal.deliver(tx, entry)?,
    }
    Ok(true)
}
