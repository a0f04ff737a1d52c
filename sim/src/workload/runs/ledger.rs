//! Records what became of each workflow run, and runs these checks:
//!
//! | Check | Holds |
//! |---|---|
//! | `run-once` | An id starts one run |
//! | `run-order` | A run begins only after the confirmed earlier runs of its key have ended |
//! | `run-replay` | Each replay sees the same results, times and random values |
//! | `run-effects` | A step's transaction commits once if the step succeeds, and otherwise never |
//! | `run-undo` | A failed run undoes the steps that took effect, in reverse order |
//! | `run-signal` | A confirmed signal is received once, or reported as unread |
//! | `run-result` | Results reach the right run, and its final state matches its code's result |
//! | `run-lost` | Every confirmed run ends, and none parks |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use quorate_client::{RunDetails, RunError, RunId, RunInfo, RunState};

use super::script::Note;
use crate::interpose;
use crate::violation::{Sort, Violation};

/// The name of a failed check, and a description of the problem.
type Finding = (&'static str, String);

#[derive(Debug, Default)]
struct Record {
    key: String,
    began: Duration,
    confirmed_at: Option<Duration>,
    is_cancel_sent: bool,
    is_cancel_confirmed: bool,
    /// The workflow run that started this one as a child.
    parent: Option<usize>,
    /// The first UUID that the workflow run generated, once its code has begun.
    identity: Option<String>,
    /// The result that the workflow's code saw after each action of its script.
    seen: BTreeMap<usize, String>,
    /// The id of each local step or undo that has begun its work.
    attempted: BTreeMap<(usize, bool), String>,
    /// The local steps whose results the code has received, in order.
    succeeded: Vec<usize>,
    /// The steps whose undo has begun, in order.
    undone: Vec<usize>,
    /// The partition and position of each message that the workflow run published.
    mail: BTreeMap<Note, (u32, u64)>,
    confirmed_signals: BTreeSet<usize>,
    /// For each signal, the index of the script action that received it.
    received: BTreeMap<Note, usize>,
    /// The final state that the workflow run should reach, given what its code returned.
    ending: Option<RunState>,
    is_finished: bool,
    /// Whether an operator has accepted the loss of data that this run may depend on.
    is_void: bool,
}

/// The records of all workflow runs, by number.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    runs: Vec<Record>,
    violations: Vec<Violation>,
    /// How often an operator has accepted data loss. After each loss, workflow runs get new
    /// ordering keys, because a damaged run may block its old key.
    losses: u32,
    is_losing: bool,
    /// Whether quotas apply. If so, a step's transaction may be refused after its function has run.
    pub(crate) has_quotas: bool,
    /// The number of the workflow run whose state was polled last.
    watched: usize,
}

impl Record {
    fn must_finish(&self) -> bool {
        (self.confirmed_at.is_some() || self.identity.is_some()) && !self.is_void
    }

    /// Describes what has yet to happen for this workflow run, if anything.
    fn describe_pending(&self, run: usize) -> Option<Finding> {
        if !self.is_finished {
            return Some(("run-lost", "never ends".into()));
        }
        let succeeded = self.succeeded.iter().map(|step| (*step, false));
        let undone = self.undone.iter().map(|step| (*step, true));
        let mut effects =
            succeeded
                .chain(undone)
                .map(|(step, is_undo)| Note::Effect { run, step, is_undo });
        if let Some(effect) = effects.find(|effect| !self.mail.contains_key(effect)) {
            return Some(("run-effects", format!("lacks {effect:?}")));
        }
        let mut signals = self
            .confirmed_signals
            .iter()
            .map(|nth| Note::Signal { run, nth: *nth });
        let lost =
            signals.find(|it| !self.received.contains_key(it) && !self.mail.contains_key(it));
        lost.map(|signal| ("run-signal", format!("has lost {signal:?}")))
    }

    /// Describes what is wrong with a run that has finished in `state`, if anything.
    fn check_final_state(&self, state: RunState, has_quotas: bool) -> Option<Finding> {
        let never_began = self.ending.is_none() && state == RunState::Cancelled;
        let ending = match self.ending {
            Some(RunState::Completed) if self.is_cancel_confirmed => Some(RunState::Cancelled),
            Some(RunState::Completed) if self.is_cancel_sent && state == RunState::Cancelled => {
                Some(state)
            }
            other => other,
        };
        if ending != Some(state) && !never_began {
            return Some(("run-result", format!("ends as {state}")));
        }
        let expected = match state {
            RunState::Completed => Vec::new(),
            _ => self.succeeded.iter().rev().copied().collect(),
        };
        if self.undone != expected {
            return Some(("run-undo", format!("should have undone {expected:?}")));
        }
        let mut steps = self.attempted.keys().map(|(step, _)| step);
        let skipped = steps.find(|step| !has_quotas && !self.succeeded.contains(step));
        skipped.map(|step| {
            (
                "run-undo",
                format!("ends without the result of step {step}"),
            )
        })
    }
}

