//! Decides what a run does once its whole journal is applied.

use bytes::Bytes;
use quorate_proto::v1::{AfterRecord, JournalEntry, JournalKind};
use quorate_simpoint::{Bug, planted};
use quorate_terms::workflows::TEXT_BYTES_MAX;

use super::batch::Batch;
use super::operation::{Ending, Event, OpId};
use super::state::{Replay, Stage, Step, Wait, bounded_error, entry_size, new_entry, shorten};

/// Maximum local steps of one run that have started but whose results are not recorded yet.
const RUNNING_MAX: usize = 64;
/// A run that sleeps for less than this is not parked for waiting on signals while its journal is
/// full. It may be sleeping to pace itself through a backlog of signals.
const SHORT_SLEEP_MS: u64 = 60_000;
/// Maximum open operations listed in the description of what a run waits for.
const DESCRIBED_MAX: usize = 3;

pub(super) enum Plan {
    /// Pass this event to the host.
    Event(Event),
    /// Commit these entries.
    Record(Batch),
    /// Nothing can be done before a step ends, an entry arrives or a time is reached.
    Wait(Waiting),
    /// End the lease with this record.
    Settle(Settlement),
    /// End the lease as a failed attempt, without writing a journal record. Because no record ends
    /// the lease, the next worker learns that a step may have been interrupted.
    Retry(String),
}

pub(super) struct Waiting {
    /// Whether a local step is running, so that the run cannot suspend.
    pub(super) is_busy: bool,
    pub(super) until_ms: Option<u64>,
    pub(super) awaits_outcome: bool,
    pub(super) awaits_signal: bool,
}

pub(super) struct Settlement {
    pub(super) then: AfterRecord,
    pub(super) entries: Vec<JournalEntry>,
    pub(super) until_ms: u64,
    pub(super) text: String,
    pub(super) value: Bytes,
}

impl Replay {
    /// Fails the execution if the workflow code has a bug that shows only once the whole journal is
    /// applied.
    pub(super) fn check_code(&mut self) {
        match &self.ending {
            // Ignore the bug if the run is cancelled. Otherwise a run that the bug has parked could
            // never be cancelled.
            Some(Ending::Bug(bug)) if !self.is_cancelled => self.fail_execution(bug.clone()),
            None if self.ops.is_empty() => self.fail_execution(
                "the workflow waits for something that is not one of its operations; move that into a step".into(),
            ),
            _ => {}
        }
    }

    /// Decides the run's next action. If `yields` is set, the run starts nothing new and suspends
    /// as soon as it can.
    pub(super) fn plan(&mut self, yields: bool) -> Plan {
        if !std::mem::replace(&mut self.is_live, true) {
            self.mark_interrupted_steps();
        }
        self.check_code();
        if self.is_cancelled && self.is_failing() && self.steps().all(|(.., it)| !it.must_run) {
            // No step will act on the signals just received, so do not record them as read.
            self.notes
                .retain(|note| note.kind() != JournalKind::Received);
        }
        let blocked = self.broken.clone().or_else(|| self.park_reason());
        let proceeds = blocked.is_none() && !yields;
        // Before starting a step, record the patch decisions and received signals that led to it.
        // Otherwise a replay with changed code could decide differently, and give this step's id to
        // another step.
        let has_decision = self
            .notes
            .iter()
            .any(|it| matches!(it.kind(), JournalKind::Patched | JournalKind::Received));
        if has_decision && blocked.is_none() && self.steps().any(|(.., it)| it.spec.call.is_none())
        {
            return Plan::Record(self.notes_batch());
        }
        if let Some(event) = self.start_step(proceeds) {
            return Plan::Event(event);
        }
        if let Some(batch) = self.next_batch(blocked.is_none()) {
            return Plan::Record(batch);
        }
        let waiting = self.summarize_waits(proceeds);
        match blocked {
            _ if waiting.is_busy => Plan::Wait(waiting),
            Some(problem) if self.broken.is_some() && self.was_interrupted => {
                Plan::Retry(bounded_error(&problem))
            }
            Some(problem) if self.broken.is_some() => Plan::Settle(Settlement {
                entries: Vec::new(),
                text: bounded_error(&problem),
                ..self.settlement(AfterRecord::Retry)
            }),
            Some(reason) => Plan::Settle(self.park_settlement(&reason)),
            None => match self.final_settlement() {
                Some(settlement) => Plan::Settle(settlement),
                None if yields => Plan::Settle(self.suspend_settlement()),
                None => Plan::Wait(waiting),
            },
        }
    }

