//! Collects the entries of a run's next journal record, and handles the server's refusal of that
//! record.
//!
//! The server may refuse a step's transaction, or the messages for a queue. A record holds at most
//! one such part, so a refusal always has a known cause.

use std::time::Duration;

use quorate_proto::v1::{self, JournalEntry, JournalKind, RunAddressKind};
use quorate_terms::workflows::{RECORD_ENTRIES_MAX, TARGET_HEADER};

use super::host::{oversize_error, step_entry};
use super::operation::{Call, Ending, OpId, StepResult};
use super::state::{Replay, Stage, Step, bounded_error, entry_size, new_entry};
use crate::error::{Error, Unmet};
use crate::transaction::Transaction;

/// A journal record takes no more entries once it has this size. The limit leaves room in the
/// request for one more value.
const RECORD_BYTES: u64 = 2 << 20;
/// Once this many entries are pending in `Replay::notes`, they are written in a separate journal
/// record. The record that ends the lease then always has room for the remaining ones.
const NOTES_MAX: usize = RECORD_ENTRIES_MAX - 1;
/// How long a step waits after its queue or its transaction has met backpressure.
const BACKPRESSURE_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of times that the backpressure delay doubles.
const DOUBLINGS_MAX: u32 = 5;

#[derive(Default)]
pub(super) struct Batch {
    pub(super) entries: Vec<JournalEntry>,
    bytes: u64,
    /// How many of the pending step results (`Replay::completions`) the batch includes.
    completions: usize,
    /// The transaction of the last step result in the batch, if it has one.
    pub(super) transaction: Option<Box<Transaction>>,
    pub(super) messages: Vec<(OpId, Call, v1::RunAddress)>,
}

impl Batch {
    fn has_space(&self) -> bool {
        self.entries.len() < RECORD_ENTRIES_MAX && self.bytes < RECORD_BYTES
    }

    fn push(&mut self, entry: JournalEntry) {
        self.bytes += entry_size(&entry);
        self.entries.push(entry);
    }

    fn extend(&mut self, entries: impl Iterator<Item = JournalEntry>) {
        for entry in entries {
            if !self.has_space() {
                return;
            }
            self.push(entry);
        }
    }
}

impl Replay {
    /// A batch with only the pending `Replay::notes`, and no step results or new operations.
    pub(super) fn notes_batch(&self) -> Batch {
        // After a bug in the workflow code, keep only the entries that record patches. Other
        // entries, such as a withdrawn wait, might not match a replay of the fixed code. A patch
        // entry is still needed, because it shows which branch the recorded steps took.
        let is_valid =
            |note: &&JournalEntry| self.broken.is_none() || note.kind() == JournalKind::Patched;
        let mut batch = Batch::default();
        batch.extend(self.notes.iter().filter(is_valid).cloned());
        batch
    }

    /// Builds the next journal record, if one is needed. It holds the pending step results and, if
    /// `proceeds` is set, the operations that the code has newly issued.
    pub(super) fn next_batch(&mut self, proceeds: bool) -> Option<Batch> {
        if proceeds {
            self.fail_oversized_calls();
        }
        let mut batch = self.notes_batch();
        let notes = batch.entries.len();
        for completion in &mut self.completions {
            if !batch.has_space() || batch.transaction.is_some() {
                break;
            }
            batch.push(completion.entry.clone());
            batch.completions += 1;
            batch.transaction = completion.transaction.take();
        }
        if proceeds {
            self.add_operations(&mut batch);
        }
        (batch.entries.len() > notes || notes >= NOTES_MAX).then_some(batch)
    }

    fn fail_oversized_calls(&mut self) {
        let too_large = |(id, _, step): (OpId, &str, &Step)| {
            let call = step
                .spec
                .call
                .as_ref()
                .filter(|_| step.stage == Stage::New)?;
            Some((id, oversize_error("the argument", &call.message.value)?))
        };
        for (id, error) in Vec::from_iter(self.steps().filter_map(too_large)) {
            self.fail_call(id, StepResult::Fail(error));
        }
    }

    fn fail_call(&mut self, id: OpId, result: StepResult) {
        if let Some(step) = self.step_mut(id) {
            step.stage = Stage::Running;
        }
        self.conclude_attempt(id, result, false);
    }

    fn add_operations(&self, batch: &mut Batch) {
        let new_waits = self.waits().filter(|(.., wait)| !wait.is_recorded);
        batch.extend(new_waits.map(|(_, name, wait)| JournalEntry {
            duration_ms: wait.duration_ms,
            fingerprint: wait.until_ms,
            ..new_entry(JournalKind::Waiting, name)
        }));
        let is_dropped = |step: &Step| {
            self.is_abandoned_step(step) && step.stage != Stage::Running && !step.is_published()
        };
        let dropped = self.steps().filter(|(.., step)| is_dropped(step));
        batch.extend(
            dropped.map(|(_, name, step)| step_entry(JournalKind::StepCancelled, name, step)),
        );
        if batch.transaction.is_none() {
            self.add_messages(batch);
        }
        let error = match &self.ending {
            Some(Ending::Fail(error)) => quorate_terms::failure::split(error).0,
            _ => "cancelled",
        };
        let has_failed = self.ending.is_some() && self.is_failing();
        if has_failed && self.ops.is_empty() && !self.to_undo.is_empty() && !self.is_compensating {
            batch.extend(std::iter::once(JournalEntry {
                error: bounded_error(error),
                ..new_entry(JournalKind::Compensating, "")
            }));
        }
    }