impl Ledger {
    /// Records a new workflow run, and returns its number.
    pub(super) fn register(&mut self, key: Option<u64>) -> usize {
        self.runs.push(Record {
            key: key
                .map(|key| format!("k{key}-{}", self.losses))
                .unwrap_or_default(),
            began: interpose::elapsed(),
            is_void: self.is_losing,
            ..Record::default()
        });
        self.runs.len() - 1
    }

    pub(super) fn id(&self, run: usize) -> RunId {
        RunId::from(format!("r{run}")).key(self.runs[run].key.clone())
    }

    pub(super) fn record_start(&mut self, run: usize, is_duplicate: bool) {
        if self.runs[run].confirmed_at.is_some() && !is_duplicate {
            self.record_violation("run-once", run, "is started a second time");
        }
        self.runs[run]
            .confirmed_at
            .get_or_insert_with(interpose::elapsed);
    }

    pub(super) fn record_signal_confirmed(&mut self, run: usize, nth: usize) {
        self.runs[run].confirmed_signals.insert(nth);
    }

    pub(super) fn record_cancel_confirmed(&mut self, run: usize) {
        self.runs[run].is_cancel_confirmed = true;
    }

    pub(super) fn record_cancel_sent(&mut self, run: usize) -> RunId {
        self.runs[run].is_cancel_sent = true;
        self.id(run)
    }

    pub(super) fn record_child_start(&mut self, parent: usize, child: usize) -> RunId {
        self.runs[child].parent = Some(parent);
        self.id(child)
    }

    /// Records that an execution of the run's code begins.
    pub(super) fn record_execution(&mut self, run: usize, identity: String) {
        match self.runs[run].identity.replace(identity.clone()) {
            Some(known) if known != identity => {
                self.record_violation("run-once", run, "runs twice")
            }
            Some(_) => {}
            None => self.check_order(run),
        }
    }

    fn check_order(&mut self, run: usize) {
        let own = &self.runs[run];
        // A workflow run must wait for the unfinished earlier runs of its key. Cancelled runs are
        // exempt, because a cancelled run may already have ended when a worker whose lease has
        // expired begins to execute it.
        let blocks = |(number, other): (usize, &Record)| {
            let is_ahead =
                other.identity.is_some() || other.confirmed_at.is_some_and(|at| at <= own.began);
            let is_open = other.ending.is_none() && !other.is_cancel_sent && !other.is_void;
            number != run && other.key == own.key && is_ahead && is_open
        };
        let earlier = self.runs.iter().enumerate().position(blocks);
        if let Some(earlier) = earlier.filter(|_| !own.key.is_empty() && !own.is_cancel_sent) {
            self.record_violation(
                "run-order",
                run,
                format!("begins before run {earlier} has ended"),
            );
        }
    }

    pub(super) fn record_action_result(&mut self, run: usize, action: usize, seen: String) {
        if *self.runs[run]
            .seen
            .entry(action)
            .or_insert_with(|| seen.clone())
            != seen
        {
            self.record_violation(
                "run-replay",
                run,
                format!("now sees {seen} after action {action}"),
            );
        }
    }

    pub(super) fn check_result(&mut self, run: usize, found: usize) {
        if found != run {
            self.record_violation("run-result", run, format!("gets the result of run {found}"));
        }
    }

    pub(super) fn record_signal_received(&mut self, run: usize, action: usize, signal: Note) {
        let record = &mut self.runs[run];
        let is_own = matches!(signal, Note::Signal { run: addressee, .. } if addressee == run);
        let is_repeat = *record.received.entry(signal).or_insert(action) != action;
        if !is_own || is_repeat {
            self.record_violation("run-signal", run, format!("should not receive {signal:?}"));
        }
    }

    pub(super) fn record_attempt(&mut self, run: usize, step: usize, is_undo: bool, id: &str) {
        let record = &mut self.runs[run];
        match record.attempted.insert((step, is_undo), id.into()) {
            Some(known) if known != id => {
                self.record_violation("run-replay", run, format!("changes the id of step {step}"))
            }
            None if is_undo => record.undone.push(step),
            _ => {}
        }
    }

    pub(super) fn record_step_success(&mut self, run: usize, step: usize) {
        if !self.runs[run].succeeded.contains(&step) {
            self.runs[run].succeeded.push(step);
        }
    }

    pub(super) fn record_code_result(&mut self, run: usize, result: &Result<usize, RunError>) {
        let state = match result {
            Ok(_) => RunState::Completed,
            Err(RunError::Cancelled) => RunState::Cancelled,
            Err(RunError::Bug(bug)) => return self.record_violation("run-result", run, bug),
            Err(_) => RunState::Failed,
        };
        if *self.runs[run].ending.get_or_insert(state) != state {
            self.record_violation("run-replay", run, format!("now ends as {state}"));
        }
    }

