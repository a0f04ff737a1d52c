//! The state of one execution of a run.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_proto::v1::{JournalEntry, JournalKind};
use quorate_terms::workflows::ENTRY_OVERHEAD_BYTES;

use super::identity::Identity;
use super::operation::{Ending, OpId, StepSpec};
use crate::transaction::Transaction;

/// The workflow's settings that the engine applies.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    /// How many times a step may fail before the run is parked.
    pub(super) attempts: u32,
    pub(super) backoff_ms: (u64, u64),
    pub(super) jitter_percent: u32,
    pub(super) journal_entries: u64,
    pub(super) journal_bytes: u64,
}

/// An operation that the code has issued, and that has no result yet.
pub(super) struct Op {
    /// The operation's name and occurrence number, such as `reserve#2`.
    pub(super) name: String,
    pub(super) kind: OpKind,
}

pub(super) enum OpKind {
    Step(Box<Step>),
    Wait(Wait),
}

pub(super) struct Step {
    pub(super) spec: StepSpec,
    pub(super) id: String,
    pub(super) fingerprint: u64,
    pub(super) stage: Stage,
    pub(super) is_undo: bool,
    pub(super) failures: u32,
    /// The step's failures before the run was last resumed. They no longer count towards the limit.
    pub(super) forgiven: u32,
    /// An unrecorded attempt may have taken effect, so the step must run even if the run is ending.
    pub(super) must_run: bool,
    /// The step's function has returned, but its result is not in the journal.
    pub(super) has_returned: bool,
    /// An attempt was interrupted, or its message went missing, so it may have succeeded.
    pub(super) may_have_returned: bool,
    /// How often the step was repeated without counting an attempt.
    pub(super) postponements: u32,
    /// The queue and id of the step's last published message. Changed code may now specify
    /// different ones.
    pub(super) called: Option<(String, String)>,
    pub(super) is_cancel_sent: bool,
    /// The number of consecutive transaction conflicts, and the text of the last one.
    pub(super) conflicts: (u32, String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The step can be started, or its message published.
    New,
    /// The step is executing in this worker, or its result is being recorded.
    Running,
    /// The step waits for a retry, and becomes `New` at `until_ms`.
    Backoff { until_ms: u64, error: String },
    /// The step's message has been published.
    Called,
    /// The step's message must be published again, in case it was lost.
    Recall,
    /// The step needs an operator, for this reason.
    Stuck(String),
}

pub(super) struct Wait {
    /// The name of the awaited event; `None` for a sleep.
    pub(super) event: Option<String>,
    pub(super) duration_ms: Option<u64>,
    /// For a `sleep_until`, the wake-up time; otherwise 0. It is stored in the `fingerprint` field
    /// of the wait's journal entry.
    pub(super) until_ms: u64,
    /// Whether the wait's `Waiting` entry was applied. Until then the wait is not active.
    pub(super) is_recorded: bool,
    pub(super) deadline_ms: Option<u64>,
    /// The time from which signals are too late for this wait, if it has a deadline. It equals
    /// `deadline_ms`, with two exceptions. For a `sleep_until` whose end had already passed, it is
    /// that earlier end. For a wait of zero duration, it is 1 ms after `deadline_ms`.
    pub(super) closes_ms: u64,
}

/// The result of a local step that is not recorded yet.
pub(super) struct Completion {
    pub(super) op: OpId,
    pub(super) entry: JournalEntry,
    pub(super) transaction: Option<Box<Transaction>>,
}

/// The replay state of one workflow run: its journal, and the operations that its code has issued.
pub(super) struct Replay {
    pub(super) identity: Identity,
    pub(super) policy: Policy,
    pub(super) input: Bytes,

    /// Entries that are loaded but not applied.
    pub(super) pending: VecDeque<JournalEntry>,

    /// A cluster time, in Unix milliseconds, up to which all journal entries are loaded.
    pub(super) clock_ms: u64,
    /// The number and total size of the applied journal entries, excluding unread signals.
    pub(super) used: (u64, u64),
    /// The number and size of the unread signals.
    pub(super) unread: (u64, u64),
    /// In journal entries numbered below this, a step's argument may differ from the code's.
    pub(super) ignores_before: u64,
    /// Whether the run takes the new branch of each patch. Covers the patches in the journal and
    /// those that the code has asked about.
    pub(super) patches: BTreeMap<String, bool>,
    /// The journal's patches that the code has not asked about.
    pub(super) unasked_patches: BTreeSet<String>,
    /// The patches that other runs had already taken an hour before this run started. For these
    /// patches, the old code is known to be no longer deployed.
    pub(super) earlier_patches: Vec<String>,

