//! Handles what the host (the language layer that runs the workflow code) reports: new operations,
//! the results of local steps, and how the code ended.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::v1::{JournalEntry, JournalKind};
use quorate_terms::limits::MESSAGE_ID_BYTES_MAX;
use quorate_terms::workflows::{
    RUN_HEADER, SEED_HEADER, STEP_HEADER, STEP_NAME_BYTES_MAX, TARGET_HEADER, VALUE_BYTES_MAX,
};

use super::identity::{Draw, fingerprint, fingerprint_of_argument, hash};
use super::operation::{Action, Call, Ending, OpId, Rejection, StepResult, StepSpec};
use super::replay::{DEPRECATED, is_progress};
use super::state::{
    Completion, Op, OpKind, Replay, Stage, Step, Wait, bounded_error, new_entry, shorten,
};

/// How much of an argument is kept for display.
const ARGUMENT_BYTES_SHOWN: usize = 256;
/// Conflicts in a row after which a step is postponed.
const CONFLICTS_MAX: u32 = 20;
const CONFLICT_DELAY: Duration = Duration::from_secs(1);
/// Maximum operations that are rejected because the run is cancelled. Beyond this, the code is
/// assumed to be ignoring the cancellation in a loop.
const REJECTIONS_MAX: u64 = 100;

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

fn check_name(what: &str, name: &str) -> Result<(), Rejection> {
    match (1..=STEP_NAME_BYTES_MAX).contains(&name.len()) {
        true => Ok(()),
        false => Err(Rejection::Invalid(format!(
            "the name of {what} must have 1 to {STEP_NAME_BYTES_MAX} bytes"
        ))),
    }
}

/// Returns an error message if `value` is too large for a journal.
pub(super) fn oversize_error(what: &str, value: &Bytes) -> Option<String> {
    let bytes = value.len();
    (bytes > VALUE_BYTES_MAX).then(|| {
        format!(
            "{what} has {bytes} bytes, but a workflow's values are limited to {VALUE_BYTES_MAX}"
        )
    })
}

impl Replay {
    pub(super) fn issue(&mut self, name: &str, action: Action) -> Result<OpId, Rejection> {
        let undo = self.next_undo.take();
        if self.is_stopped || self.broken.is_some() || self.ending.is_some() && undo.is_none() {
            return Err(Rejection::Stopped);
        }
        let base = match &action {
            Action::Step(spec) => {
                check_name("a step", name)?;
                spec.call
                    .iter()
                    .try_for_each(|call| self.check_call(call))?;
                if spec.attempts == Some(0) {
                    return Err(Rejection::Invalid("attempts must be at least 1".into()));
                }
                name.to_owned()
            }
            Action::Sleep(_) | Action::SleepUntil(_) => "sleep".into(),
            Action::Event(_) => check_name("an event", name).map(|()| format!("event {name}"))?,
        };
        if base != "sleep" {
            // A sleep whose duration differs from the journal may be one that changed code has
            // inserted. That counts as a mismatch only if another sleep directly follows. This
            // operation is not a sleep, so forget any such pending mismatch.
            self.changed_arguments.remove("sleep");
        }
        let is_undo = undo.is_some();
        let full_name = undo.map_or_else(|| self.next_occurrence(base), Ok)?;
        let wait = |event, duration: Option<Duration>, until_ms| {
            OpKind::Wait(Wait {
                event,
                until_ms,
                duration_ms: duration.map(millis),
                is_recorded: false,
                deadline_ms: None,
                closes_ms: 0,
            })
        };
        let kind = match action {
            Action::Step(spec) => OpKind::Step(Box::new(self.new_step(&full_name, *spec, is_undo))),
            Action::Sleep(duration) => wait(None, Some(duration), 0),
            Action::SleepUntil(until_ms) => {
                let left = Duration::from_millis(until_ms.saturating_sub(self.clock_ms));
                wait(None, Some(left), until_ms.max(1))
            }
            Action::Event(timeout) => wait(Some(name.into()), timeout, 0),
        };
        self.last_op += 1;
        if let OpKind::Wait(Wait {
            event: Some(event), ..
        }) = &kind
        {
            self.waiters.insert((event.clone(), self.last_op));
        }
        self.by_name.insert(full_name.clone(), self.last_op);
        self.ops.insert(
            self.last_op,
            Op {
                name: full_name,
                kind,
            },
        );
        Ok(self.last_op)
    }

