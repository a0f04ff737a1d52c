//! What the server reports of workflow runs.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::v1;
use quorate_terms::failure;
pub use quorate_terms::workflows::EntryKind;
use quorate_terms::workflows::RunState;

use crate::error::Error;

/// A workflow run. Times are in Unix milliseconds (cluster clock).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunInfo {
    /// Its id. A run that was started without an id gets one of the form `@PARTITION.POSITION`.
    pub id: String,
    /// Its key; may be empty.
    pub key: Bytes,
    /// Its partition, if the workflow has partitions.
    pub partition: Option<u32>,
    /// Its state.
    pub state: RunState,
    /// When it was started.
    pub started_at_ms: u64,
    /// When it ended.
    pub ended_at_ms: Option<u64>,
    /// What the run waits for, in the state `Waiting`.
    pub waiting_for: Option<String>,
    /// While the run is `Waiting`: the time by which it will wake up.
    pub wakes_at_ms: Option<u64>,
    /// Why it failed, is parked or is retried.
    pub error: Option<String>,
    /// The name of the worker that executes it.
    pub worker: Option<String>,
    /// The number of signals that the run has received but not consumed.
    pub unread: u64,
    /// Whether it was asked to cancel.
    pub cancel_requested: bool,
}

/// A run with its outcome and its journal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunDetails {
    /// The run.
    pub run: RunInfo,
    /// Its result as JSON, in the state `Completed`.
    pub result: Option<Bytes>,
    /// The stack trace of its error.
    pub stack: Option<String>,
    /// In the state `Queued`: the earlier run with the same key that this one waits for.
    pub behind: Option<String>,
    /// How many workers the workflow has in the run's partition.
    pub workers: u32,
    /// Its journal since its latest start.
    pub timeline: Vec<TimelineEntry>,
}

/// An entry of a run's journal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimelineEntry {
    /// Its number, from 0.
    pub number: u64,
    /// When it was appended, in Unix milliseconds (cluster clock).
    pub at_ms: u64,
    /// What happened.
    pub kind: EntryKind,
    /// The subject of the journal entry. For an operation, this is its name and occurrence number,
    /// such as `reserve#2`. Otherwise it names an event, a patch, or the run's parent.
    pub name: Option<String>,
    /// An input, a result or a signal's value, as JSON.
    pub value: Option<Bytes>,
    /// The first bytes of a step's argument, for display.
    pub argument: Option<String>,
    /// The error message, if the entry records a failure.
    pub error: Option<String>,
    /// The stack trace of that failure.
    pub stack: Option<String>,
    /// A step's attempt, from 1.
    pub attempt: Option<u32>,
    /// The length of a wait or a backoff.
    pub duration: Option<Duration>,
    /// The queue of a step's message, or the workflow of a child.
    pub queue: Option<String>,
    /// The id of a step's message, a child run or a signal.
    pub id: Option<String>,
    /// Whether it is a signal that the run has not consumed.
    pub is_unread: bool,
}

/// A page of a workflow's runs: unfinished ones, oldest first, and then failed, cancelled and
/// completed ones, newest first.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunPage {
    /// The runs. A page may be short, or even empty, although more follow.
    pub runs: Vec<RunInfo>,
    /// Where the list continues; `None` at its end.
    pub next: Option<String>,
    /// The number of all runs in each state.
    pub counts: Vec<(RunState, u64)>,
}

fn non_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

impl RunInfo {
    pub(super) fn from_wire(run: v1::Run, partition: Option<u32>) -> Result<Self, Error> {
        let unknown = || Error::Protocol(format!("a run has the unknown state {}", run.state));
        Ok(Self {
            state: RunState::from_number(run.state).ok_or_else(unknown)?,
            id: run.id,
            key: run.key,
            partition,
            started_at_ms: run.started_ms,
            ended_at_ms: non_default(run.ended_ms),
            waiting_for: non_default(run.waiting_for),
            wakes_at_ms: non_default(run.wakes_ms),
            error: non_default(run.error),
            worker: non_default(run.worker),
            unread: run.unread,
            cancel_requested: run.cancel_requested,
        })
    }
}

impl RunDetails {
    pub(super) fn from_wire(
        found: v1::ShowRunResponse,
        partition: Option<u32>,
    ) -> Result<Self, Error> {
        Ok(Self {
            run: RunInfo::from_wire(found.run.unwrap_or_default(), partition)?,
            result: non_default(found.result),
            stack: non_default(found.stack),
            behind: non_default(found.behind),
            workers: found.workers,
            timeline: found
                .entries
                .into_iter()
                .map(TimelineEntry::from_wire)
                .collect(),
        })
    }

    /// Returns the journal entries of pending steps. A step is pending if its message was published
    /// and no outcome is recorded yet.
    pub fn open_calls(&self) -> Vec<&TimelineEntry> {
        let mut open = std::collections::BTreeMap::new();
        for entry in &self.timeline {
            match entry.kind {
                EntryKind::Called => open.insert(&entry.name, entry),
                EntryKind::Returned | EntryKind::Rejected | EntryKind::Missing => {
                    open.remove(&entry.name)
                }
                _ => None,
            };
        }
        let mut open = Vec::from_iter(open.into_values());
        open.sort_by_key(|entry| entry.number);
        open
    }
}

impl TimelineEntry {
    fn from_wire(entry: v1::JournalEntry) -> Self {
        let kind = EntryKind::from_number(entry.kind);
        let (error, stack) = failure::split(&entry.error);
        Self {
            number: entry.number,
            at_ms: entry.time_ms,
            kind,
            name: non_default(entry.name),
            value: non_default(entry.value),
            argument: non_default(entry.argument),
            error: non_default(error.into()),
            stack: non_default(stack.into()),
            attempt: non_default(entry.attempt),
            duration: entry.duration_ms.map(Duration::from_millis),
            queue: non_default(entry.queue),
            id: non_default(entry.id),
            is_unread: kind == EntryKind::Signal && entry.link == 0,
        }
    }
}
