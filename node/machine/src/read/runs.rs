//! Reads a workflow run and its journal.

use bytes::Bytes;
use quorate_terms::workflows::RunState;

use super::error::ReadError;
use super::peek::{self, Peeked, State};
use super::rows::find;
use crate::command::{Entry, Settings};
use crate::limits::{PEEK_BYTES_MAX, PEEK_ROWS_MAX};
use crate::lookup;
use crate::reply::Refusal;
use crate::store::{Read, StoreError};
use crate::subs::{lanes, runs};
use crate::tables::row::{self, Journal, Queue, Sub, Workflow};
use crate::tables::{Failure, LaneId, RunId, SubId, Table, key, time};
use crate::workflows::journal;
use crate::workflows::settings::Limits;

/// The maximum number of parked workflow runs to search for the one that blocks a key.
const PARKED_SEARCH_MAX: usize = 1000;
/// How long a deployment may take. Workers with the old code may still be running for this long
/// after a run first takes a patch (a versioned change to a workflow's code).
const DEPLOYMENT_MS: u64 = 3_600_000;

/// A workflow run, without its journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunInfo {
    /// The workflow run's id.
    pub id: String,
    /// The run's key; may be empty. Runs with the same key execute one at a time.
    pub key: Bytes,
    /// The position of the run's message in the workflow's queue.
    pub position: u64,
    /// The workflow run's state.
    pub state: RunState,
    /// When the run was started.
    pub started_ms: u64,
    /// When the run ended; 0 while it is unfinished.
    pub ended_ms: u64,
    /// In the state `Waiting`: what the run waits for.
    pub waiting_for: String,
    /// In the state `Waiting`: when the run is ready again, or 0 if only a new journal entry wakes
    /// it.
    pub wakes_ms: u64,
    /// Why the run failed, was parked or is being retried.
    pub error: String,
    /// The label of the consumer that executes the run.
    pub worker: String,
    /// How many signals the run has received but not consumed.
    pub unread: u64,
    /// Whether the run was asked to cancel.
    pub is_cancelled: bool,
}

/// A workflow run, with a page of its journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunDetails {
    /// The workflow run's summary.
    pub run: RunInfo,
    /// The run's result, in the state `Completed`.
    pub result: Bytes,
    /// The stack trace of the run's error; may be empty.
    pub stack: String,
    /// In the state `Queued`: the id of the earlier run with the same key that this run waits for;
    /// may be empty.
    pub behind: String,
    /// The journal entries with their numbers. Entries from before the latest restart are omitted,
    /// except for signals that were unread at the restart.
    pub entries: Vec<(u64, Entry)>,
    /// The number of the journal entry at which the next page begins.
    pub next: u64,
    /// The number after the journal's last entry.
    pub end: u64,
    /// How many `Record` commands workers have applied to the run. The next one must carry this as
    /// its [`Record::sequence`](crate::command::Record::sequence).
    pub records: u64,
    /// The replicated time of this read. No later journal entry has an earlier time.
    pub now_ms: u64,
    /// The workflow's limits.
    pub limits: Limits,
    /// The settings of the workflow's subscription.
    pub settings: Settings,
    /// How many workers the workflow has.
    pub workers: u32,
    /// The patches (versioned code changes) that other runs had taken at least an hour before this
    /// run started.
    pub earlier_patches: Vec<String>,
}

/// The rows of a workflow that a query has looked up in one partition.
pub(super) struct Found {
    pub(super) id: SubId,
    pub(super) queue: Queue,
    pub(super) sub: Sub,
    pub(super) workflow: Workflow,
}

fn workflow_row(store: &impl Read, namespace: &str, name: &str) -> Result<Workflow, ReadError> {
    let (id, _) = lookup::whole_queue(store, namespace, name)?;
    let workflow = super::rows::queue_row(store, id)?.workflow;
    Ok(*workflow.ok_or_else(|| Refusal::not_a_workflow(name))?)
}

/// Checks that the queue exists and is a workflow, partitioned or not.
pub fn require_workflow(store: &impl Read, namespace: &str, name: &str) -> Result<(), ReadError> {
    workflow_row(store, namespace, name).map(drop)
}

