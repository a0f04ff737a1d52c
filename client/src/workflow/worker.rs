//! Executes the runs of a workflow, and checks them against changed code.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;

use super::engine::{Controls, Execution};
use super::executor::{Code, run_code};
use super::handle::Workflow;
use super::run::Run;
use crate::codec::Raw;
use crate::error::Error;
use crate::queue::Queue;
use crate::runs::RunInfo;
use crate::worker::{Handled, Job, Worker, Working};

/// Default number of concurrent runs. High, because a run spends most of its time waiting for
/// commits.
const CONCURRENCY: usize = 64;

/// Executes the runs of a workflow; see [`Workflow::worker`].
///
/// ```no_run
/// # use quorate_client::{Client, Error, Run};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let double = client.workflow("double", |_: Run, number: u64| async move { Ok(2 * number) });
/// let worker = double.worker().concurrency(8).start();
/// worker.stop().await
/// # }
/// ```
#[must_use = "a worker does nothing until it is run"]
pub struct WorkflowWorker {
    workflow: Workflow<(), ()>,
    worker: Worker<Bytes, Raw>,
    controls: Arc<Controls>,
}

/// An unfinished run that the current code cannot continue; see [`Workflow::check`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mismatch {
    /// The run's id.
    pub id: String,
    /// What went wrong in its replay.
    pub problem: String,
}

impl<I, O> Workflow<I, O> {
    /// Starts building a worker, which creates the workflow if it is missing.
    pub fn worker(&self) -> WorkflowWorker {
        let queue: Queue<Bytes, Raw> = Queue::new(self.core.clone(), self.name().into(), Raw);
        WorkflowWorker {
            workflow: self.untyped(),
            worker: queue.worker().executes_runs().concurrency(CONCURRENCY),
            controls: Arc::default(),
        }
    }

    /// Replays all unfinished runs with this code, and returns the runs that the code cannot
    /// continue. It executes no step and changes nothing, so use it before a deployment.
    ///
    /// # Errors
    /// [`Error::Config`] if this handle has no code; otherwise as for [`Workflow::list`].
    pub async fn check(&self) -> Result<Vec<Mismatch>, Error> {
        let code = self.code()?;
        let mut found = Vec::new();
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let (runs, next) = self.unfinished(&cursor).await?;
            for info in runs {
                let Some(execution) = self.open_for_check(&info.id, info.partition).await? else {
                    continue;
                };
                let run = Run::new(execution);
                run_code(&run, &code).await;
                let RunInfo { id, .. } = info;
                found.extend(
                    run.0
                        .execution
                        .problem()
                        .map(|problem| Mismatch { id, problem }),
                );
            }
            after = next;
        }
        Ok(found)
    }

    /// A page of the unfinished runs, and the cursor of the next one.
    #[doc(hidden)]
    pub async fn unfinished(&self, after: &str) -> Result<(Vec<RunInfo>, Option<String>), Error> {
        let mut page = self.list(None, after, 1000).await?;
        let count = page.runs.len();
        page.runs.retain(|run| !run.state.is_finished());
        let next = page.next.filter(|_| page.runs.len() == count);
        Ok((page.runs, next))
    }

    /// Loads a run for a replay that changes nothing. `None` if it has ended meanwhile.
    #[doc(hidden)]
    pub async fn open_for_check(
        &self,
        id: &str,
        partition: Option<u32>,
    ) -> Result<Option<Execution>, Error> {
        let core = partition.map_or_else(|| self.core.clone(), |it| self.core.partition(it));
        Execution::open_for_check(core, self.name(), id).await
    }
}

impl WorkflowWorker {
    /// Sets how many runs it executes at once. Default 64. Waiting runs do not count.
    pub fn concurrency(mut self, runs: usize) -> Self {
        self.worker = self.worker.concurrency(runs);
        self
    }

    /// Sets how many extra runs are leased in advance, like [`Worker::prefetch`]. Default 0,
    /// because a prefetched run counts as interrupted if the worker dies.
    pub fn prefetch(mut self, runs: u32) -> Self {
        self.worker = self.worker.prefetch(runs);
        self
    }

    /// Sets how long running steps may take to finish when the worker stops. Default 15 s.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.worker = self.worker.grace(grace);
        self
    }

    /// Sets how long the session survives a disconnect, as [`Worker::session_timeout`] does.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.worker = self.worker.session_timeout(timeout);
        self
    }

    /// Sets the display name shown in consumer listings, as [`Worker::name`] does.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.worker = self.worker.name(name);
        self
    }

    /// For tests: replays each run after every record, which exposes code that is not
    /// deterministic.
    pub fn replay_always(self) -> Self {
        self.controls.replays_always.store(true, Ordering::Relaxed);
        self
    }

    /// Spawns the worker as a background task that runs until [stopped](Working::stop).
    pub fn start(self) -> Working {
        Working::spawn(|stopped| self.run_until(stopped))
    }

    /// Runs until a fatal error occurs.
    ///
    /// # Errors
    /// Those of [`Worker::run`]; [`Error::Config`] if the workflow's handle has no code.
    pub async fn run(self) -> Result<(), Error> {
        self.run_until(std::future::pending::<()>()).await
    }

    /// Runs until `stop` resolves. Running steps then finish, and other workers continue the runs.
    ///
    /// # Errors
    /// Same as [`WorkflowWorker::run`].
    pub async fn run_until(self, stop: impl Future) -> Result<(), Error> {
        let Self {
            workflow,
            worker,
            controls,
        } = self;
        let code = workflow.code()?;
        workflow.ensure().await?;
        let stop = stop.map(|_| controls.is_stopping.store(true, Ordering::Relaxed));
        worker
            .run_until(stop, |job| execute_run(job, code.clone(), controls.clone()))
            .await
    }
}

async fn execute_run(job: Job<Bytes>, code: Code, controls: Arc<Controls>) -> Handled {
    match Execution::open(job, controls).await {
        Ok(execution) => {
            let run = Run::new(execution);
            run_code(&run, &code).await;
            run.0.execution.verdict()
        }
        Err(error) => Execution::verdict_after(&error),
    }
}