    fn mark_interrupted_steps(&mut self) {
        let clock_ms = self.clock_ms;
        let was_interrupted = self.was_interrupted && !planted(Bug::CancelSkipsInterruptedStep);
        // Count the steps on their first attempt. Steps start in order, at most `RUNNING_MAX` at
        // once, so any beyond that count cannot have started.
        let mut first_attempts = 0;
        // In a cancelled run, an interrupted step is repeated only so that it can be undone, or so
        // that the parent can undo this child run.
        let needs_every_step = !self.is_cancelled || self.is_child;
        for step in self.steps_mut() {
            if was_interrupted && step.spec.call.is_none() && step.is_ready(clock_ms) {
                let is_first = step.failures == 0 && step.postponements == 0;
                first_attempts += usize::from(is_first);
                let is_needed = needs_every_step || step.spec.has_undo || step.is_undo;
                step.must_run = is_needed && (!is_first || first_attempts <= RUNNING_MAX);
                step.may_have_returned |= step.must_run;
            }
        }
    }

    fn start_step(&mut self, proceeds: bool) -> Option<Event> {
        if self.running + self.completions.len() >= RUNNING_MAX || self.broken.is_some() {
            return None;
        }
        let is_due = |step: &Step| {
            let is_wanted = step.must_run || proceeds && !self.is_abandoned_step(step);
            is_wanted && step.spec.call.is_none() && step.is_ready(self.clock_ms)
        };
        let (op, name, step) = self.steps().find(|(.., step)| is_due(step))?;
        let event = Event::Execute {
            op,
            name: name.into(),
            id: step.id.clone(),
            attempt: step.failures + 1,
        };
        self.step_mut(op)?.stage = Stage::Running;
        self.running += 1;
        Some(event)
    }

    fn park_reason(&self) -> Option<String> {
        let stuck = self.steps().find_map(|(.., step)| match &step.stage {
            Stage::Stuck(reason) if !self.is_abandoned_step(step) => Some(reason.clone()),
            _ => None,
        });
        let requested = || {
            self.park_request
                .clone()
                .filter(|_| !self.is_failing() || self.is_compensating)
        };
        stuck
            .or_else(requested)
            .or_else(|| self.full_journal_reason())
    }

    /// If the journal is full, returns the reason to park the run. A full journal blocks only new
    /// operations. Open operations, and a run that is ending, may still write entries.
    fn full_journal_reason(&self) -> Option<String> {
        let policy = &self.policy;
        // The server refuses signals at the journal limit, so a run that waits only for signals is
        // stuck.
        let is_idle = |(.., wait): &(OpId, &str, &Wait)| {
            let ends_soon = wait.deadline_ms < Some(self.clock_ms + SHORT_SLEEP_MS);
            wait.is_recorded && (wait.event.is_some() || !ends_soon)
        };
        let awaits_signal =
            !self.waiters.is_empty() && self.waits().filter(is_idle).count() == self.ops.len();
        let (mut entries, mut bytes) = self.used;
        if awaits_signal {
            entries += self.unread.0 + self.notes.len() as u64;
            bytes += self.unread.1 + self.notes.iter().map(entry_size).sum::<u64>();
        }
        let (limit, what) = match (entries, bytes) {
            _ if self.ending.is_some() || self.is_cancelled => return None,
            (entries, _) if entries >= policy.journal_entries => {
                (policy.journal_entries, "entries")
            }
            (_, bytes) if bytes >= policy.journal_bytes => (policy.journal_bytes, "bytes"),
            _ => return None,
        };
        let grows = awaits_signal
            || self.steps().any(|(.., step)| step.is_ready(self.clock_ms))
            || self.waits().any(|(.., wait)| !wait.is_recorded);
        grows.then(|| {
            format!(
                "the journal has reached its limit of {limit} {what}. Use run.restart() in a long loop, or \
                 raise the limit with quorate queue update --journal-{what}, and resume the run"
            )
        })
    }

