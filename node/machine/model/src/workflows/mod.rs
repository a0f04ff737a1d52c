//! Workflow runs in the reference model. The model keeps each run's whole journal until the
//! workflow's queue is deleted.

mod calls;
pub(crate) mod compare;
mod record;
mod send;
pub(crate) mod validate;

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{Cargo, Entry, EntryKind, QueueSettings};
use quorate_machine::message::{Header, Message};
use quorate_machine::reply::Refusal;
use quorate_machine::tables::EventKind;
use quorate_machine::work::{Kind, Step};

pub use calls::Call;

use crate::naive::{At, Naive, Queue, Sub, take_step};
use crate::namespaces::parts;
use crate::partitions::{Parcel, Way};

/// Whether a workflow run is still retained, and so can be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Retention {
    /// The run is retained and can be read.
    #[default]
    Kept,
    /// The workflow run expired in the current Raft entry.
    Expiring,
    /// The workflow run expired in an earlier Raft entry.
    Expired,
}

/// A run of a workflow.
#[derive(Clone, Debug, Default)]
pub struct Run {
    /// The workflow run's id.
    pub id: String,
    /// The key of the message that started the workflow run.
    pub key: Bytes,
    /// Every journal entry that the run ever had. The index is the entry's number.
    pub entries: Vec<Entry>,
    /// How many journal updates (`Record`) workers have applied to the workflow run.
    pub records: u64,
    /// Maps the id of each received signal to the number of its journal entry, and to the time
    /// after which the id may be forgotten.
    pub signal_ids: BTreeMap<String, (u64, u64)>,
    /// What the run waited for when it was last suspended, and until when.
    pub waiting: (String, u64),
    /// When the workflow run ended, if it has.
    pub ended_ms: Option<u64>,
    /// Whether the workflow run is still retained, and so can be read.
    pub retention: Retention,
    /// For a child run: the partition, workflow and id of the parent's step that started it.
    pub called_by: Option<[String; 3]>,
}

impl Run {
    pub(crate) fn new(id: String, message: &Message, now_ms: u64) -> Self {
        let text = |header| {
            let value = message.values(header).next();
            value.map_or_else(String::new, |text| String::from_utf8_lossy(text).into())
        };
        let mut run = Self {
            id,
            key: message.key.clone(),
            ..Self::default()
        };
        let started = Entry {
            name: match text("quorate-step").as_str() {
                "" => String::new(),
                _ => text("quorate-run"),
            },
            id: text("quorate-seed"),
            value: message.body.clone(),
            ..Entry::of(EntryKind::Started)
        };
        run.push(started, now_ms);
        run
    }

    fn push(&mut self, entry: Entry, time_ms: u64) {
        self.entries.push(Entry { time_ms, ..entry });
    }

    fn has_entry(&self, kind: EntryKind) -> bool {
        self.entries.iter().any(|entry| entry.kind() == kind)
    }

    /// The journal entry that ended the run, if it has ended.
    pub fn ending(&self) -> Option<&Entry> {
        use EntryKind::{Cancelled, Completed, Failed};
        self.entries
            .iter()
            .find(|it| matches!(it.kind(), Completed | Failed | Cancelled))
    }

    fn end(&mut self, last: Entry, now_ms: u64) {
        self.push(last, now_ms);
        self.ended_ms = Some(now_ms);
    }

    /// The run's current journal. If the run was restarted, the journal holds only the signals that
    /// were unread at that time, followed by the later entries.
    pub fn journal(&self) -> Vec<(u64, Entry)> {
        let is_start = |entry: &Entry| entry.kind() == EntryKind::Started;
        let start = self.entries.iter().rposition(is_start).unwrap_or(0) as u64;
        let was_unread =
            |entry: &Entry| entry.kind() == EntryKind::Signal && !(1..start).contains(&entry.link);
        (0..)
            .zip(self.entries.iter().cloned())
            .filter(|(number, entry)| *number >= start || was_unread(entry))
            .collect()
    }

    /// Rejects a new journal entry if the journal has reached its limit on entries or bytes. Only
    /// entries of the kinds that `counts` selects are counted.
    fn check_capacity(
        &self,
        counts: fn(EntryKind) -> bool,
        entries: u64,
        bytes: u64,
    ) -> Result<(), Refusal> {
        let mut journal = self.journal();
        journal.retain(|(_, entry)| counts(entry.kind()));
        let size = journal.iter().map(|(_, entry)| entry.size()).sum();
        for (what, used, limit) in [
            ("entries", journal.len() as u64, entries),
            ("bytes", size, bytes),
        ] {
            if used >= limit {
                let id = self.id.clone();
                return Err(Refusal::JournalFull { id, what, limit });
            }
        }
        Ok(())
    }
}

/// The maximum number of entries and bytes in a workflow run's journal.
fn journal_limits(settings: &QueueSettings) -> (u64, u64) {
    let or = |given: Option<u64>, default| given.filter(|it| *it > 0).unwrap_or(default);
    (
        or(settings.journal_entries, 25_000),
        or(settings.journal_bytes, 64 << 20),
    )
}

impl Queue {
    /// The workflow runs that have not expired, by position.
    pub fn kept_runs(&self) -> impl DoubleEndedIterator<Item = (u64, &Run)> {
        let all = self.runs.iter().map(|(position, run)| (*position, run));
        all.filter(|(_, run)| run.retention == Retention::Kept)
    }

    /// The position of the run with this id.
    pub fn find_run(&self, id: &str) -> Option<u64> {
        let found = self.kept_runs().rfind(|(_, run)| run.id == id);
        found.map(|(position, _)| position)
    }

    fn run_mut(&mut self, position: u64) -> &mut Run {
        self.runs.get_mut(&position).expect("the run exists")
    }

