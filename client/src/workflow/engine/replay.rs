//! Applies a journal's entries, one at a time. Committed entries take this same path, so the first
//! execution and every replay give the code the same results in the same order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_proto::v1::{JournalEntry, JournalKind};
use quorate_terms::failure;
use quorate_terms::workflows::{MISMATCH, RECORD_ENTRIES_MAX, UNHANDLED_PREFIX};

use super::identity::{Identity, hash};
use super::operation::{Ending, Event, OpId, Resolution};
use super::state::{Policy, Replay, Stage, Step, entry_size, shorten};

/// The `argument` of the journal entry that `deprecate_patch` records.
pub(super) const DEPRECATED: &str = "deprecated";
const NULL: Bytes = Bytes::from_static(b"null");
/// Maximum bytes of a run's id to include in an error message. The id is truncated because error
/// messages have a length limit.
const LABEL_ID_BYTES: usize = 48;

/// Whether an entry shows that the code has issued an operation, or has ended.
pub(super) fn is_progress(entry: &JournalEntry) -> bool {
    use JournalKind as Kind;
    matches!(
        entry.kind(),
        Kind::StepDone
            | Kind::StepRetry
            | Kind::StepFailed
            | Kind::StepCancelled
            | Kind::Called
            | Kind::Waiting
            | Kind::Compensating
    )
}

impl Replay {
    /// Begins a replay of a whole journal. Returns `None` unless it has exactly one start.
    pub(super) fn new(
        mut identity: Identity,
        policy: Policy,
        mut journal: Vec<JournalEntry>,
        clock_ms: u64,
        was_interrupted: bool,
    ) -> Option<Self> {
        let is_start = |entry: &JournalEntry| entry.kind() == JournalKind::Started;
        let start = journal.remove(journal.iter().position(is_start)?);
        if journal.iter().any(is_start) {
            return None;
        }
        // Prefer the seed that the parent run or the previous start supplied. The fallback uses a
        // time and a position, and both differ when the run is repeated after a restore.
        identity.seed = match start.id.as_bytes() {
            [] => hash(&[&identity.seed, &start.time_ms.to_le_bytes()]),
            given => hash(&[identity.workflow.as_bytes(), identity.id.as_bytes(), given]),
        };
        let mut replay = Self {
            identity,
            policy,
            pending: VecDeque::new(),

            clock_ms: 0,
            used: (1, entry_size(&start)),
            unread: (0, 0),
            ignores_before: 0,
            patches: BTreeMap::new(),
            unasked_patches: BTreeSet::new(),
            earlier_patches: Vec::new(),
            ops: BTreeMap::new(),
            last_op: 0,
            by_name: BTreeMap::new(),
            occurrences: BTreeMap::new(),
            closed_early: BTreeSet::new(),
            changed_arguments: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            waiters: BTreeSet::new(),
            signals: BTreeMap::new(),
            skipped_signals: BTreeMap::new(),
            last_signal: None,
            follows_wait: false,
            applied_ms: 0,
            notes: VecDeque::new(),
            now_ms: start.time_ms,
            last_result: String::new(),
            draws: [0; 2],
            is_cancelled: false,
            has_seen_cancel: false,
            is_child: !start.name.is_empty(),
            rejections: 0,
            cancels_waits: false,
            ending: None,
            to_undo: Vec::new(),
            is_compensating: false,
            next_undo: None,
            broken: None,
            is_stopped: false,
            was_interrupted,
            is_live: false,
            running: 0,
            completions: VecDeque::new(),
            park_request: None,
            full_queues: BTreeMap::new(),
            calls_per_record: RECORD_ENTRIES_MAX,
            input: start.value,
        };
        replay.load(journal, clock_ms);
        Some(replay)
    }

