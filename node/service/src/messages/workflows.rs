//! Reads workflow runs, and waits for their progress. Runs are changed through transactions.

use std::time::Duration;

use quorate_machine::command::Permission;
use quorate_machine::read::{self, RunCounts, RunDetails, RunInfo};
use quorate_machine::reply::Refusal;
use quorate_storage::state::StateReader;
use quorate_terms::workflows::{Cursor, PAGE_MAX, Page, RunState};
use tokio::time::Instant;

use super::kv::WAIT_MS_MAX;
use crate::access::{Need, Subject};
use crate::error::{Overload, QueryError, Unavailable};
use crate::{Context, Service};

/// How often a waiting call reads the workflow run again. Polling is needed because deleting a run
/// wakes no watchers.
const RECHECK: Duration = Duration::from_secs(1);

/// What to read of a workflow run.
#[derive(Clone, Debug, Default)]
pub struct RunQuery {
    /// The workflow's queue.
    pub workflow: String,
    /// The run's id.
    pub id: String,
    /// The number of the first journal entry to return.
    pub from: u64,
    /// The maximum number of entries.
    pub limit: u32,
    /// How long to wait until the run has ended or is parked.
    pub wait_ms: u64,
    /// Whether the wait also ends once the journal has the entry numbered `from`.
    pub until_entry: bool,
    /// Selects the run by the position of its message. 0 means that `id` selects it.
    pub position: u64,
}

impl RunQuery {
    fn is_answered_by(&self, found: &RunDetails) -> bool {
        let state = found.run.state;
        state.is_finished()
            || state == RunState::Parked
            || self.until_entry && found.end > self.from
    }
}

impl Service {
    /// Reads a run and a page of its journal. First waits up to `query.wait_ms` for the run to end
    /// or be parked, or for the journal entry that the query awaits.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn show_run(
        &self,
        context: &Context,
        query: &RunQuery,
    ) -> Result<RunDetails, QueryError> {
        Refusal::unless_at_most("wait_ms", query.wait_ms, WAIT_MS_MAX, "ms")?;
        Refusal::unless_at_most("limit", query.limit, PAGE_MAX, "entries")?;
        let subject = Subject::Queue(&query.workflow);
        // Accept `consume` permission in place of `peek`, because a worker must read the journal to
        // replay it.
        let need = Some(Need::To(Permission::Consume, subject))
            .filter(|need| context.permit(*need).is_ok())
            .unwrap_or(Need::To(Permission::Peek, subject));
        let shard = self.shard(context)?.clone();
        let deadline = Instant::now() + Duration::from_millis(query.wait_ms);
        let add_watch = || match query.until_entry {
            true => shard.hub.watch_journal(context.owner(), &query.id),
            false => shard.hub.watch_status(context.owner(), &query.id),
        };
        let watch = (query.wait_ms > 0)
            .then(|| add_watch().ok_or(Overload::Watches))
            .transpose()?;
        let read = async |limit: u32| {
            let RunQuery {
                workflow,
                id,
                from,
                position,
                ..
            } = query;
            let namespace = context.namespace();
            let lookup = |state: &StateReader<'_>| match *position {
                0 => read::run(state, namespace, workflow, id, *from, limit as usize),
                at => read::run_at(state, namespace, workflow, at, *from, limit as usize),
            };
            Ok::<_, QueryError>(self.query(context, [need], lookup).await?.0)
        };
        // While waiting for the run to end, skip its journal at each check, and read it once at the
        // end.
        let limit = if query.wait_ms == 0 || query.until_entry {
            query.limit
        } else {
            0
        };
        loop {
            // Register before the read, so that no later change is missed.
            let changed = watch.as_ref().map(|watch| watch.changed());
            let found = read(limit).await?;
            let goes_on = !query.is_answered_by(&found) && Instant::now() < deadline;
            let Some(changed) = changed.filter(|_| goes_on) else {
                return if limit == query.limit {
                    Ok(found)
                } else {
                    read(query.limit).await
                };
            };
            drop(found);
            tokio::select! {
                biased;
                () = changed => {}
                () = tokio::time::sleep_until(deadline.min(Instant::now() + RECHECK)) => {}
                why = shard.lost_namespace(context.namespace()) => return Err(why.into()),
                () = self.0.stopping.cancelled() => return Err(Unavailable::ShuttingDown.into()),
            }
        }
    }

    /// Lists a page of a workflow's runs, and counts all of them. An empty `after` means the first
    /// page.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn list_runs(
        &self,
        context: &Context,
        workflow: &str,
        state: Option<RunState>,
        after: &str,
        limit: u32,
    ) -> Result<(Page<RunInfo>, RunCounts), QueryError> {
        Refusal::unless_at_most("limit", limit, PAGE_MAX, "runs")?;
        let after = Some(after)
            .filter(|text| !text.is_empty())
            .map(str::parse::<Cursor>);
        let after = after.transpose().map_err(|problem| Refusal::Invalid {
            field: "after",
            problem: problem.into(),
        })?;
        let list = |rows: &StateReader<'_>| {
            read::runs(
                rows,
                context.namespace(),
                workflow,
                state,
                after,
                limit.max(1) as usize,
            )
        };
        let need = Need::To(Permission::Peek, Subject::Queue(workflow));
        Ok(self.query(context, [need], list).await?.0)
    }

    /// Checks that the context's partition has the workflow run `id`. If `is_unfinished` is set,
    /// the run must also be unfinished. An empty id checks only that the workflow exists.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn locate_run(
        &self,
        context: &Context,
        workflow: &str,
        id: &str,
        is_unfinished: bool,
    ) -> Result<(), QueryError> {
        let locate = |rows: &StateReader<'_>| {
            if id.is_empty() {
                return read::require_workflow(rows, context.namespace(), workflow);
            }
            let RunInfo { id, state, .. } =
                read::run(rows, context.namespace(), workflow, id, 0, 0)?.run;
            match is_unfinished && state.is_finished() {
                true => Err(Refusal::RunFinished { id, state }.into()),
                false => Ok(()),
            }
        };
        self.query(context, [Need::Any(workflow)], locate)
            .await
            .map(drop)
    }
}