    fn default_sub_mut(&mut self) -> &mut Sub {
        self.subs
            .get_mut("default")
            .expect("a workflow keeps its subscription")
    }

    fn run_retention_ms(&self) -> u64 {
        self.settings
            .keep_runs_ms
            .filter(|it| *it > 0)
            .unwrap_or(7 * 86_400_000)
    }

    fn expiry_ms(&self, run: &Run) -> Option<u64> {
        Some(run.ended_ms? + self.run_retention_ms())
    }

    /// When each finished workflow run expires.
    pub(crate) fn run_expiries(&self) -> impl Iterator<Item = u64> {
        self.kept_runs().filter_map(|(_, run)| self.expiry_ms(run))
    }

    /// Expires the finished workflow runs that are due at `time_ms`: the one at `position`, or else
    /// all. Returns false if there is none.
    pub(crate) fn expire_runs(&mut self, time_ms: u64, position: Option<u64>) -> bool {
        let is_due = |(at, run): &(u64, &Run)| {
            self.expiry_ms(run) == Some(time_ms) && position.is_none_or(|wanted| wanted == *at)
        };
        let due = Vec::from_iter(self.kept_runs().filter(is_due).map(|(at, _)| at));
        for at in &due {
            self.run_mut(*at).retention = Retention::Expiring;
        }
        !due.is_empty()
    }

    /// Postpones a finished workflow run's expiry while its unread signals cannot be forwarded.
    /// Returns false if the run has no unread signal left to forward.
    pub(crate) fn postpone_run_expiry(&mut self, position: u64, now_ms: u64) -> bool {
        let run = self.run_mut(position);
        run.ended_ms = Some(now_ms);
        run.entries
            .iter()
            .any(|entry| entry.is_unread() && !entry.is_forwarded)
    }

    /// Appends a journal entry that does not come from the workflow run's worker, such as a signal,
    /// and wakes the run.
    fn deliver_entry(&mut self, position: u64, entry: Entry, now_ms: u64) {
        let is_urgent = matches!(entry.kind(), EntryKind::Cancel | EntryKind::Resume);
        self.run_mut(position).push(entry, now_ms);
        self.wake(position, is_urgent);
    }

    /// Makes a suspended run ready. With `is_urgent` (a cancel or resume), also ends a backoff
    /// after a failure, or redrives a parked run.
    fn wake(&mut self, position: u64, is_urgent: bool) {
        let sub = self.default_sub_mut();
        let row = sub.row_mut(position);
        match row.at {
            At::Retrying { .. } if is_urgent || row.attempt == 1 => row.at = At::Ready,
            At::Parked { .. } if is_urgent => drop(sub.redrive(&[position], Vec::new())),
            _ => {}
        }
    }

    /// Ends the workflow runs whose queue message has finished without a worker recording the run's
    /// end.
    fn end_finished_runs(&mut self, now_ms: u64) {
        for (position, run) in self
            .runs
            .iter_mut()
            .filter(|(_, run)| run.ended_ms.is_none())
        {
            let row = self.subs["default"].row(*position);
            let (kind, error) = match row.outcome {
                _ if row.at != At::Done => continue,
                Some(EventKind::Acknowledged) => (EntryKind::Completed, ""),
                _ => (EntryKind::Cancelled, "cancelled without undo"),
            };
            let last = Entry {
                error: error.into(),
                ..Entry::of(kind)
            };
            run.end(last, now_ms);
        }
    }
}

impl Naive {
    /// Ends the workflow runs whose messages have finished, and collects the outcomes of finished
    /// steps.
    pub(crate) fn collect_finished(&mut self) {
        for queue in self.queues.values_mut() {
            queue.end_finished_runs(self.now_ms);
        }
        self.collect_outcomes();
    }

    /// Does the background work for workflows, after a Raft entry's commands.
    pub(crate) fn finish_workflows(&mut self) {
        self.collect_finished();
        self.send_outcomes();
        while let Some(step) = take_step(&mut self.told, |step| step.kind == Kind::Unread) {
            if self.forward_unread_signals(step).is_none() {
                self.record_mismatch(format!("{step:?} forwards no unread signal"));
            }
        }
        let runs = self
            .queues
            .values_mut()
            .flat_map(|queue| queue.runs.values_mut());
        runs.filter(|run| run.retention == Retention::Expiring)
            .for_each(|run| run.retention = Retention::Expired);
    }

    fn forward_unread_signals(&mut self, step: Step) -> Option<()> {
        let (path, queue) = self.queues.iter_mut().find(|(_, it)| it.id == step.queue)?;
        let (namespace, workflow) = parts(path);
        let target = queue.default_sub_mut().forward.dropped.clone();
        let run = queue.runs.get_mut(&step.first)?;
        run.ended_ms?;
        let signal = run.entries.get_mut(step.end as usize)?;
        if target.is_empty()
            || !signal.is_unread()
            || std::mem::replace(&mut signal.is_forwarded, true)
        {
            return None;
        }
        let id = if step.first == 0 {
            &signal.argument
        } else {
            &run.id
        };
        let header = |name: &str, value: String| Header {
            name: name.into(),
            value: value.into(),
        };
        let message = Message {
            key: id.clone().into(),
            headers: vec![
                header("quorate-run", format!("{workflow}/{id}")),
                header("quorate-signal", signal.name.clone()),
            ],
            body: signal.value.clone(),
            content_type: "application/json".into(),
            ..Message::default()
        };
        let way = Way::to_partition_zero(namespace, Cargo::Unplaced, &target);
        self.send_parcel(Parcel::new(way, vec![message.encode_to_vec().into()]));
        Some(())
    }
}