    /// Adds the messages that steps publish, and the cancellations of child runs. All messages of a
    /// batch go to the same queue; the rest wait for a later batch.
    fn add_messages(&self, batch: &mut Batch) {
        for (id, name, step) in self.steps() {
            let Some(call) = &step.spec.call else {
                continue;
            };
            let queue = self.queue_of(step, call);
            if batch
                .messages
                .first()
                .is_some_and(|(_, first, _)| first.queue != *queue)
            {
                continue;
            }
            if !batch.has_space() || batch.messages.len() >= self.calls_per_record {
                return;
            }
            let is_wanted = step.stage == Stage::Recall || !self.is_abandoned_step(step);
            let mut call = Call {
                queue: queue.clone(),
                ..call.clone()
            };
            let mut address = v1::RunAddress::default();
            if is_wanted && step.is_ready(self.clock_ms) && self.queue_backpressure(step).is_none()
            {
                batch.bytes += call.message.value.len() as u64;
                batch.push(JournalEntry {
                    id: call.message.meta.id.clone(),
                    queue: call.queue.clone(),
                    ..step_entry(JournalKind::Called, name, step)
                });
                address.name = name.into();
                address.id.clone_from(&step.id);
                address.subscription.clone_from(&call.subscription);
                address.republishes = step.called.is_some();
                let meta = &mut call.message.meta;
                let subscription = Some(&*call.subscription).filter(|name| !name.is_empty());
                let subscription = subscription.unwrap_or("default");
                let target = format!("{}/{}/{subscription}", call.queue, meta.id);
                meta.headers.push((TARGET_HEADER.into(), target.into()));
            } else if self.cancels_child(step) && self.queue_backpressure(step).is_none() {
                batch.push(new_entry(JournalKind::CancelSent, name));
                address.set_kind(RunAddressKind::CancelChild);
                if let Some((_, id)) = &step.called {
                    call.message.meta.id.clone_from(id);
                }
                address.run.clone_from(&call.message.meta.id);
                call.message.value.clear();
            } else {
                continue;
            }
            batch.messages.push((id, call, address));
        }
    }

    /// The queue of a step's next message.
    pub(super) fn queue_of<'a>(&self, step: &'a Step, call: &'a Call) -> &'a String {
        let of_child = step.called.as_ref().filter(|_| self.cancels_child(step));
        of_child.map_or(&call.queue, |(queue, _)| queue)
    }

    pub(super) fn cancels_child(&self, step: &Step) -> bool {
        let is_child = step.spec.call.as_ref().is_some_and(|call| call.is_child);
        is_child
            && step.stage == Stage::Called
            && !step.is_cancel_sent
            && !step.is_undo
            && self.is_failing()
    }

    /// Clears the pending step results of a batch that has been committed. Its journal entries take
    /// effect later, when they are applied.
    pub(super) fn on_recorded(&mut self, batch: &Batch) {
        self.completions.drain(..batch.completions);
        if !batch.messages.is_empty() {
            self.calls_per_record = RECORD_ENTRIES_MAX.min(2 * self.calls_per_record);
        }
    }

    /// Whether the run has failed or is cancelled. A loaded `Cancel` entry counts even before it is
    /// applied. In an ending run, a step's refused signal is dropped, so that the step can still be
    /// recorded and undone.
    pub(super) fn is_ending(&self) -> bool {
        let is_cancel = |entry: &JournalEntry| entry.kind() == JournalKind::Cancel;
        self.is_failing() || self.is_cancelled || self.pending.iter().any(is_cancel)
    }

    /// Handles the server's refusal of a journal record. Returns false if the cause is neither the
    /// record's transaction nor its messages.
    pub(super) fn on_refused(&mut self, batch: &Batch, error: &Error) -> bool {
        let text = error.to_string();
        if batch.transaction.is_some() {
            let Some(completion) = self.completions.remove(batch.completions - 1) else {
                return false;
            };
            let postponements = self
                .step(completion.op)
                .map_or(0, |(_, step)| step.postponements);
            let result = match error {
                _ if error.is_backpressure() => {
                    let delay = BACKPRESSURE_DELAY * (1 << postponements.min(DOUBLINGS_MAX));
                    tracing::warn!(%error, "the step {} is postponed", completion.entry.name);
                    StepResult::Postpone(text, delay)
                }
                Error::Refused(it) if matches!(it.unmet, Some(Unmet::Require { .. })) => {
                    StepResult::Conflict(text)
                }
                _ => StepResult::Retry(text, None),
            };
            // If a requirement failed, treat the step as if its function had raised an error
            // instead of returning.
            let has_returned = !matches!(result, StepResult::Conflict(_));
            self.conclude_attempt(completion.op, result, has_returned);
            return true;
        }
        match &batch.messages[..] {
            [] => return false,
            [(_, call, address)]
                if error.is_backpressure() || address.kind() == RunAddressKind::CancelChild =>
            {
                // Each retry may need a replay, so the delay grows with the time that the run has
                // been stuck.
                let stuck = Duration::from_millis(self.clock_ms.saturating_sub(self.now_ms));
                let delay = (stuck / 2).clamp(
                    BACKPRESSURE_DELAY,
                    BACKPRESSURE_DELAY * (1 << DOUBLINGS_MAX),
                );
                let until_ms = self.clock_ms + delay.as_millis() as u64;
                self.full_queues
                    .insert(call.queue.clone(), (until_ms, text));
            }
            [(id, ..)] => match self.step_mut(*id) {
                Some(step) if step.stage == Stage::Recall => step.stage = Stage::Called,
                _ => self.fail_call(*id, StepResult::Retry(text, None)),
            },
            several => self.calls_per_record = several.len() / 2,
        }
        true
    }
}