    fn next_occurrence(&mut self, base: String) -> Result<String, Rejection> {
        let count = self.occurrences.entry(base.clone()).or_default();
        *count += 1;
        let name = format!("{base}#{count}");
        if self.is_cancelled {
            self.has_seen_cancel = true;
            self.rejections += 1;
            if self.rejections < REJECTIONS_MAX {
                return Err(Rejection::Cancelled);
            }
            self.end(Ending::Cancelled);
            return Err(Rejection::Stopped);
        }
        self.broken = self.changed_arguments.remove(&base);
        self.broken
            .is_none()
            .then_some(name)
            .ok_or(Rejection::Stopped)
    }

    fn check_call(&self, call: &Call) -> Result<(), Rejection> {
        let meta = &call.message.meta;
        let own = &self.identity;
        let is_own_workflow = call.queue == own.workflow;
        let problem = if is_own_workflow && !own.key.is_empty() && meta.key == own.key {
            "a child cannot have the workflow and key of its parent, because each would wait for the other".into()
        } else if is_own_workflow && meta.id == own.id {
            "a child cannot have the workflow and id of its parent".into()
        } else if call.is_child && (meta.ttl.is_some() || meta.priority != 0) {
            "a child has no timeout or priority; to limit the wait, use run.any with a sleep".into()
        } else if meta.id.len() > MESSAGE_ID_BYTES_MAX {
            format!("an id must have at most {MESSAGE_ID_BYTES_MAX} bytes")
        } else {
            return Ok(());
        };
        Err(Rejection::Invalid(problem))
    }

    fn new_step(&self, name: &str, mut spec: StepSpec, is_undo: bool) -> Step {
        let id = self.identity.step_id(name, is_undo);
        let mut hashed = spec.argument.as_deref().map_or(0, fingerprint_of_argument);
        if let Some(Call {
            message, is_child, ..
        }) = &mut spec.call
        {
            let meta = &mut message.meta;
            // Include the message's id and key in the fingerprint, since two steps may differ only
            // in those.
            if !meta.id.is_empty() || !meta.key.is_empty() {
                hashed = fingerprint(&hash(&[
                    &hashed.to_le_bytes(),
                    meta.id.as_bytes(),
                    &meta.key,
                ]));
            }
            let has_seed = *is_child || !meta.id.is_empty();
            if meta.id.is_empty() {
                meta.id.clone_from(&id);
            }
            let run = format!("{}/{}", self.identity.workflow, self.identity.id);
            meta.headers.retain(|(name, _)| {
                ![RUN_HEADER, STEP_HEADER, SEED_HEADER, TARGET_HEADER].contains(&name.as_str())
            });
            meta.headers.push((RUN_HEADER.into(), run.into()));
            meta.headers
                .push((STEP_HEADER.into(), name.to_owned().into()));
            meta.headers
                .extend(has_seed.then(|| (SEED_HEADER.into(), id.clone().into())));
        }
        Step {
            fingerprint: hashed,
            spec,
            id,
            stage: Stage::New,
            is_undo,
            failures: 0,
            forgiven: 0,
            must_run: false,
            has_returned: false,
            may_have_returned: false,
            postponements: 0,
            called: None,
            is_cancel_sent: false,
            conflicts: (0, String::new()),
        }
    }

    /// Ends a wait that the code no longer needs, and returns the time that was left of it.
    pub(super) fn withdraw(&mut self, id: OpId) -> Option<Duration> {
        let OpKind::Wait(wait) = &self.ops.get(&id).filter(|_| !self.is_stopped)?.kind else {
            return None;
        };
        let is_recorded = wait.is_recorded;
        let left_ms = match wait.deadline_ms {
            Some(deadline_ms) => Some(deadline_ms.saturating_sub(self.now_ms)),
            None => wait.duration_ms,
        };
        let left_ms = left_ms.map(|left_ms| left_ms.min(wait.duration_ms.unwrap_or(u64::MAX)));
        let name = self.remove_op(id)?.name;
        match is_recorded {
            true => self
                .notes
                .push_back(new_entry(JournalKind::Withdrawn, &name)),
            false => drop(self.closed_early.insert(name)),
        }
        left_ms.map(Duration::from_millis)
    }

