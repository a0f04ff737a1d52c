//! Applies the entries of sleeps, events and signals.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_proto::v1::{JournalEntry, JournalKind};
use quorate_simpoint::{Bug, planted};

use super::operation::{Event, OpId, Resolution};
use super::replay::json;
use super::state::{Op, OpKind, Replay, Wait, new_entry, size};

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

    /// A wait expires just before the first entry that is stamped at or after its deadline.
    pub(super) fn expire_wait(&mut self) -> Option<Event> {
        let (deadline_ms, id) = *self.deadlines.first()?;
        let is_due = match self.pending.front() {
            Some(next) if !self.is_live && planted(Bug::ReplayBreaksTiesLate) => {
                deadline_ms < next.time_ms
            }
            Some(next) if !planted(Bug::ReplayUsesCurrentTime) => deadline_ms <= next.time_ms,
            _ => deadline_ms <= self.clock_ms,
        };
        let op = is_due.then(|| self.close(id))??;
        self.notes
            .push_back(new_entry(JournalKind::Elapsed, &op.name));
        let resolution = match op.kind {
            OpKind::Wait(wait) if wait.event.is_some() => Resolution::TimedOut,
            _ => json(Bytes::new()),
        };
        self.resolve(id, op.name, deadline_ms, resolution)
    }

    pub(super) fn on_signal(&mut self, signal: JournalEntry) -> Option<Event> {
        let event = signal.name.clone();
        self.unread = (self.unread.0 + 1, self.unread.1 + size(&signal));
        let first = self.waiters.range((event.clone(), 0)..).next();
        match first.filter(|(awaited, _)| *awaited == event) {
            Some((_, id)) => self.receive(*id, signal.time_ms, signal),
            None => {
                self.signals.entry(event).or_default().push_back(signal);
                None
            }
        }
    }

    fn receive(&mut self, id: OpId, time_ms: u64, signal: JournalEntry) -> Option<Event> {
        let op = self.close(id)?;
        self.count(&signal);
        self.unread = (self.unread.0 - 1, self.unread.1 - size(&signal));
        self.notes.push_back(JournalEntry {
            link: signal.number,
            ..new_entry(JournalKind::Received, &op.name)
        });
        self.resolve(id, op.name, time_ms, json(signal.value))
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
            self.mismatch(entry, &format!("the wait {:?}", entry.name));
            return None;
        };
        wait.is_recorded = true;
        wait.deadline_ms = match entry.fingerprint {
            0 => entry.duration_ms.map(|ms| entry.time_ms.saturating_add(ms)),
            until_ms => Some(until_ms.max(entry.time_ms)),
        };
        self.deadlines
            .extend(wait.deadline_ms.map(|deadline_ms| (deadline_ms, id)));
        match wait.event.clone() {
            Some(event) => {
                self.waiters.insert((event, id));
                self.new_waits_ms = Some(entry.time_ms);
            }
            None => self.check_sleep(id, entry),
        }
        None
    }

    /// Gives new waits the signals that came before them, in the order of their arrival. A
    /// `sleep_until` that was over before a signal arrived goes first.
    pub(super) fn take_early_signal(&mut self) -> Option<Event> {
        let recorded_ms = self.new_waits_ms?;
        let available = self.waiters.iter().filter_map(|(event, id)| {
            let signal = self.signals.get(event)?.front()?;
            Some((signal.number, *id, signal.time_ms, event))
        });
        let Some((_, id, arrived_ms, event)) = available.min() else {
            self.new_waits_ms = None;
            return None;
        };
        let was_over = |wait: &Wait| wait.is_recorded && (1..=arrived_ms).contains(&wait.until_ms);
        if self
            .waits()
            .any(|(.., wait)| was_over(wait) && wait.deadline_ms <= Some(recorded_ms))
        {
            return None;
        }
        let signal = self.signals.get_mut(event).and_then(VecDeque::pop_front)?;
        self.receive(id, recorded_ms, signal)
    }

    /// Sleeps have no names, so only the duration shows that one was inserted.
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