    pub(super) ops: BTreeMap<OpId, Op>,
    pub(super) last_op: OpId,
    pub(super) by_name: BTreeMap<String, OpId>,
    pub(super) occurrences: BTreeMap<String, u64>,
    /// Names of operations that ended while a journal entry for them may still have been in flight.
    /// Such an entry is not a replay mismatch.
    pub(super) closed_early: BTreeSet<String>,
    /// Mismatch errors, by step name, for steps whose argument differs from the journal. The error
    /// is reported only if another step uses the same name.
    pub(super) changed_arguments: BTreeMap<String, String>,
    pub(super) deadlines: BTreeSet<(u64, OpId)>,
    /// The open waits for a signal, by event name.
    pub(super) waiters: BTreeSet<(String, OpId)>,
    /// The unread signals, by event.
    pub(super) signals: BTreeMap<String, VecDeque<JournalEntry>>,
    /// The signals that the journal records as skipped: the reason, by journal entry number.
    pub(super) skipped_signals: BTreeMap<u64, String>,
    /// The wait that consumed the last signal, and that signal's journal entry number.
    pub(super) last_signal: Option<(OpId, u64)>,
    /// Whether the last applied entry began a wait.
    pub(super) follows_wait: bool,
    /// The time of the last applied entry.
    pub(super) applied_ms: u64,
    /// Pending journal entries that only confirm what replay derives anyway, such as a received
    /// signal. They are written with the next record.
    pub(super) notes: VecDeque<JournalEntry>,

    /// The time of the last result that the workflow code received.
    pub(super) now_ms: u64,
    /// The name of the operation whose result the workflow code received last.
    pub(super) last_result: String,
    /// How many random numbers and UUIDs the code has generated since the last result.
    pub(super) draws: [u64; 2],

    pub(super) is_cancelled: bool,
    /// Whether the workflow code has been told of the cancellation.
    pub(super) has_seen_cancel: bool,
    pub(super) is_child: bool,
    /// The number of operations refused because the run is cancelled.
    pub(super) rejections: u64,
    /// Whether open waits may still have to be ended because the run is cancelled.
    pub(super) cancels_waits: bool,
    pub(super) ending: Option<Ending>,
    /// The successful steps that have an undo, in the order of their results.
    pub(super) to_undo: Vec<(OpId, String)>,
    pub(super) is_compensating: bool,
    /// The name of the undo that the host is about to issue.
    pub(super) next_undo: Option<String>,
    /// The replay mismatch or bug that has stopped the code. Only the results of running steps are
    /// still recorded.
    pub(super) broken: Option<String>,
    pub(super) is_stopped: bool,

    /// Whether an earlier worker may have been interrupted in a step.
    pub(super) was_interrupted: bool,
    /// Whether the end of the journal has been reached.
    pub(super) is_live: bool,
    pub(super) running: usize,
    pub(super) completions: VecDeque<Completion>,
    pub(super) park_request: Option<String>,
    /// Queues that have signalled backpressure, with the time of the next try and the reason.
    pub(super) full_queues: BTreeMap<String, (u64, String)>,
    /// Maximum messages per record. Halved after each refusal, to find the message that causes it.
    pub(super) calls_per_record: usize,
}

impl Replay {
    pub(super) fn steps(&self) -> impl Iterator<Item = (OpId, &str, &Step)> {
        self.ops.iter().filter_map(|(id, op)| match &op.kind {
            OpKind::Step(step) => Some((*id, op.name.as_str(), &**step)),
            OpKind::Wait(_) => None,
        })
    }

    pub(super) fn steps_mut(&mut self) -> impl Iterator<Item = &mut Step> {
        self.ops.values_mut().filter_map(Op::step_mut)
    }

    pub(super) fn step(&self, id: OpId) -> Option<(&str, &Step)> {
        let op = self.ops.get(&id)?;
        match &op.kind {
            OpKind::Step(step) => Some((&op.name, step)),
            OpKind::Wait(_) => None,
        }
    }

    pub(super) fn step_mut(&mut self, id: OpId) -> Option<&mut Step> {
        self.ops.get_mut(&id)?.step_mut()
    }