    /// Records that a message of a run has reached a worker.
    pub(super) fn record_delivery(&mut self, note: Note, place: (u32, u64)) {
        let (Note::Effect { run, .. } | Note::Call { run, .. } | Note::Signal { run, .. }) = note;
        let record = &mut self.runs[run];
        // A signal may legitimately appear twice. A relay can duplicate it, and a duplicate that
        // arrives after the workflow run has ended is reported as an unread signal.
        let is_signal = matches!(note, Note::Signal { .. });
        if *record.mail.entry(note).or_insert(place) != place && !is_signal {
            self.record_violation("run-effects", run, format!("has published {note:?} twice"));
        }
        self.check_effects(run);
    }

    fn check_effects(&mut self, run: usize) {
        let record = &self.runs[run];
        let is_phantom = |note: &&Note| matches!(note, Note::Effect { step, .. } if record.is_finished && !record.succeeded.contains(step));
        if let Some(note) = record.mail.keys().find(is_phantom).copied() {
            self.record_violation("run-effects", run, format!("has {note:?} without its step"));
        }
    }

    /// Picks up to `most` workflow runs that may have finished, in round-robin order.
    pub(super) fn next_to_watch(&mut self, most: usize) -> Vec<(usize, RunId)> {
        let may_be_over = |run: &usize| {
            let record = &self.runs[*run];
            let has_ended = record.ending.is_some() || record.is_cancel_sent;
            has_ended && record.must_finish() && !record.is_finished
        };
        let order =
            (self.watched + 1..self.runs.len()).chain(0..self.runs.len().min(self.watched + 1));
        let found = Vec::from_iter(order.filter(may_be_over).take(most));
        self.watched = found.last().copied().unwrap_or(0);
        found.into_iter().map(|run| (run, self.id(run))).collect()
    }

    pub(super) fn record_run_details(&mut self, run: usize, found: &RunDetails) {
        let state = found.run.state;
        if !state.is_finished() {
            return;
        }
        self.runs[run].is_finished = true;
        // Cancelling a parent run also cancels its child run, even if the child's code has just
        // returned.
        if let Some(parent) = self.runs[run].parent {
            self.runs[run].is_cancel_sent |= self.runs[parent].is_cancel_sent;
        }
        if let Some((check, what)) = self.runs[run].check_final_state(state, self.has_quotas) {
            self.record_violation(check, run, what);
        }
        if let Some(result) = &found.result {
            self.check_result(run, serde_json::from_slice(result).unwrap_or(usize::MAX));
        }
        self.check_effects(run);
    }

    pub(super) fn report_parked(&mut self, info: &RunInfo) {
        let run = info.id[1..].parse().expect("the id of a run");
        self.record_violation("run-lost", run, format!("is parked: {:?}", info.error));
    }

    fn record_violation(&mut self, check: &'static str, run: usize, what: impl Display) {
        if !self.runs[run].is_void && self.violations.iter().all(|known| known.check != check) {
            self.violations.push(self.violation(check, run, what));
        }
    }

    fn violation(&self, check: &'static str, run: usize, what: impl Display) -> Violation {
        Violation {
            sort: Sort::Safety,
            promise: "P16",
            check,
            what: format!("run {run} {what}: {:?}", self.runs[run]),
            at: interpose::elapsed(),
        }
    }

    pub(crate) fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Describes what has yet to happen for each workflow run that began before the time `before`.
    fn pending_by_run(&self, before: Duration) -> impl Iterator<Item = (usize, Option<Finding>)> {
        let all = self.runs.iter().enumerate();
        let due = all.filter(move |(_, record)| record.began < before && record.must_finish());
        due.map(|(run, record)| (run, record.describe_pending(run)))
    }

    /// How many workflow runs that began before `before` are complete.
    pub(crate) fn finished_count(&self, before: Duration) -> usize {
        self.pending_by_run(before)
            .filter(|(_, missing)| missing.is_none())
            .count()
    }

    /// Reports the first incomplete workflow run that began before `before`.
    pub(crate) fn unfinished_violation(&self, before: Duration) -> Option<Violation> {
        let (run, (check, what)) = self
            .pending_by_run(before)
            .find_map(|(run, missing)| Some((run, missing?)))?;
        Some(self.violation(check, run, what))
    }

    /// Exempts all workflow runs from the checks until [`Ledger::end_data_loss`], because any run
    /// may depend on a partition that loses data.
    pub(crate) fn begin_data_loss(&mut self) {
        self.runs
            .iter_mut()
            .for_each(|record| record.is_void = true);
        self.is_losing = true;
    }

    pub(crate) fn end_data_loss(&mut self) {
        self.losses += 1;
        self.is_losing = false;
    }
}
