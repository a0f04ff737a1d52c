//! Applies the entries of sleeps, events and signals.

use bytes::Bytes;
use quorate_proto::v1::{JournalEntry, JournalKind};
use quorate_simpoint::{Bug, planted};
use quorate_terms::failure;

use super::operation::{Event, OpId, Resolution};
use super::replay::json_resolution;
use super::state::{Op, OpKind, Replay, Stage, Wait, bounded_error, entry_size, new_entry};

impl Replay {
    pub(super) fn cancel_wait(&mut self) -> Option<Event> {
        let first = self.cancels_waits.then(|| self.waits().next()).flatten();
        let Some((id, name, _)) = first else {
            self.cancels_waits = false;
            return None;
        };
        let name = name.to_owned();
        self.withdraw(id);
        self.resolve(id, name, self.now_ms, Resolution::Cancelled)
    }

    /// Ends the wait whose signal or deadline came first. If the first signal is for a wait that is
    /// not in the journal yet, no wait ends until that wait is recorded.
    pub(super) fn end_wait(&mut self) -> Option<Event> {
        let due = self.due_wait();
        let Some((signal, id)) = self.first_awaited_signal() else {
            return self.expire_wait(due?);
        };
        // A deadline wins if it is no later than the signal. A sleep of zero duration, such as one
        // re-awaited with no time left, also wins if it was issued before the wait for the signal.
        let is_first = |due: &OpId| {
            self.wait(*due).is_some_and(|wait| {
                let is_spent = wait.event.is_none() && wait.deadline_ms < Some(wait.closes_ms);
                let is_late = !self.is_live && planted(Bug::ReplayBreaksTiesLate);
                wait.closes_ms.saturating_add(is_late.into()) <= signal.time_ms
                    || is_spent && *due < id
            })
        };
        if let Some(due) = due.filter(is_first) {
            return self.expire_wait(due);
        }
        self.wait(id).filter(|wait| wait.is_recorded)?;
        let event = signal.name.clone();
        let unread = self.signals.get_mut(&event)?;
        let signal = unread.pop_front()?;
        if unread.is_empty() {
            self.signals.remove(&event);
        }
        self.consume_signal(id, self.applied_ms, signal)
    }

    fn wait(&self, id: OpId) -> Option<&Wait> {
        match &self.ops.get(&id)?.kind {
            OpKind::Wait(wait) => Some(wait),
            OpKind::Step(_) => None,
        }
    }

    fn first_awaited_signal(&self) -> Option<(&JournalEntry, OpId)> {
        let awaited = self.signals.iter().filter_map(|(event, unread)| {
            let (awaited, id) = self.waiters.range((event.clone(), 0)..).next()?;
            Some((unread.front().filter(|_| awaited == event)?, *id))
        });
        awaited.min_by_key(|(signal, _)| signal.number)
    }

    /// The wait whose deadline has passed, if any. In replay order, a deadline comes just before
    /// the first journal entry stamped at or after it.
    fn due_wait(&self) -> Option<OpId> {
        let (deadline_ms, id) = *self.deadlines.first()?;
        let is_due = match self.pending.front() {
            Some(next) if !self.is_live && planted(Bug::ReplayBreaksTiesLate) => {
                deadline_ms < next.time_ms
            }
            Some(next) if !planted(Bug::ReplayUsesCurrentTime) => deadline_ms <= next.time_ms,
            _ => deadline_ms <= self.clock_ms,
        };
        is_due.then_some(id)
    }

    fn expire_wait(&mut self, id: OpId) -> Option<Event> {
        let wait = self.wait(id)?;
        let deadline_ms = wait.deadline_ms?;
        let resolution = match wait.event {
            Some(_) => Resolution::TimedOut,
            None => json_resolution(Bytes::new()),
        };
        let name = self.remove_op(id)?.name;
        self.notes.push_back(new_entry(JournalKind::Elapsed, &name));
        self.resolve(id, name, deadline_ms, resolution)
    }

    pub(super) fn on_signal(&mut self, signal: JournalEntry) {
        self.unread = (self.unread.0 + 1, self.unread.1 + entry_size(&signal));
        self.signals
            .entry(signal.name.clone())
            .or_default()
            .push_back(signal);
    }