    /// Adds the journal's next entries. All entries before `clock_ms` must now be loaded.
    pub(super) fn load(&mut self, entries: Vec<JournalEntry>, clock_ms: u64) {
        for entry in &entries {
            if entry.kind() == JournalKind::Patched
                && self.patches.insert(entry.name.clone(), true).is_none()
                && entry.argument != DEPRECATED
            {
                self.unasked_patches.insert(entry.name.clone());
            }
            if entry.kind() == JournalKind::Received && !entry.error.is_empty() {
                self.skipped_signals.insert(entry.link, entry.error.clone());
            }
            if entry.ignores_arguments {
                self.ignores_before = entry.number;
                self.changed_arguments.clear();
            }
        }
        self.pending.extend(entries);
        self.clock_ms = self.clock_ms.max(clock_ms);
    }

    /// Applies journal entries until one yields an event for the workflow code. Returns `None` at
    /// the end of the journal.
    pub(super) fn advance(&mut self) -> Option<Event> {
        if let Some(name) = self.next_undo.take() {
            self.fail_execution(format!("{name:?} was not issued"));
        }
        while self.broken.is_none() {
            // Apply consecutive `Waiting` entries together. Waits that began at the same time must
            // all be open before any of them ends.
            let is_wait = |entry: &JournalEntry| entry.kind() == JournalKind::Waiting;
            let is_among_waits = self.follows_wait && self.pending.front().is_some_and(is_wait);
            if !is_among_waits
                && let Some(event) = self
                    .cancel_wait()
                    .or_else(|| self.end_wait())
                    .or_else(|| self.begin_undo())
            {
                return Some(event);
            }
            let entry = self.pending.pop_front()?;
            self.follows_wait = is_wait(&entry);
            self.applied_ms = entry.time_ms;

            if let Some(event) = self.apply(entry) {
                return Some(event);
            }
        }
        self.pending.clear();
        None
    }

    fn begin_undo(&mut self) -> Option<Event> {
        let is_next = self.is_compensating && self.ops.is_empty();
        let (id, name) = is_next.then(|| self.to_undo.pop())??;
        self.next_undo = Some(format!("undo {name}"));
        Some(Event::Undo(id))
    }

    /// Passes a result to the workflow code, unless the code has ended.
    pub(super) fn resolve(
        &mut self,
        id: OpId,
        name: String,
        time_ms: u64,
        result: Resolution,
    ) -> Option<Event> {
        self.now_ms = self.now_ms.max(time_ms);
        self.has_seen_cancel |= result == Resolution::Cancelled;
        self.last_result = name;
        self.draws = [0; 2];
        self.ending.is_none().then_some(Event::Resolved(id, result))
    }

    pub(super) fn add_to_usage(&mut self, entry: &JournalEntry) {
        self.used = (self.used.0 + 1, self.used.1 + entry_size(entry));
    }

    fn apply(&mut self, entry: JournalEntry) -> Option<Event> {
        use JournalKind as Kind;
        if entry.kind() != Kind::Signal {
            self.add_to_usage(&entry);
        }
        match entry.kind() {
            Kind::Signal => self.on_signal(entry),
            Kind::Waiting => return self.on_waiting(&entry),
            Kind::Returned | Kind::Rejected | Kind::Missing => return self.on_outcome(entry),
            Kind::StepDone
            | Kind::StepRetry
            | Kind::StepFailed
            | Kind::StepCancelled
            | Kind::Called => {
                return self.on_step(entry);
            }
            Kind::Received | Kind::Elapsed | Kind::Withdrawn | Kind::Patched => {
                self.on_note(&entry)
            }
            Kind::Cancel => {
                self.now_ms = self.now_ms.max(entry.time_ms);
                self.is_cancelled = true;
                self.ending = self
                    .ending
                    .take()
                    .map(|ending| self.adjust_ending_if_cancelled(ending));
                self.cancels_waits = true;
            }
            Kind::Resume | Kind::Parked => self.on_resume(&entry),
            Kind::CancelSent => {
                let id = self.by_name.get(&entry.name).copied();
                if let Some(step) = id.and_then(|id| self.step_mut(id)) {
                    step.is_cancel_sent = true;
                }
            }
            Kind::Compensating => self.on_compensating(&entry),
            Kind::Started | Kind::Completed | Kind::Failed | Kind::Cancelled => {}
            Kind::Unspecified => {
                self.fail_execution(format!("entry {} needs a newer client", entry.number));
            }
        }
        None
    }