pub(super) fn find_workflow(
    store: &impl Read,
    namespace: &str,
    name: &str,
) -> Result<Found, ReadError> {
    let workflow = workflow_row(store, namespace, name)?;
    let (id, queue, sub) = find(store, namespace, name, "")?;
    Ok(Found {
        id,
        queue,
        sub,
        workflow,
    })
}

/// Reads the latest workflow run with an id, and at most `count` of its journal entries from the
/// number `from` on. A page may be short. Refused if there is no such run.
pub fn run(
    store: &impl Read,
    namespace: &str,
    workflow: &str,
    id: &str,
    from: u64,
    count: usize,
) -> Result<RunDetails, ReadError> {
    let found = find_workflow(store, namespace, workflow)?;
    let run = journal::find(store, found.id.queue, &found.workflow, found.sub.cursor, id)?;
    let run = run.ok_or_else(|| Refusal::UnknownRun {
        workflow: workflow.into(),
        id: id.into(),
    })?;
    read_details(store, &found, run, from, count)
}

/// Reads a workflow run and its journal like [`run`], but finds the run by its message's position.
pub fn run_at(
    store: &impl Read,
    namespace: &str,
    workflow: &str,
    position: u64,
    from: u64,
    count: usize,
) -> Result<RunDetails, ReadError> {
    let found = find_workflow(store, namespace, workflow)?;
    let run = RunId {
        queue: found.id.queue,
        position,
    };
    if !journal::is_unfinished(store, run, found.sub.cursor)?
        && journal::read_header(store, run)?.is_none()
    {
        let workflow = workflow.into();
        let id = format!("at position {position}");
        return Err(Refusal::UnknownRun { workflow, id }.into());
    }
    read_details(store, &found, run, from, count)
}

fn read_details(
    store: &impl Read,
    found: &Found,
    run: RunId,
    from: u64,
    count: usize,
) -> Result<RunDetails, ReadError> {
    let (header, entries, next) = match journal::read_header(store, run)? {
        Some(header) => {
            let (entries, next) = read_entries(store, run, &header, from, count)?;
            (header, entries, next)
        }
        None => {
            let (header, started) = journal::initial_journal(store, run, &found.workflow)?;
            let entries = Vec::from_iter((from == 0 && count > 0).then_some((0, started)));
            let next = from.max(entries.len() as u64);
            (Journal { next: 1, ..header }, entries, next)
        }
    };
    let (message, last) = match header.final_state() {
        None => (
            peek::peek_unfinished(store, found.id, &found.sub, run.position)?,
            None,
        ),
        Some(_) => (
            None,
            row::get::<Entry>(store, &key::journal_entry(run, header.last))?,
        ),
    };
    let last = last.unwrap_or_default();
    let stack = match message.as_ref().and_then(current_failure) {
        Some(failure) => &failure.stack,
        None => quorate_terms::failure::split(&last.error).1,
    };
    let now_ms = time::now_ms(store)?;
    let info = to_run_info(&header, run.position, message.as_ref());
    let patches = found.queue.workflow.iter().flat_map(|it| &it.patches);
    let earlier_patches =
        patches.filter(|patch| patch.since_ms + DEPLOYMENT_MS <= header.started_ms);
    Ok(RunDetails {
        stack: stack.into(),
        result: last.value,
        behind: match info.state == RunState::Queued && !info.key.is_empty() {
            true => find_blocking_run_id(store, found, run.position)?,
            false => String::new(),
        },
        run: info,
        entries,
        next,
        end: header.next,
        records: header.records,
        now_ms,
        limits: Limits::of(&found.queue.settings),
        settings: found.sub.settings,
        workers: found.sub.consumers,
        earlier_patches: earlier_patches.map(|patch| patch.name.clone()).collect(),
    })
}

