//! When a queue's consumer handles a workflow step, reports the step's outcome back to the calling
//! run.
//!
//! A step's message has a return address, which names the calling run. When the subscription has
//! finished with the message, the outcome waits in a row until the end of the entry. The outcome is
//! then appended to the run's journal, or relayed to the run's partition.
//!
//! Outcomes have their own outbox and need no quota. A run frees its space only when it finishes,
//! and it cannot finish without its steps' outcomes. So a full queue must not block an outcome.

use bytes::Bytes;
use prost::Message as _;
use quorate_simpoint::{Bug, planted};
use quorate_terms::failure::cut_reason;
use quorate_terms::partitions::split;
use quorate_terms::workflows::UNHANDLED_PREFIX;

use super::journal::{self, OpenJournal};
use crate::command::{Address, Cargo, Entry, EntryKind, Parcel, RunRef, StepOutcome};
use crate::error::Stop;
use crate::lookup;
use crate::store::{Read, Store, StoreError};
use crate::subs::complete::Why;
use crate::subs::runs::{self, Run};
use crate::tables::hash::id_of;
use crate::tables::row::{self, ReturnAddress, StoredParcel, Transit};
use crate::tables::{Failures, Key, RunId, SubId, key};
use crate::transit;
use crate::tx::Tx;
use crate::work::{Kind, Step, number_of_key};

/// Builds a workflow step's return address, which names the calling run. `source` is the partition
/// that holds the step's message, and `namespace` is that partition's internal id.
pub(crate) fn address_of(step: &Address, source: u32, namespace: u32) -> ReturnAddress {
    ReturnAddress {
        caller: step.caller.clone().unwrap_or_default(),
        entry: Entry {
            name: step.name.clone(),
            id: step.id.clone(),
            ..Entry::default()
        },
        source,
        namespace,
    }
}

/// Identifies a workflow step. The run's position is left out, because a run that is started again
/// after a restore gets a new position.
fn step_identity(address: &ReturnAddress) -> [&str; 3] {
    let RunRef {
        namespace,
        workflow,
        ..
    } = &address.caller;
    [namespace, workflow, &address.entry.id]
}

/// Hashes the names that identify a workflow step. They are joined with NUL, which no name
/// contains. Never returns 0.
fn step_hash_of(address: &ReturnAddress) -> u64 {
    (id_of(&step_identity(address).join("\0")) as u64).max(1)
}

/// Identifies the step of a parent run that started the child `run`, by its hash. 0 if `run` has no
/// parent. See [`Journal::called_by`](row::Journal::called_by). The child's message must be
/// unfinished.
pub(super) fn parent_step_hash<S: Store>(
    tx: &mut Tx<'_, S>,
    run: RunId,
) -> Result<u64, StoreError> {
    let sub = super::sub_of(run.queue);
    if tx.sub(sub)?.return_addresses == 0 {
        return Ok(0);
    }
    let address = row::get(&tx.rows, &key::return_address(sub, run.position))?;
    Ok(address.as_ref().map_or(0, step_hash_of))
}

fn is_finished<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    position: u64,
) -> Result<bool, StoreError> {
    Ok(position < tx.sub(sub)?.cursor && runs::at(&tx.rows, sub, position)?.is_none())
}

/// Whether a workflow run waits for the outcome of this message.
pub(crate) fn is_awaited<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    position: u64,
) -> Result<bool, StoreError> {
    let place = key::return_address(sub, position);
    Ok(tx.sub(sub)?.return_addresses > 0 && tx.rows.get(&place)?.is_some())
}

/// Records that the workflow run in `address` waits for the outcome of the message at `position`.
/// One of the run's steps has just published that message.
pub(crate) fn store_return_address<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    position: u64,
    address: ReturnAddress,
) -> Result<(), StoreError> {
    if is_finished(tx, sub, position)? {
        return report_step_failure(
            tx,
            address,
            "its subscription has skipped or finished the message",
        );
    }
    tx.sub(sub)?.return_addresses += 1;
    tx.put_message(&key::return_address(sub, position), &address)
}