    fn summarize_waits(&self, proceeds: bool) -> Waiting {
        let retries = self.steps().filter_map(|(.., step)| match step.stage {
            Stage::Backoff { until_ms, .. } if until_ms > self.clock_ms => Some(until_ms),
            _ => self.queue_backpressure(step).map(|(until_ms, _)| *until_ms),
        });
        let deadline = self.deadlines.first().map(|(deadline_ms, _)| *deadline_ms);
        Waiting {
            is_busy: self.running > 0,
            until_ms: retries.chain(deadline).min().filter(|_| proceeds),
            awaits_outcome: proceeds && self.steps().any(|(.., step)| step.is_published()),
            awaits_signal: proceeds && !self.waiters.is_empty(),
        }
    }

    /// If the step's queue has signalled backpressure: the time of the next try, and the reason.
    pub(super) fn queue_backpressure(&self, step: &Step) -> Option<&(u64, String)> {
        let call = step
            .spec
            .call
            .as_ref()
            .filter(|_| step.is_ready(self.clock_ms) || self.cancels_child(step))?;
        self.full_queues
            .get(self.queue_of(step, call))
            .filter(|(until_ms, _)| *until_ms > self.clock_ms)
    }

    fn settlement(&self, then: AfterRecord) -> Settlement {
        Settlement {
            then,
            entries: self.notes.iter().cloned().collect(),
            until_ms: 0,
            text: String::new(),
            value: Bytes::new(),
        }
    }

    fn park_settlement(&self, reason: &str) -> Settlement {
        let mut settlement = self.settlement(AfterRecord::Park);
        settlement.text = bounded_error(reason);
        settlement.entries.push(JournalEntry {
            error: quorate_terms::failure::split(&settlement.text).0.into(),
            ..new_entry(JournalKind::Parked, "")
        });
        settlement
    }

    /// The final journal record of a run whose code has ended, once nothing is left to wait for. A
    /// successful run does not wait for steps whose messages are already published.
    fn final_settlement(&self) -> Option<Settlement> {
        let is_undone = self.ops.is_empty() && self.to_undo.is_empty();
        let all_published = self.steps().all(|(.., step)| step.stage == Stage::Called);
        let seed = self.identity.next_seed();
        let (then, value, text) = match self.ending.as_ref()? {
            Ending::Return(value) if all_published => (AfterRecord::Complete, value.clone(), ""),
            Ending::Restart(value) if all_published => {
                (AfterRecord::Restart, value.clone(), &*seed)
            }
            Ending::Fail(error) if is_undone => (AfterRecord::Fail, Bytes::new(), error.as_str()),
            Ending::Cancelled | Ending::Bug(_) if is_undone => {
                (AfterRecord::Cancel, Bytes::new(), "cancelled")
            }
            _ => return None,
        };
        Some(Settlement {
            value,
            text: bounded_error(text),
            ..self.settlement(then)
        })
    }

    pub(super) fn suspend_settlement(&self) -> Settlement {
        let is_startable =
            |step: &Step| step.is_ready(self.clock_ms) && self.queue_backpressure(step).is_none();
        let until_ms = match self.steps().any(|(.., step)| is_startable(step)) {
            true => Some(self.clock_ms),
            false => self.summarize_waits(true).until_ms,
        };
        Settlement {
            until_ms: until_ms.map_or(0, |until_ms| until_ms.max(1)),
            text: shorten(&self.describe_wait(), TEXT_BYTES_MAX),
            ..self.settlement(AfterRecord::Suspend)
        }
    }

    /// What the run waits for.
    fn describe_wait(&self) -> String {
        let steps = self
            .steps()
            .map(|(_, name, step)| match (&step.stage, &step.spec.call) {
                (Stage::Backoff { error, .. }, _) => {
                    format!("attempt {} of {name}, after: {error}", step.failures + 1)
                }
                _ if let Some((_, reason)) = self.queue_backpressure(step) => {
                    format!("{name}, because {reason}")
                }
                (_, Some(call)) if call.is_child => {
                    format!("child {} {}", call.queue, call.message.meta.id)
                }
                (_, Some(call)) => format!("{name} on the queue {}", call.queue),
                (_, None) => name.to_owned(),
            });
        let waits = self.waits().map(|(.., wait)| match &wait.event {
            Some(event) => format!("event {event}"),
            None => "sleep".into(),
        });
        let mut parts = Vec::from_iter(waits.chain(steps).take(DESCRIBED_MAX));
        if let more @ 1.. = self.ops.len() - parts.len() {
            parts.push(format!("{more} more"));
        }
        parts.join(", ")
    }
}
