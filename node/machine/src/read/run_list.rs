//! Lists and counts the runs of a workflow in one partition.

use prost::Message as _;
use quorate_terms::partitions::split;
use quorate_terms::workflows::{Cursor, Page, RunState};

use super::error::ReadError;
use super::peek::{State, peek_range};
use super::runs::{Found, RunInfo, find_workflow, to_run_info};
use crate::message::Message;
use crate::store::{Read, StoreError};
use crate::tables::key::Fields;
pub use crate::tables::row::Endings;
use crate::tables::row::{Queue, Sub, Workflow};
use crate::tables::{Key, RunId, chunk, key};
use crate::workflows::journal;

/// How many runs a workflow has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunCounts {
    /// The number of workflow runs in each state of [`RunState::ALL`]. Finished runs count only
    /// while they are retained.
    pub by_state: [u64; RunState::ALL.len()],
    /// Counts of all workflow runs that have ever finished, including those no longer retained.
    pub total: Endings,
    /// The total number of signals that were never consumed by their runs.
    pub unread_signals: u64,
}

impl RunCounts {
    pub(super) fn of(workflow: &Workflow, queue: &Queue, sub: &Sub) -> Self {
        let begun = sub.leased + sub.retrying + sub.parked;
        let queued = sub.length(queue).saturating_sub(begun);
        let Endings {
            completed,
            failed,
            cancelled,
        } = workflow.kept;
        Self {
            by_state: [
                queued,
                sub.leased,
                sub.retrying,
                sub.parked,
                failed,
                cancelled,
                completed,
            ],
            total: workflow.total,
            unread_signals: workflow.unread_signals,
        }
    }
}

/// Counts the runs of a workflow in one partition.
pub fn run_counts(
    store: &impl Read,
    namespace: &str,
    workflow: &str,
) -> Result<RunCounts, ReadError> {
    let found = find_workflow(store, namespace, workflow)?;
    Ok(RunCounts::of(&found.workflow, &found.queue, &found.sub))
}

/// Lists at most `count` workflow runs after the paging cursor, only those in `state` if it is
/// given. Also counts all runs. A call reads a bounded number of rows, so a page may be short.
pub fn runs(
    store: &impl Read,
    namespace: &str,
    workflow: &str,
    state: Option<RunState>,
    after: Option<Cursor>,
    count: usize,
) -> Result<(Page<RunInfo>, RunCounts), ReadError> {
    let found = find_workflow(store, namespace, workflow)?;
    let mut list = List {
        partition: split(namespace).1.unwrap_or(0),
        count,
        page: Page {
            runs: Vec::new(),
            next: None,
        },
    };
    for section in 0..=RunState::Completed.section() {
        let is_wanted = state.is_none_or(|state| state.section() == section);
        if !is_wanted || list.page.next.is_some() || after.is_some_and(|it| it.section > section) {
            continue;
        }
        let start = list.start_after(after.filter(|after| after.section == section));
        match section {
            0 => list.add_unfinished(store, &found, state, start)?,
            _ => list.add_finished(store, &found, section, start)?,
        }
    }
    Ok((
        list.page,
        RunCounts::of(&found.workflow, &found.queue, &found.sub),
    ))
}

/// Where a listing of workflow runs resumes in this partition: the lowest sort key and position
/// after the paging cursor.
#[derive(Clone, Copy, Default)]
struct Start {
    order: u64,
    position: u64,
}

struct List {
    partition: u32,
    count: usize,
    page: Page<RunInfo>,
}

impl List {
    fn start_after(&self, after: Option<Cursor>) -> Start {
        let Some(Cursor {
            order,
            partition,
            position,
            ..
        }) = after
        else {
            return Start::default();
        };
        match self.partition.cmp(&partition) {
            std::cmp::Ordering::Less => Start {
                order: order.saturating_add(1),
                position: 0,
            },
            std::cmp::Ordering::Equal => Start {
                order,
                position: position.saturating_add(1),
            },
            std::cmp::Ordering::Greater => Start { order, position: 0 },
        }
    }

    fn cursor(&self, section: u8, order: u64, position: u64) -> Cursor {
        let partition = self.partition;
        Cursor {
            section,
            order,
            partition,
            position,
        }
    }

    fn add_unfinished(
        &mut self,
        store: &impl Read,
        found: &Found,
        state: Option<RunState>,
        start: Start,
    ) -> Result<(), ReadError> {
        let queue = found.id.queue;
        let from = match start.position {
            0 => chunk::at_time(store, queue, start.order, 0, found.queue.next_position)?,
            position => position,
        };
        // A workflow run that is parked only because an earlier run of its key is parked counts as
        // queued.
        let may_match = |message: State| match state {
            None => message != State::Done,
            Some(RunState::Queued) => matches!(message, State::Ready | State::Parked),
            Some(RunState::Running) => message == State::Leased,
            Some(RunState::Waiting) => message == State::Retrying,
            Some(_) => message == State::Parked,
        };
        let positions = from..found.queue.next_position;
        let count = self.count as u32;
        let (messages, next) =
            peek_range(store, found.id, &found.sub, positions, count, may_match)?;
        for peeked in messages {
            let position = peeked.position;
            let started_ms = peeked.published_at_ms;
            let header =
                journal::read_header(store, RunId { queue, position })?.unwrap_or_else(|| {
                    let message = Message::decode(peeked.message.clone()).unwrap_or_default();
                    journal::journal_from_message(&found.workflow, position, started_ms, message).0
                });
            let run = to_run_info(&header, position, Some(&peeked));
            if state.is_none_or(|state| state == run.state) {
                self.page
                    .runs
                    .push((self.cursor(0, started_ms, position), run));
            }
        }
        if next != 0 {
            let chunk = chunk::at_or_after(store, queue, next)?;
            self.page.next = chunk.map(|chunk| self.cursor(0, chunk.published_at_ms(), next - 1));
        }
        Ok(())
    }

    fn add_finished(
        &mut self,
        store: &impl Read,
        found: &Found,
        section: u8,
        start: Start,
    ) -> Result<(), StoreError> {
        let queue = found.id.queue;
        let end = key::finished_runs(queue, section).end();
        let position = start.position;
        let mut from = key::finished_run(RunId { queue, position }, section, start.order);
        while let Some((place, _)) = store.first(&from, &end)? {
            if self.page.runs.len() >= self.count {
                self.page.next = self.page.runs.last().map(|(cursor, _)| *cursor);
                break;
            }
            let mut fields = Fields::of(&place);
            let position = fields.u64()?;
            let cursor = self.cursor(section, fields.u64()?, position);
            let header =
                journal::read_header(store, RunId { queue, position })?.unwrap_or_default();
            self.page
                .runs
                .push((cursor, to_run_info(&header, position, None)));
            from = Key::read(&place)?.next();
        }
        Ok(())
    }
}
