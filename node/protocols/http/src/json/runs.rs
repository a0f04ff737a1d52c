//! Workflow runs and their timelines, in JSON.

use quorate_machine::command::Entry;
use quorate_machine::read::{RunDetails, RunInfo};
use quorate_terms::failure;
use quorate_terms::workflows::{self, Cursor, EntryKind, Page};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::values::{Time, encode_key, json_or_base64, unless_default};
use crate::problem::{Problem, Result};

/// - `queued`: it waits for a worker, or for an earlier run with its key.
/// - `waiting`: it waits for a time, an event, a step on a queue or a retry.
/// - `parked`: it needs to be resumed or cancelled.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    Queued,
    Running,
    Waiting,
    Parked,
    Failed,
    Cancelled,
    Completed,
}

impl RunState {
    /// In the order of [`workflows::RunState::ALL`].
    const ALL: [Self; 7] = [
        Self::Queued,
        Self::Running,
        Self::Waiting,
        Self::Parked,
        Self::Failed,
        Self::Cancelled,
        Self::Completed,
    ];

    pub fn stored(self) -> workflows::RunState {
        workflows::RunState::ALL[self as usize]
    }
}

/// A run of a workflow.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Run {
    /// The run's id; `@PARTITION.POSITION` if it was started without one.
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// Set in a partitioned workflow.
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    state: RunState,
    started_at: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    ended_at: Option<Time>,
    /// What a `waiting` run waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    waiting_for: Option<String>,
    /// The latest time at which a `waiting` run continues.
    #[serde(skip_serializing_if = "Option::is_none")]
    wakes_at: Option<Time>,
    /// Why it failed, is parked or is retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The name of the worker that executes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    worker: Option<String>,
    /// How many of its signals it has not consumed.
    unread: u64,
    cancel_requested: bool,
    /// In a list: pass it as `after` to continue after this run.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
}

impl Run {
    pub fn of(run: RunInfo, partition: Option<u32>, cursor: Option<Cursor>) -> Self {
        let (key, key_base64) = encode_key(&run.key);
        Self {
            id: run.id,
            key,
            key_base64,
            partition,
            state: RunState::ALL[run.state as usize],
            started_at: Time(run.started_ms),
            ended_at: Time::unless_zero(run.ended_ms),
            waiting_for: unless_default(run.waiting_for),
            wakes_at: Time::unless_zero(run.wakes_ms),
            error: unless_default(run.error),
            worker: unless_default(run.worker),
            unread: run.unread,
            cancel_requested: run.is_cancelled,
            cursor: cursor.map(|cursor| cursor.to_string()),
        }
    }
}

/// A run with a page of its journal. Values that are not JSON appear in Base64.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RunTimeline {
    #[serde(flatten)]
    run: Run,
    /// The result of a `completed` run.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Value, required = false))]
    result: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_base64: Option<String>,
    /// The stack trace of its error.
    #[serde(skip_serializing_if = "Option::is_none")]
    stack: Option<String>,
    /// For a `queued` run: the earlier run with its key that it waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    behind: Option<String>,
    /// How many workers the workflow has in the run's partition.
    workers: u32,
    timeline: Vec<TimelineEntry>,
    /// The `from` of the timeline's next page; absent at its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
}

/// An entry of a run's journal.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct TimelineEntry {
    number: u64,
    at: Time,
    /// Such as `started`, `step_done`, `called`, `waiting` or `signal`.
    kind: String,
    /// An operation with its occurrence, such as `reserve#2`, the name of an event or a patch, or
    /// the parent of a run that starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// An input, a result or a signal's value.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Value, required = false))]
    value: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The first characters of a step's argument.
    #[serde(skip_serializing_if = "Option::is_none")]
    argument: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stack: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    attempt: Option<u32>,
    /// The length of a wait or a backoff.
    #[serde(skip_serializing_if = "Option::is_none")]
    duration_ms: Option<u64>,
    /// The queue of a step's message, or the workflow of a child run.
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<String>,
    /// The id of the step's message, the child run or the signal.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    /// Set for a signal that the run has not consumed.
    #[serde(skip_serializing_if = "Option::is_none")]
    unread: Option<bool>,
}

impl RunTimeline {
    pub fn of(found: RunDetails, partition: Option<u32>) -> Self {
        let (result, result_base64) = json_or_base64(&found.result);
        Self {
            run: Run::of(found.run, partition, None),
            result,
            result_base64,
            stack: unless_default(found.stack),
            behind: unless_default(found.behind),
            workers: found.workers,
            timeline: found
                .entries
                .into_iter()
                .map(|(number, entry)| TimelineEntry::of(number, entry))
                .collect(),
            next: (found.next < found.end).then_some(found.next),
        }
    }
}

impl TimelineEntry {
    fn of(number: u64, entry: Entry) -> Self {
        let (value, value_base64) = json_or_base64(&entry.value);
        let (error, stack) = failure::split(&entry.error);
        Self {
            number,
            at: Time(entry.time_ms),
            kind: EntryKind::from_number(entry.kind).as_str().into(),
            unread: unless_default(entry.is_unread()),
            error: unless_default(error.into()),
            stack: unless_default(stack.into()),
            name: unless_default(entry.name),
            value,
            value_base64,
            argument: unless_default(entry.argument),
            attempt: unless_default(entry.attempt),
            duration_ms: entry.duration_ms,
            queue: unless_default(entry.queue),
            id: unless_default(entry.id),
        }
    }
}

/// A page of runs: unfinished ones oldest first, then failed, cancelled and completed ones newest
/// first.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Runs {
    /// A page may be short, or even empty, although more follow.
    runs: Vec<Run>,
    /// The `after` of the next page; absent at the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    counts: RunCounts,
    /// With `partial`: the partitions that did not answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unavailable_partitions: Vec<u32>,
}

/// The number of all runs in each state.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct RunCounts {
    queued: u64,
    running: u64,
    waiting: u64,
    parked: u64,
    failed: u64,
    cancelled: u64,
    completed: u64,
}

/// A page of runs, and the counts in the order of [`workflows::RunState::ALL`].
pub type Listed = (Page<Run>, [u64; 7]);

impl Runs {
    pub fn of(listed: Listed, unavailable_partitions: Vec<u32>) -> Self {
        let (
            page,
            [
                queued,
                running,
                waiting,
                parked,
                failed,
                cancelled,
                completed,
            ],
        ) = listed;
        Self {
            runs: page.runs.into_iter().map(|(_, run)| run).collect(),
            next: page.next.map(|next| next.to_string()),
            unavailable_partitions,
            counts: RunCounts {
                queued,
                running,
                waiting,
                parked,
                failed,
                cancelled,
                completed,
            },
        }
    }

    /// Converts the JSON form back to a page of runs and the counts by state: the reverse of
    /// [`Self::of`].
    pub fn into_listed(self) -> Result<Listed> {
        let parse = |text: &str| text.parse::<Cursor>().map_err(Problem::internal);
        let with_cursor = |run: Run| Ok((parse(run.cursor.as_deref().unwrap_or_default())?, run));
        let page = Page {
            runs: self
                .runs
                .into_iter()
                .map(with_cursor)
                .collect::<Result<_>>()?,
            next: self.next.as_deref().map(parse).transpose()?,
        };
        let RunCounts {
            queued,
            running,
            waiting,
            parked,
            failed,
            cancelled,
            completed,
        } = self.counts;
        Ok((
            page,
            [
                queued, running, waiting, parked, failed, cancelled, completed,
            ],
        ))
    }
}