/// Handles a workflow step whose message has the same id as the existing message at `position`. If
/// the existing message or child run belongs to another step, this step never takes it over: the
/// caller may lack permission to read the other step's result.
///
/// Returns true if the step must publish a new message after all. That is the case if the id is in
/// use only because of another subscription or a seek.
pub(crate) fn on_duplicate<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    position: u64,
    address: ReturnAddress,
    has_own_id: bool,
) -> Result<bool, StoreError> {
    let is_workflow = tx.sub(sub)?.is_workflow;
    let place = key::return_address(sub, position);
    match row::get::<ReturnAddress>(&tx.rows, &place)? {
        Some(known) if step_identity(&known) == step_identity(&address) => {
            return tx.put_message(&place, &address).map(|()| false);
        }
        None if !is_workflow && (has_own_id || is_finished(tx, sub, position)?) => return Ok(true),
        _ => {}
    }
    let id = RunId {
        queue: sub.queue,
        position,
    };
    match journal::read_header(&tx.rows, id)?.filter(|it| it.called_by == step_hash_of(&address)) {
        Some(child) => {
            let last = row::get(&tx.rows, &key::journal_entry(id, child.last))?;
            let report = Report::of_run(&last.unwrap_or_default());
            enqueue_outcome(tx, outcome_from_report(address, report))?;
        }
        None => report_step_failure(tx, address, "its id is in use by another message or run")?,
    }
    Ok(false)
}

/// What a worker reports when it acknowledges the message of a workflow step.
pub(crate) enum Report {
    Result(Bytes),
    Failure(String),
}

impl Report {
    /// Converts the last journal entry of a child workflow run to the outcome that its parent
    /// receives.
    pub(crate) fn of_run(last: &Entry) -> Self {
        match last.kind() {
            EntryKind::Completed => Self::Result(last.value.clone()),
            _ => Self::Failure(last.error.clone()),
        }
    }
}

fn outcome_from_report(mut address: ReturnAddress, report: Report) -> StepOutcome {
    let entry = &mut address.entry;
    match report {
        Report::Result(value) => {
            entry.set_kind(EntryKind::Returned);
            entry.value = value;
        }
        Report::Failure(error) => {
            entry.set_kind(EntryKind::Rejected);
            entry.error = error;
        }
    }
    address
}

/// Stores a worker's result or failure for a message that is about to be acknowledged. Returns
/// false unless the message is a workflow step.
pub(crate) fn store_report<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    position: u64,
    report: impl FnOnce() -> Report,
) -> Result<bool, StoreError> {
    let place = key::return_address(sub, position);
    if tx.sub(sub)?.return_addresses > 0
        && let Some(address) = row::get(&tx.rows, &place)?
    {
        tx.put_message(&place, &outcome_from_report(address, report()))?;
        return Ok(true);
    }
    Ok(false)
}

/// Sends the outcomes of completed messages to the workflow runs that wait for them. Call before
/// the messages' failure reasons are deleted.
pub(crate) fn on_completion<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    messages: &Run,
    why: Why,
) -> Result<(), StoreError> {
    let from = key::return_address(sub, messages.first);
    let to = key::return_address(sub, messages.end());
    let is_being_handled = messages.lease(sub).is_some() && !tx.sub(sub)?.is_workflow;
    while let Some((place, value)) = tx.rows.first(&from, &to)? {
        tx.rows.remove(&Key::read(&place)?, &value)?;
        tx.sub(sub)?.return_addresses -= 1;
        let address: ReturnAddress = row::decode(&place, value)?;
        let what = match why {
            Why::Acknowledged if address.entry.kind() != EntryKind::Unspecified => {
                enqueue_outcome(tx, address)?;
                continue;
            }
            Why::Acknowledged => {
                enqueue_outcome(
                    tx,
                    outcome_from_report(address, Report::Result(Bytes::new())),
                )?;
                continue;
            }
            // The step's handler is still running and may succeed, so report the step as missing
            // instead of failed.
            Why::Cancelled | Why::Dropped if is_being_handled => {
                report_step_missing(tx, address)?;
                continue;
            }
            Why::Skipped => "was skipped by its subscription",
            Why::Cancelled => "was cancelled",
            Why::Expired => "expired",
            Why::Discarded => "was discarded",
            Why::Dropped => "was dropped",
        };
        let failures = key::failures(sub, key::last_u64(&place)?);
        let Failures { failures, .. } = row::get(&tx.rows, &failures)?.unwrap_or_default();
        let error = match failures.last() {
            Some(last) => format!(
                "{UNHANDLED_PREFIX}{what} after this failure: {}",
                last.reason
            ),
            None => format!("{UNHANDLED_PREFIX}{what}"),
        };
        report_step_failure(tx, address, &error)?;
    }
    Ok(())
}

/// Tells a workflow run that the message of one of its steps, or the subscription that should
/// handle it, no longer exists.
pub(crate) fn report_step_missing<S: Store>(
    tx: &mut Tx<'_, S>,
    mut address: ReturnAddress,
) -> Result<(), StoreError> {
    address.entry.set_kind(EntryKind::Missing);
    enqueue_outcome(tx, address)
}