    /// Whether the run takes the patch's new branch. The first answer for a name holds for the
    /// whole run.
    pub(super) fn patched(&mut self, name: &str) -> Result<bool, Rejection> {
        check_name("a patch", name)?;
        self.unasked_patches.remove(name);
        if let Some(known) = self.patches.get(name) {
            return Ok(*known);
        }
        // An interrupted worker with the old code may have started the next step on the old branch.
        // That is ruled out if earlier runs show that the patched code was already deployed.
        let may_be_old = self.was_interrupted
            && !self.is_live
            && self.earlier_patches.iter().all(|earlier| earlier != name);
        let is_new = !may_be_old && self.first_unreached_entry().is_none();
        if is_new && !self.is_stopped {
            self.notes.push_back(new_entry(JournalKind::Patched, name));
        }
        self.patches.insert(name.into(), is_new);
        Ok(is_new)
    }

    /// Takes the patch's new branch, and fails a run that has taken the old one. This still writes
    /// a journal entry, so that workers whose code calls `patched` also take the new branch. Unlike
    /// an entry from `patched`, this entry also replays with code that no longer mentions the
    /// patch.
    pub(super) fn deprecate_patch(&mut self, name: &str) -> Result<(), Rejection> {
        check_name("a patch", name)?;
        self.unasked_patches.remove(name);
        if self.patches.contains_key(name) || self.is_stopped {
            return Ok(());
        }
        self.patches.insert(name.into(), true);
        match self.first_unreached_entry() {
            Some(entry) => {
                let problem = format!("{:?} without the deprecated patch {name:?}", entry.name);
                let advice = "Use run.patched() until the run has ended, then";
                self.fail_execution(self.mismatch_message(entry, &problem, advice));
            }
            None => self.notes.push_back(JournalEntry {
                argument: DEPRECATED.into(),
                ..new_entry(JournalKind::Patched, name)
            }),
        }
        Ok(())
    }

    /// The first operation or patch in the journal that the code has not reached yet.
    fn first_unreached_entry(&self) -> Option<&JournalEntry> {
        let is_issued =
            |name: &String| self.by_name.contains_key(name) || self.closed_early.contains(name);
        self.pending.iter().find(|entry| match entry.kind() {
            JournalKind::Patched => self.unasked_patches.contains(&entry.name),
            _ => is_progress(entry) && !is_issued(&entry.name),
        })
    }

    pub(super) fn random(&mut self, kind: Draw) -> [u8; 16] {
        let count = &mut self.draws[kind as usize];
        *count += 1;
        self.identity.random(&self.last_result, kind, *count)
    }

    /// Turns a cancelled run's return or restart into `Cancelled`. The exception is a child run
    /// that has done all its work and has no undo steps. That run still returns, because a parent
    /// only undoes children that returned.
    pub(super) fn adjust_ending_if_cancelled(&self, ending: Ending) -> Ending {
        match ending {
            Ending::Return(_)
                if self.is_child && self.to_undo.is_empty() && !self.has_seen_cancel =>
            {
                ending
            }
            Ending::Return(_) | Ending::Restart(_) if self.is_cancelled => Ending::Cancelled,
            other => other,
        }
    }

    pub(super) fn end(&mut self, ending: Ending) {
        if self.is_stopped {
            return;
        }
        let ending = self.adjust_ending_if_cancelled(ending);
        let too_large = match &ending {
            Ending::Return(value) => oversize_error("the run's result", value),
            Ending::Restart(value) => oversize_error("the input of the restart", value),
            _ => None,
        };
        match (too_large.map_or(ending, Ending::Bug), &self.ending) {
            (ending, None) => self.ending = Some(ending),
            // A bug while compensating means that the host could not issue an undo step.
            (Ending::Bug(bug), Some(_)) if self.is_compensating => self.fail_execution(bug),
            _ => {}
        }
        for id in Vec::from_iter(self.waits().map(|(id, ..)| id)) {
            self.withdraw(id);
        }
    }

    /// Records the result of a running step. Does nothing if `id` is any other operation.
    pub(super) fn complete(&mut self, id: OpId, result: StepResult) {
        let is_running = self
            .step_mut(id)
            .is_some_and(|step| step.stage == Stage::Running);
        if is_running && self.completions.iter().all(|earlier| earlier.op != id) {
            self.running -= 1;
            self.conclude_attempt(id, result, false);
        }
    }