    fn consume_signal(&mut self, id: OpId, time_ms: u64, signal: JournalEntry) -> Option<Event> {
        let op = self.remove_op(id)?;
        self.add_to_usage(&signal);
        self.unread = (self.unread.0 - 1, self.unread.1 - entry_size(&signal));
        let skipped = self.skipped_signals.get(&signal.number).cloned();
        self.last_signal = Some((id, signal.number));
        self.notes.push_back(JournalEntry {
            link: signal.number,
            error: skipped.clone().unwrap_or_default(),
            ..new_entry(JournalKind::Received, &op.name)
        });
        let resolution = match (json_resolution(signal.value), skipped) {
            (Resolution::Value(json), Some(reason)) => {
                let error = format!("the run has already gone past this signal, because {reason}");
                Resolution::Skipped(json, error)
            }
            (resolution, _) => resolution,
        };
        self.resolve(id, op.name, time_ms, resolution)
    }

    /// Notes that the code could not decode the signal that a wait has just returned.
    pub(super) fn skip_signal(&mut self, id: OpId, reason: &str) {
        let is_receipt = |note: &&mut JournalEntry| {
            note.kind() == JournalKind::Received && self.last_signal == Some((id, note.link))
        };
        if let Some(note) = self.notes.iter_mut().rfind(is_receipt) {
            note.error = bounded_error(failure::split(reason).0);
        }
    }

    pub(super) fn on_received_entry(&mut self, recorded: &JournalEntry, derived: &JournalEntry) {
        self.skipped_signals.remove(&recorded.link);
        // The journal records the signal as read although the run is cancelled, so the steps that
        // act on it must still run.
        if self.is_live && self.is_cancelled {
            for step in self.steps_mut() {
                step.must_run |= step.stage == Stage::New;
            }
        }
        // An earlier execution decoded this signal, but the current code cannot. Report a mismatch:
        // code that skips invalid signals would otherwise drop this one silently.
        if recorded.error.is_empty() && !derived.error.is_empty() {
            let problem = format!(
                "a signal for {:?} that its type no longer accepts",
                recorded.name
            );
            let problem = self.mismatch_message(recorded, &problem, "Restore the type, then");
            let stack = format!("{problem}\n{}", derived.error);
            self.fail_execution(failure::join(&problem, &stack));
        }
    }

    pub(super) fn on_waiting(&mut self, entry: &JournalEntry) -> Option<Event> {
        if self.closed_early.remove(&entry.name) {
            self.notes
                .push_back(new_entry(JournalKind::Withdrawn, &entry.name));
            return None;
        }
        let id = self.recorded_op(entry)?;
        let Some(Op {
            kind: OpKind::Wait(wait),
            ..
        }) = self.ops.get_mut(&id)
        else {
            self.report_mismatch(entry, &format!("the wait {:?}", entry.name));
            return None;
        };
        wait.is_recorded = true;
        wait.deadline_ms = match entry.fingerprint {
            0 => entry.duration_ms.map(|ms| entry.time_ms.saturating_add(ms)),
            until_ms => Some(until_ms.max(entry.time_ms)),
        };
        self.deadlines
            .extend(wait.deadline_ms.map(|deadline_ms| (deadline_ms, id)));
        wait.closes_ms = match entry.fingerprint {
            0 => entry.time_ms.saturating_add(entry.duration_ms().max(1)),
            until_ms => until_ms,
        };
        if wait.event.is_none() {
            self.check_sleep(id, entry);
        }
        None
    }

    /// Compares a sleep with its journal entry. Sleeps have no names, so only a different duration
    /// shows that the code has inserted one.
    fn check_sleep(&mut self, id: OpId, entry: &JournalEntry) {
        let fits = |wait: &Wait| {
            let has_same_end = entry.fingerprint == wait.until_ms;
            wait.event.is_none()
                && has_same_end
                && (wait.until_ms != 0 || entry.duration_ms == wait.duration_ms)
        };
        let is_own = matches!(&self.ops[&id].kind, OpKind::Wait(wait) if fits(wait));
        if !is_own && entry.number > self.ignores_before {
            let is_anothers = self
                .waits()
                .any(|(.., wait)| !wait.is_recorded && fits(wait));
            let argument = format!("{} ms", entry.duration_ms());
            self.on_changed_argument(
                &JournalEntry {
                    argument,
                    ..entry.clone()
                },
                is_anothers,
            );
        }
    }
}