/// Moves the return addresses of `messages` from a subscription's `old` internal id to its `new`
/// one. A return address records which workflow run waits for a message.
pub(crate) fn migrate<S: Store>(
    tx: &mut Tx<'_, S>,
    old: SubId,
    new: SubId,
    messages: &Run,
) -> Result<(), StoreError> {
    let from = key::return_address(old, messages.first);
    let to = key::return_address(old, messages.end());
    // Not charged to the work budget, so that a purge of a queue without workflow steps costs the
    // same as in earlier versions.
    while let Some((place, value)) = tx.rows.uncharged_store().first(&from, &to)? {
        tx.rows.remove(&Key::read(&place)?, &value)?;
        tx.rows
            .insert(&key::return_address(new, key::last_u64(&place)?), value)?;
        tx.sub(new)?.return_addresses += 1;
    }
    Ok(())
}

fn report_step_failure<S: Store>(
    tx: &mut Tx<'_, S>,
    address: ReturnAddress,
    error: &str,
) -> Result<(), StoreError> {
    enqueue_outcome(
        tx,
        outcome_from_report(address, Report::Failure(cut_reason(error).into())),
    )
}

fn enqueue_outcome<S: Store>(tx: &mut Tx<'_, S>, outcome: StepOutcome) -> Result<(), StoreError> {
    let all = key::all_undelivered_outcomes();
    let last = tx.rows.last(&all, &all.end())?;
    let number = last.map_or(Ok(0), |(place, _)| key::last_u64(&place))? + 1;
    tx.has_workflow_work = true;
    tx.rows.insert(
        &key::undelivered_outcome(number),
        outcome.encode_to_vec().into(),
    )
}

/// Sends the waiting outcomes of workflow steps to their runs: at least one, and more until the
/// Raft entry has touched `until` rows, its work budget.
pub(super) fn deliver<S: Store>(tx: &mut Tx<'_, S>, until: u64) -> Result<(), StoreError> {
    let all = key::all_undelivered_outcomes();
    while let Some((place, value)) = tx.rows.first(&all, &all.end())? {
        tx.rows.remove(&Key::read(&place)?, &value)?;
        let outcome: StepOutcome = row::decode(&place, value.clone())?;
        let (namespace, target) = split(&outcome.caller.namespace);
        let target = target.unwrap_or(0);
        tx.steps.push(Step {
            time_ms: tx.now_ms,
            kind: Kind::Outcome,
            queue: number_of_key(&value),
            sub: target,
            first: outcome.caller.position,
            end: outcome.entry.kind as u64,
        });
        if target == outcome.source {
            receive(tx, outcome)?;
        } else if namespace_exists(tx, &outcome)? {
            let outbox = Transit {
                namespace: namespace.into(),
                source: outcome.source,
                target,
                cargo: Cargo::Outcomes.into(),
                ..Transit::default()
            };
            let parcel = Parcel {
                lengths: vec![value.len() as u32],
                messages: value,
                ..Parcel::default()
            };
            let stored = StoredParcel {
                parcel,
                ..StoredParcel::default()
            };
            transit::push(tx, outcome.namespace, outbox, stored)?;
        }
        if tx.rows.touched() >= until {
            break;
        }
    }
    Ok(())
}

/// Whether the namespace of the run that waits for `outcome` still exists. The namespace may have
/// been deleted before garbage collection reached the step's message. The run is then gone too.
fn namespace_exists<S: Store>(tx: &Tx<'_, S>, outcome: &StepOutcome) -> Result<bool, StoreError> {
    let here = quorate_terms::partitions::bind(&outcome.caller.namespace, outcome.source);
    match lookup::namespace(&tx.rows, &here) {
        Ok(id) => Ok(id == outcome.namespace),
        Err(Stop::Refused(_)) => Ok(false),
        Err(Stop::Store(error)) => Err(error),
    }
}

/// Appends a workflow step's outcome to the calling run's journal. The outcome is dropped if the
/// run has ended, or was deleted with its workflow.
pub(crate) fn receive<S: Store>(
    tx: &mut Tx<'_, S>,
    outcome: StepOutcome,
) -> Result<(), StoreError> {
    let StepOutcome { caller, entry, .. } = outcome;
    let queue = match lookup::queue(&tx.rows, &caller.namespace, &caller.workflow) {
        Ok(queue) => queue,
        Err(Stop::Refused(_)) => return Ok(()),
        Err(Stop::Store(error)) => return Err(error),
    };
    let mut id = RunId {
        queue,
        position: caller.position,
    };
    if planted(Bug::OutcomeReachesLaterRun)
        && journal::read_header(&tx.rows, id)?.is_none_or(|it| it.final_state().is_some())
    {
        let latest = runs::before(&tx.rows, super::sub_of(queue), u64::MAX)?;
        id.position = latest.map_or(0, |run| run.first);
    }
    match OpenJournal::read_existing(&tx.rows, id)? {
        Some(journal) if journal.header.final_state().is_none() => journal.deliver(tx, entry),
        _ => Ok(()),
    }
}