    /// Finds the open operation that a journal entry refers to. If there is none, reports a replay
    /// mismatch, unless the operation ended early.
    pub(super) fn recorded_op(&mut self, entry: &JournalEntry) -> Option<OpId> {
        let found = self.by_name.get(&entry.name).copied();
        if found.is_none() && !self.closed_early.contains(&entry.name) {
            self.report_mismatch(entry, &format!("{:?}", entry.name));
        }
        found
    }

    /// Checks a journal entry that only confirms derived state (see `Replay::notes`) against what
    /// this replay has derived.
    fn on_note(&mut self, entry: &JournalEntry) {
        // When the code hits a bug, its open waits are recorded as withdrawn. In a cancelled run,
        // the fixed code may end those waits differently, so match their entries by name only.
        let is_abandoned = self.is_cancelled && entry.kind() == JournalKind::Withdrawn;
        let is_same = |note: &JournalEntry| {
            note.name == entry.name
                && (is_abandoned || (note.kind, note.link) == (entry.kind, entry.link))
        };
        let found = self.notes.iter().position(is_same);
        let derived = found.and_then(|at| self.notes.remove(at));
        match (entry.kind(), derived) {
            // The journal has a patch that the code did not ask about, so the code may have taken
            // the old branch.
            (JournalKind::Patched, _) if self.unasked_patches.contains(&entry.name) => {
                self.report_mismatch(entry, &format!("the patch {:?}", entry.name));
            }
            (JournalKind::Patched, _) => {}
            (JournalKind::Received, Some(note)) => self.on_received_entry(entry, &note),
            (_, Some(_)) => {}
            (_, None) => self.report_mismatch(entry, &format!("another end of {:?}", entry.name)),
        }
    }

    fn on_step(&mut self, entry: JournalEntry) -> Option<Event> {
        // A failed attempt need not match an operation of the current code. Fixed code may have
        // replaced a step that never succeeded.
        let needs_undo = entry.has_returned || entry.may_have_returned && self.is_failing();
        let is_mere_attempt = entry.kind() == JournalKind::StepRetry && !needs_undo;
        if is_mere_attempt && !self.by_name.contains_key(&entry.name) {
            return None;
        }
        let id = self.recorded_op(&entry)?;
        let attempts = self.policy.attempts;
        if let Some(step) = self.step_mut(id) {
            step.has_returned |= entry.has_returned;
            step.may_have_returned |= entry.may_have_returned;
        }
        let may_park = self.step(id).is_some_and(|(_, step)| !self.may_fail(step));
        let Some(step) = self.step_mut(id) else {
            self.report_mismatch(&entry, &format!("the step {:?}", entry.name));
            return None;
        };
        step.must_run = false;
        let is_changed = ![0, step.fingerprint].contains(&entry.fingerprint)
            && step.fingerprint != 0
            && !step.is_undo;
        let is_used_later = step.spec.has_undo || step.is_named_child();
        match entry.kind() {
            JournalKind::Called => {
                step.stage = Stage::Called;
                step.called = Some((entry.queue.clone(), entry.id.clone()));
                step.is_cancel_sent = false;
            }
            JournalKind::StepRetry => {
                step.postponements += u32::from(entry.attempt == step.failures);
                step.failures = entry.attempt;
                let count = step.failures.saturating_sub(step.forgiven);

                let most = step.spec.attempts.map_or(attempts, |own| own.min(attempts));
                step.stage = match may_park {
                    true if count >= most => Stage::Stuck(format!(
                        "{} failed {count} times: {}",
                        entry.name, entry.error
                    )),
                    _ => Stage::Backoff {
                        until_ms: entry.time_ms.saturating_add(entry.duration_ms()),
                        error: failure::split(&entry.error).0.into(),
                    },
                };
            }
            _ => {}
        }
        if is_changed && !is_mere_attempt && entry.number > self.ignores_before {
            self.on_changed_argument(&entry, is_used_later);
        }
        match entry.kind() {
            _ if self.broken.is_some() => None,
            JournalKind::Called | JournalKind::StepRetry => None,
            _ => self.end_step(id, entry),
        }
    }