fn read_entries(
    store: &impl Read,
    run: RunId,
    header: &Journal,
    from: u64,
    count: usize,
) -> Result<(Vec<(u64, Entry)>, u64), StoreError> {
    let end = key::journal_entries(run).end();
    let mut found = Vec::new();
    let mut next = from;
    let mut bytes = 0;
    for _ in 0..PEEK_ROWS_MAX {
        if found.len() >= count || bytes >= PEEK_BYTES_MAX || next >= header.next {
            break;
        }
        let Some((place, value)) = store.first(&key::journal_entry(run, next), &end)? else {
            break;
        };
        let number = key::last_u64(&place)?;
        next = number + 1;
        bytes += value.len();
        let entry = row::decode(&place, value)?;
        if header.needs(number, &entry) {
            found.push((number, entry));
        }
    }
    Ok((found, next))
}

/// The failure that caused a workflow run to be parked or retried. `None` if the run has made
/// progress since, even though its old failures stay stored.
fn current_failure(message: &Peeked) -> Option<&Failure> {
    let is_parked = message.state == State::Parked && !message.with_key;
    message
        .failures
        .last()
        .filter(|_| is_parked || message.attempt > 1)
}

/// Builds a run's summary from its journal header. `message` is the run's queue message, if the run
/// is unfinished.
pub(super) fn to_run_info(header: &Journal, position: u64, message: Option<&Peeked>) -> RunInfo {
    let mut info = RunInfo {
        id: header.id.clone(),
        key: header.key.clone(),
        position,
        state: header.final_state().unwrap_or(RunState::Queued),
        started_ms: header.started_ms,
        ended_ms: header.ended_ms,
        waiting_for: String::new(),
        wakes_ms: 0,
        error: header.error.clone(),
        worker: String::new(),
        unread: header.unread,
        is_cancelled: header.is_cancelled,
    };
    let Some(message) = message else { return info };
    info.error = current_failure(message).map_or_else(String::new, |it| it.reason.clone());
    match message.state {
        State::Leased => {
            info.state = RunState::Running;
            info.worker.clone_from(&message.consumer);
        }
        State::Parked if !message.with_key => info.state = RunState::Parked,
        State::Retrying if message.attempt > 1 => {
            info.state = RunState::Waiting;
            info.waiting_for = format!("attempt {} of its code", message.attempt);
            info.wakes_ms = message.due_at_ms;
        }
        State::Retrying => {
            info.state = RunState::Waiting;
            info.waiting_for.clone_from(&header.waiting_for);
            info.wakes_ms = header.until_ms;
        }
        _ => {}
    }
    info
}

/// The id of the workflow run that blocks the run at `position` because both have the same key.
/// Empty if there is none.
fn find_blocking_run_id(
    store: &impl Read,
    found: &Found,
    position: u64,
) -> Result<String, StoreError> {
    let queue = found.id.queue;
    let lane = LaneId {
        sub: found.id,
        lane: lanes::lane_at(store, queue, position)?,
    };
    let first = match lanes::is_parked(store, lane)? {
        true => first_parked_in_lane(store, lane)?,
        false => lanes::first_position(store, lane)?,
    };
    let Some(position) = first.filter(|first| *first != position) else {
        return Ok(String::new());
    };
    let (header, _) = journal::initial_journal(store, RunId { queue, position }, &found.workflow)?;
    Ok(header.id)
}

fn first_parked_in_lane(store: &impl Read, lane: LaneId) -> Result<Option<u64>, StoreError> {
    let end = key::of_sub(Table::ParkedRun, lane.sub).end();
    let mut from = 0;
    let mut searched = 0;
    while searched < PARKED_SEARCH_MAX
        && let Some((place, _)) = store.first(&key::parked_run(lane.sub, from), &end)?
        && let Some(run) = runs::get(store, lane.sub, key::last_u64(&place)?)?
    {
        let count = run.count.min(PARKED_SEARCH_MAX as u64);
        let all = lanes::lanes_in_range(store, lane.sub.queue, run.first, run.first + count)?;
        searched += all.len();
        if let Some((position, _)) = all.into_iter().find(|(_, of)| *of == lane.lane) {
            return Ok(Some(position));
        }
        from = run.end();
    }
    Ok(None)
}