    pub(super) fn waits(&self) -> impl Iterator<Item = (OpId, &str, &Wait)> {
        self.ops.iter().filter_map(|(id, op)| match &op.kind {
            OpKind::Wait(wait) => Some((*id, op.name.as_str(), wait)),
            OpKind::Step(_) => None,
        })
    }

    /// Removes an open operation.
    pub(super) fn remove_op(&mut self, id: OpId) -> Option<Op> {
        let op = self.ops.remove(&id)?;
        self.by_name.remove(&op.name);
        if let OpKind::Wait(wait) = &op.kind {
            if let Some(deadline_ms) = wait.deadline_ms {
                self.deadlines.remove(&(deadline_ms, id));
            }
            if let Some(event) = &wait.event {
                self.waiters.remove(&(event.clone(), id));
            }
        }
        Some(op)
    }

    /// Whether the run has failed or is cancelled.
    pub(super) fn is_failing(&self) -> bool {
        let has_failed = matches!(
            self.ending,
            Some(Ending::Fail(_) | Ending::Cancelled | Ending::Bug(_))
        );
        has_failed || self.is_cancelled && self.ending.is_none()
    }

    /// Whether the step should no longer be started or retried, because the run is ending.
    pub(super) fn is_abandoned_step(&self, step: &Step) -> bool {
        let is_unwanted =
            self.is_failing() || self.is_cancelled || self.ending.is_some() && step.failures > 0;
        let awaits_commit = step.has_returned && self.is_cancelled;
        let must_finish =
            step.is_undo || step.must_run || awaits_commit || self.must_finish_for_undo(step);
        is_unwanted && !must_finish
    }

    /// Whether giving a step up could leave an effect that is never undone.
    fn must_finish_for_undo(&self, step: &Step) -> bool {
        step.spec.has_undo && (step.has_returned || step.may_have_returned && self.is_failing())
    }

    /// Whether a step that runs out of attempts raises an error. Otherwise it parks the run.
    pub(super) fn may_fail(&self, step: &Step) -> bool {
        step.spec.attempts.is_some() && !self.must_finish_for_undo(step)
    }
}

impl Op {
    fn step_mut(&mut self) -> Option<&mut Step> {
        match &mut self.kind {
            OpKind::Step(step) => Some(step),
            OpKind::Wait(_) => None,
        }
    }
}

impl Step {
    /// Whether the step's next attempt is due.
    pub(super) fn is_ready(&self, clock_ms: u64) -> bool {
        match self.stage {
            Stage::New | Stage::Recall => true,
            Stage::Backoff { until_ms, .. } => until_ms <= clock_ms,
            Stage::Running | Stage::Called | Stage::Stuck(_) => false,
        }
    }

    /// Whether the step starts a child run whose id or key the workflow code has chosen.
    pub(super) fn is_named_child(&self) -> bool {
        let child = self.spec.call.as_ref().filter(|call| call.is_child);
        child.is_some_and(|call| {
            call.message.meta.id != self.id || !call.message.meta.key.is_empty()
        })
    }

    /// Whether the step's message may be in a queue.
    pub(super) fn is_published(&self) -> bool {
        matches!(self.stage, Stage::Called | Stage::Recall)
    }
}

pub(super) fn new_entry(kind: JournalKind, name: &str) -> JournalEntry {
    JournalEntry {
        kind: kind.into(),
        name: name.into(),
        ..JournalEntry::default()
    }
}

/// An entry's size for the journal limits, computed as on the server.
pub(super) fn entry_size(entry: &JournalEntry) -> u64 {
    let texts = [
        &entry.name,
        &entry.error,
        &entry.id,
        &entry.queue,
        &entry.argument,
    ];
    let bytes = entry.value.len() + texts.into_iter().map(String::len).sum::<usize>();
    bytes as u64 + ENTRY_OVERHEAD_BYTES
}

/// Cuts text to at most `bytes`, and marks the cut.
pub(super) fn shorten(text: &str, bytes: usize) -> String {
    match text.len() <= bytes {
        true => text.into(),
        false => format!(
            "{}…",
            &text[..text.floor_char_boundary(bytes - '…'.len_utf8())]
        ),
    }
}

/// Cuts the reason and the stack trace of an error to their limits.
pub(super) fn bounded_error(error: &str) -> String {
    let (reason, stack) = quorate_terms::failure::split(error);
    quorate_terms::failure::join(
        &shorten(reason, quorate_terms::limits::REASON_BYTES_MAX),
        stack,
    )
}