    /// Handles a step whose argument differs from the recorded one. This is a replay mismatch in
    /// only two cases. Either several steps share the name, so the recorded result may belong to
    /// another one. Or an undo or a cancel would use the new argument (`is_used_later`).
    pub(super) fn on_changed_argument(&mut self, entry: &JournalEntry, is_used_later: bool) {
        let base = entry.name.rsplit_once('#').map_or("", |(base, _)| base);
        let problem = self.mismatch_message(
            entry,
            &format!("{:?} with another argument", entry.name),
            "Restore the code, or use resume with --ignore-arguments",
        );
        let problem = failure::join(
            &problem,
            &format!("{problem}\nThe recorded argument: {}", entry.argument),
        );
        let repeats = base != "sleep" && self.occurrences.get(base) > Some(&1);
        match is_used_later || repeats {
            true => self.broken = Some(problem),
            false => drop(self.changed_arguments.insert(base.into(), problem)),
        }
    }

    fn on_outcome(&mut self, entry: JournalEntry) -> Option<Event> {
        // Ignore an outcome that is a duplicate, or that belongs to a step from before a restart.
        let id = *self.by_name.get(&entry.name)?;
        let step = self.step_mut(id).filter(|step| step.id == entry.id)?;
        // Accept a step's result even if its message was reported missing: the two may arrive in
        // either order.
        let is_late_result = entry.kind() == JournalKind::Returned
            && step.called.is_some()
            && step.stage != Stage::Running;
        if !step.is_published() && !is_late_result {
            return None;
        }
        let is_early = step.stage != Stage::Called;
        // The step's message was republished, and the second copy was dropped before any handler
        // ran. The first copy may still have taken effect.
        let is_repeat_lost = step.may_have_returned
            && step.spec.has_undo
            && entry.error.starts_with(UNHANDLED_PREFIX);
        if entry.kind() == JournalKind::Missing || is_repeat_lost {
            // A handler may have processed the message before it went missing.
            step.may_have_returned = true;
            step.stage = Stage::Stuck(format!(
                "the message of {} is missing: it was purged, skipped or dropped, or its queue or subscription is gone",
                entry.name
            ));
            return None;
        }
        if is_early {
            self.closed_early.insert(entry.name.clone());
        }
        self.end_step(id, entry)
    }

    fn end_step(&mut self, id: OpId, entry: JournalEntry) -> Option<Event> {
        let step = self.step_mut(id)?;
        let has_succeeded = matches!(entry.kind(), JournalKind::StepDone | JournalKind::Returned);
        let resolution = match entry.kind() {
            JournalKind::StepDone | JournalKind::Returned if entry.error.is_empty() => {
                json_resolution(entry.value)
            }
            JournalKind::StepCancelled => Resolution::Cancelled,
            _ if step.is_undo => {
                step.failures = step.failures.max(entry.attempt);
                // The undo was a child run, and it failed. The failed run still occupies its id, so
                // the retry needs a new id.
                if let Some(call) = step.spec.call.as_mut().filter(|_| entry.is_of_run) {
                    call.message.meta.id = format!("{}-{}", step.id, entry.number);
                }
                step.stage = Stage::Stuck(format!("{} failed: {}", entry.name, entry.error));
                return None;
            }
            _ => Resolution::Failed {
                step: entry.name.clone(),
                error: failure::split(&entry.error).0.into(),
            },
        };
        let has_undo = step.spec.has_undo && !step.is_undo;
        if has_undo && has_succeeded {
            self.to_undo.push((id, entry.name.clone()));
        }
        self.remove_op(id);
        // A child run cancelled along with this run reports a failure; pass it on as a
        // cancellation.
        let resolution = match resolution {
            Resolution::Failed { .. } if self.is_cancelled => Resolution::Cancelled,
            other => other,
        };
        self.resolve(id, entry.name, entry.time_ms, resolution)
    }