    /// Queues the journal entry for a step's attempt, unless the step simply runs again.
    /// `has_returned` is set if the function succeeded but its transaction was refused.
    pub(super) fn conclude_attempt(&mut self, id: OpId, result: StepResult, has_returned: bool) {
        let result = match result {
            StepResult::Done(value, transaction) => match oversize_error("the result", &value) {
                Some(error) => StepResult::Unstorable(error, transaction),
                None => StepResult::Done(value, transaction),
            },
            StepResult::Conflict(conflict) => match self.count_conflict(id, conflict) {
                Some(result) => result,
                None => return,
            },
            other => other,
        };
        if let Some(step) = self.step_mut(id) {
            step.has_returned |= has_returned;
        }
        let Some((name, step)) = self.step(id) else {
            return;
        };
        let mut entry = JournalEntry {
            has_returned,
            may_have_returned: step.may_have_returned,
            ..step_entry(JournalKind::StepRetry, name, step)
        };
        let mut transaction = None;
        let is_last = self.may_fail(step) && step.spec.attempts <= Some(entry.attempt);
        match result {
            StepResult::Done(value, parts) => {
                entry.set_kind(JournalKind::StepDone);
                entry.value = value;
                transaction = parts;
            }
            // The result cannot be stored, but nothing needs it: the step is an undo, or the run is
            // ending. Record the step as done.
            StepResult::Unstorable(error, parts)
                if step.is_undo
                    || self.is_cancelled
                    || matches!(self.ending, Some(Ending::Fail(_))) =>
            {
                entry.set_kind(JournalKind::StepDone);
                if !step.is_undo {
                    entry.error = bounded_error(&error);
                }
                transaction = parts;
            }
            StepResult::Unstorable(error, _) => {
                entry.error = bounded_error(&error);
                entry.has_returned = true;
                self.park_request = Some(format!("{name} has succeeded, but {error}"));
            }
            StepResult::Retry(error, after) if !is_last => {
                entry.error = bounded_error(&error);
                entry.duration_ms = Some(after.map_or_else(|| self.backoff_ms(step), millis));
            }
            StepResult::Retry(error, _) | StepResult::Fail(error) | StepResult::Conflict(error) => {
                entry.set_kind(JournalKind::StepFailed);
                entry.error = bounded_error(&error);
            }
            StepResult::Postpone(reason, after) => {
                entry.attempt -= 1;
                entry.error = bounded_error(&reason);
                entry.duration_ms = Some(millis(after));
            }
            StepResult::Park(error) => {
                entry.error = bounded_error(&error);
                self.park_request = Some(format!("{name} parked the run: {error}"));
            }
        }
        self.completions.push_back(Completion {
            op: id,
            entry,
            transaction,
        });
    }

    /// Counts a conflict. Returns `None` if the step reruns at once, or else the result to record.
    fn count_conflict(&mut self, id: OpId, conflict: String) -> Option<StepResult> {
        let step = self.step_mut(id)?;
        let (count, last) = std::mem::take(&mut step.conflicts);
        // A conflict's text includes the version found, so the same text twice means that nothing
        // changed and a rerun cannot help.
        if conflict == last {
            return Some(StepResult::Retry(conflict, None));
        }
        if count >= CONFLICTS_MAX {
            return Some(StepResult::Postpone(conflict, CONFLICT_DELAY));
        }
        step.conflicts = (count + 1, conflict);
        step.stage = Stage::New;
        step.must_run = true;
        None
    }

    fn backoff_ms(&self, step: &Step) -> u64 {
        let own = step
            .spec
            .backoff
            .map(|(first, last)| (millis(first), millis(last)));
        let (first_ms, last_ms) = own.unwrap_or(self.policy.backoff_ms);
        let doublings = step.failures.saturating_sub(step.forgiven).min(40);
        let delay_ms = first_ms
            .saturating_mul(1 << doublings)
            .min(last_ms.max(first_ms));
        let draw = fingerprint(format!("{}{}", step.id, step.failures).as_bytes());
        delay_ms - delay_ms / 100 * (draw % (u64::from(self.policy.jitter_percent.min(100)) + 1))
    }
}

/// Builds a journal entry for a step's next attempt.
pub(super) fn step_entry(kind: JournalKind, name: &str, step: &Step) -> JournalEntry {
    let argument = step.spec.argument.as_deref().unwrap_or_default();
    let shown = &argument[..argument.len().min(2 * ARGUMENT_BYTES_SHOWN)];
    JournalEntry {
        argument: shorten(&String::from_utf8_lossy(shown), ARGUMENT_BYTES_SHOWN),
        fingerprint: step.fingerprint,
        attempt: step.failures + 1,
        ..new_entry(kind, name)
    }
}
