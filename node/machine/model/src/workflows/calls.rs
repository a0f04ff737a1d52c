//! Workflow steps that are executed by a queue's consumers, and their outcomes.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{Address, AddressKind, Cargo, Entry, EntryKind, StepOutcome};
use quorate_machine::message::Message;
use quorate_machine::reply::{PositionRun, Refusal};
use quorate_machine::tables::EventKind;
use quorate_machine::work::{Kind, number_of_key};
use quorate_terms::failure::cut_reason;
use quorate_terms::partitions::bind;

use crate::naive::{At, Naive, Row, take_step};
use crate::namespaces::path;
use crate::partitions::{Parcel, Source, Way, partition};

/// A message that carries a workflow step. The calling workflow run waits for the step's outcome.
#[derive(Clone, Debug)]
pub struct Call {
    /// The id of the queue that holds the workflow step's message.
    pub queue: u64,
    /// The subscription whose handling of the message decides the step's outcome.
    pub sub: u32,
    /// The position of the workflow step's message.
    pub position: u64,
    /// The step's outcome. Its journal entry has no kind until the worker reports.
    pub outcome: StepOutcome,
}

fn empty_outcome(step: &Address, source: u32, namespace: u32) -> StepOutcome {
    StepOutcome {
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

/// Identifies a workflow step by its caller's partition and workflow, and its own id.
fn step_identity(StepOutcome { caller, entry, .. }: &StepOutcome) -> [String; 3] {
    [&caller.namespace, &caller.workflow, &entry.id].map(String::clone)
}

fn missing_outcome(mut outcome: StepOutcome) -> StepOutcome {
    outcome.entry.set_kind(EntryKind::Missing);
    outcome
}

fn reported_outcome(outcome: &StepOutcome, report: Result<Bytes, String>) -> StepOutcome {
    let (kind, value, error) = match report {
        Ok(value) => (EntryKind::Returned, value, String::new()),
        Err(error) => (EntryKind::Rejected, Bytes::new(), error),
    };
    let entry = Entry {
        kind: kind.into(),
        value,
        error,
        ..outcome.entry.clone()
    };
    StepOutcome {
        entry,
        ..outcome.clone()
    }
}

fn rejected_outcome(outcome: &StepOutcome, error: &str) -> StepOutcome {
    reported_outcome(outcome, Err(cut_reason(error).into()))
}

/// The result or error that a child workflow run reports to its parent, given the child's last
/// journal entry.
pub(super) fn child_result(last: &Entry) -> Result<Bytes, String> {
    match last.kind() {
        EntryKind::Completed => Ok(last.value.clone()),
        _ => Err(last.error.clone()),
    }
}

impl Call {
    fn finished_outcome(&self, row: &Row) -> StepOutcome {
        let what = match row.outcome {
            _ if row.was_interrupted && !self.outcome.entry.is_of_run => {
                return missing_outcome(self.outcome.clone());
            }
            Some(EventKind::Acknowledged) if self.outcome.entry.kind != 0 => {
                return self.outcome.clone();
            }
            Some(EventKind::Acknowledged) => {
                return reported_outcome(&self.outcome, Ok(Bytes::new()));
            }
            Some(EventKind::Cancelled) => "was cancelled",
            Some(EventKind::Expired) => "expired",
            Some(EventKind::Discarded) => "was discarded",
            Some(_) => "was dropped",
            None => "was skipped by its subscription",
        };
        let failure = row
            .failures
            .last()
            .map(|it| format!(" after this failure: {}", it.reason));
        rejected_outcome(
            &self.outcome,
            &format!("its message {what}{}", failure.unwrap_or_default()),
        )
    }
}

impl Naive {
    /// Publishes a workflow step's message, and makes the calling run wait for its outcome.
    pub(super) fn publish_step(
        &mut self,
        namespace: &str,
        name: &str,
        messages: &[Bytes],
        step: &Address,
    ) -> Result<Vec<PositionRun>, Refusal> {
        let is_relayed = self.transit.source != Source::Client;
        let queue = self.queue_in_any_partition(namespace, name)?;
        let mut outcome = empty_outcome(step, partition(namespace), queue.namespace);
        let is_workflow = queue.settings.workflow();
        let (queue, sub) = match queue.sub(&step.subscription) {
            Err(_) if is_relayed => {
                self.outcomes.push(missing_outcome(outcome));
                return Ok(Vec::new());
            }
            found => found?.ids(),
        };
        outcome.entry.is_of_run = is_workflow;
        let positions = self.place_in_partitions(namespace, name, messages)?;
        let Some(stored) = positions.iter().find(|it| it.first_position != 0) else {
            return Ok(positions);
        };
        self.collect_finished();
        let position = stored.first_position;
        let known = self
            .awaited_step_at(queue, sub, position)
            .map(|call| step_identity(&call.outcome));
        let is_done = self.sub_of(queue, sub).row(position).at == At::Done;
        let has_own_id = Message::decode(messages[0].clone()).is_ok_and(|it| it.id == step.id);
        let child = self
            .queue_in_any_partition(namespace, name)?
            .runs
            .get_mut(&position);
        let at_once = match child {
            _ if !stored.duplicate && is_done => rejected_outcome(
                &outcome,
                "its subscription has skipped or finished the message",
            ),
            child if !stored.duplicate => {
                if let Some(child) = child {
                    child.called_by = Some(step_identity(&outcome));
                }
                self.calls.push(Call {
                    queue,
                    sub,
                    position,
                    outcome,
                });
                return Ok(positions);
            }
            _ if known == Some(step_identity(&outcome)) => {
                self.awaited_step_at(queue, sub, position)
                    .expect("it is known")
                    .outcome = outcome;
                return Ok(positions);
            }
            None if known.is_none() && (has_own_id || step.republishes || is_done) => {
                self.transit.allows_duplicates = true;
                let again = self.publish_step(namespace, name, messages, step);
                self.transit.allows_duplicates = false;
                return again;
            }
            Some(ref child)
                if child.called_by == Some(step_identity(&outcome))
                    && let Some(last) = child.ending() =>
            {
                reported_outcome(&outcome, child_result(last))
            }
            _ => rejected_outcome(&outcome, "its id is in use by another message or run"),
        };
        self.outcomes.push(at_once);
        Ok(positions)
    }

    /// Tells a workflow run that its step is lost. This happens when the step's queue is deleted
    /// while the step's message is being relayed.
    pub(crate) fn report_lost_step(&mut self, parcel: &Parcel) {
        let here = bind(&parcel.way.namespace, parcel.way.source);
        if let Some(step) = parcel
            .address
            .as_ref()
            .filter(|it| it.kind() == AddressKind::Step)
        {
            let namespace = self.space(&here).map_or(0, |space| space.id);
            self.outcomes.push(missing_outcome(empty_outcome(
                step,
                parcel.way.source,
                namespace,
            )));
        }
    }

    /// After a seek, moves awaited workflow steps to the subscription's new id. Only steps at or
    /// after position `start` move.
    pub(crate) fn migrate_awaited_steps_from(
        &mut self,
        queue: u64,
        before: u32,
        after: u32,
        start: u64,
    ) {
        for call in &mut self.calls {
            if (call.queue, call.sub) == (queue, before) && call.position >= start {
                call.sub = after;
            }
        }
    }

    pub(crate) fn awaited_step_at(
        &mut self,
        queue: u64,
        sub: u32,
        position: u64,
    ) -> Option<&mut Call> {
        let mut calls = self.calls.iter_mut();
        calls.find(|call| (call.queue, call.sub, call.position) == (queue, sub, position))
    }

    /// Stores the result or failure that a worker reports with its acknowledgement, if the message
    /// is a workflow step.
    pub(crate) fn report_step(
        &mut self,
        queue: u64,
        sub: u32,
        position: u64,
        report: Result<Bytes, String>,
    ) {
        if let Some(call) = self.awaited_step_at(queue, sub, position) {
            call.outcome = reported_outcome(&call.outcome, report);
        }
    }

    /// After a purge, moves only the leased workflow steps to the subscription's new id.
    pub(crate) fn keep_leased_workflow_steps(&mut self, queue: u64, before: u32, after: u32) {
        let mut calls = std::mem::take(&mut self.calls);
        for call in calls
            .iter_mut()
            .filter(|it| (it.queue, it.sub) == (queue, before))
        {
            if self.sub_of(queue, after).row(call.position).at != At::Done {
                call.sub = after;
            }
        }
        self.calls = calls;
    }

    pub(super) fn collect_outcomes(&mut self) {
        for call in std::mem::take(&mut self.calls) {
            let mut subs = self.queues.values().flat_map(|queue| queue.subs.values());
            let sub = subs.find(|sub| sub.ids() == (call.queue, call.sub));
            match sub.map(|sub| sub.row(call.position)) {
                Some(row) if row.at != At::Done => self.calls.push(call),
                Some(row) => self.outcomes.push(call.finished_outcome(row)),
                None => self.outcomes.push(missing_outcome(call.outcome)),
            }
        }
    }

    /// Sends step outcomes to their workflow runs: those that the real machine reports, or all if
    /// the model runs alone.
    pub(super) fn send_outcomes(&mut self) {
        if self.told.is_none() {
            for outcome in std::mem::take(&mut self.outcomes) {
                self.send_outcome(outcome);
            }
        }
        while let Some(step) = take_step(&mut self.told, |step| step.kind == Kind::Outcome) {
            let is_it = |it: &StepOutcome| number_of_key(&it.encode_to_vec()) == step.queue;
            match self.outcomes.iter().position(is_it) {
                Some(index) => {
                    let outcome = self.outcomes.remove(index);
                    self.send_outcome(outcome);
                }
                None => self.record_mismatch(format!("{step:?} is not among {:?}", self.outcomes)),
            }
        }
    }

    fn send_outcome(&mut self, outcome: StepOutcome) {
        let target = partition(&outcome.caller.namespace);
        let here = bind(&outcome.caller.namespace, outcome.source);
        if target == outcome.source {
            self.receive_outcome(outcome);
        } else if self
            .space(&here)
            .is_ok_and(|space| space.id == outcome.namespace)
        {
            let way = Way {
                target,
                ..Way::to_partition_zero(&here, Cargo::Outcomes, "")
            };
            self.send_parcel(Parcel::new(way, vec![outcome.encode_to_vec().into()]));
        }
    }

    /// Appends a step's outcome to the calling workflow run's journal, unless the run has ended.
    pub(crate) fn receive_outcome(&mut self, StepOutcome { caller, entry, .. }: StepOutcome) {
        if let Some(queue) = self
            .queues
            .get_mut(&path(&caller.namespace, &caller.workflow))
            && queue
                .runs
                .get(&caller.position)
                .is_some_and(|run| run.ended_ms.is_none())
        {
            queue.deliver_entry(caller.position, entry, self.now_ms);
        }
    }
}