    /// Resets the open steps' failure counts and makes them runnable. Any entry that follows a
    /// `Parked` entry triggers this too, since it shows that the run was resumed.
    fn on_resume(&mut self, entry: &JournalEntry) {
        // A resume that republishes messages or accepts changed arguments must not cut a backoff
        // short. Such resumes are also sent to healthy runs.
        let keeps_backoff = entry.republishes || entry.ignores_arguments;
        for step in self.steps_mut() {
            step.forgiven = step.failures;
            match step.stage {
                Stage::Backoff { .. } if keeps_backoff => {}
                Stage::Backoff { .. } | Stage::Stuck(_) => step.stage = Stage::New,
                Stage::Called if entry.republishes && step.spec.call.is_some() => {
                    step.stage = Stage::Recall
                }
                _ => {}
            }
        }
    }

    fn on_compensating(&mut self, entry: &JournalEntry) {
        // If the run was cancelled because of a bug, the fixed code may issue steps that the
        // journal lacks. Drop those steps, and end the run as cancelled.
        let is_unrecorded =
            |step: &Step| step.stage == Stage::New && step.failures == 0 && step.called.is_none();
        if self.is_cancelled && self.steps().all(|(.., step)| is_unrecorded(step)) {
            for id in Vec::from_iter(self.steps().map(|(id, ..)| id)) {
                self.remove_op(id);
            }
            self.end(Ending::Cancelled);
        }
        let has_failed = match self.ending {
            Some(Ending::Fail(_) | Ending::Cancelled) => true,
            Some(Ending::Bug(_)) => self.is_cancelled,
            _ => false,
        };
        match has_failed && self.ops.is_empty() {
            true => {
                self.is_compensating = true;
                self.park_request = None;
            }
            false => self.report_mismatch(entry, "a failure and its undo"),
        }
    }

    pub(super) fn report_mismatch(&mut self, entry: &JournalEntry, recorded: &str) {
        let code = match (&self.ending, self.ops.values().next()) {
            (Some(Ending::Bug(bug)), _) => return self.broken = Some(bug.clone()),
            (_, Some(op)) => format!("waits for {:?}", op.name),
            (Some(Ending::Fail(error)), _) => format!("fails ({})", failure::split(error).0),
            (Some(_), _) => "has ended".into(),
            (None, None) => "waits for something that is not an operation".into(),
        };
        let problem = self.mismatch_message(
            entry,
            &format!("{recorded}, but the code {code}"),
            "Restore the code or use run.patched(), then",
        );
        // Store the problem as the stack trace too, because the reason may be truncated.
        self.broken = Some(failure::join(&problem, &problem));
    }

    pub(super) fn mismatch_message(
        &self,
        entry: &JournalEntry,
        problem: &str,
        advice: &str,
    ) -> String {
        let Identity { workflow, id, .. } = &self.identity;
        let short_id = shorten(id, LABEL_ID_BYTES);
        let number = entry.number;
        format!(
            "{workflow} {short_id}, entry {number}{MISMATCH}{problem}. {advice}: quorate workflow resume {workflow} {id}"
        )
    }

    pub(super) fn fail_execution(&mut self, problem: String) {
        self.broken.get_or_insert(problem);
    }
}

/// Wraps a JSON result. An empty value, from an ack without a result or an empty signal, becomes
/// `null`.
pub(super) fn json_resolution(value: Bytes) -> Resolution {
    Resolution::Value(if value.is_empty() { NULL } else { value })
}
