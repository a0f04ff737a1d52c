//! Workers. The Rust worker keeps the leases and the order; its handler passes each job to the
//! host.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::engine::{Controls, Execution};
use quorate_client::{Handled, Job, OnConflict, Outcome};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::transaction::{self, Step};
use super::{Answer, State, empty_reply};
use crate::wire::{Incoming, Millis, Reply, Settlement, With as _};

/// The minimum time to keep the jobs of a cancelled handler that never ends. A longer grace period
/// takes precedence.
const ENDING_KEPT_MIN: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Open {
    ending_kept: Duration,
    jobs: Mutex<Jobs>,
    changed: Notify,
    stop: CancellationToken,
    controls: Arc<Controls>,
}

#[derive(Default)]
struct Jobs {
    /// Running jobs by handler call number, starting at 1. Bounded by the concurrency. The jobs of
    /// a batch share a number.
    running: BTreeMap<u64, (Vec<Job<Bytes>>, oneshot::Sender<Handled>)>,
    last: u64,
    /// The number of the last handler call that was passed to the host language.
    taken: u64,
    cancelled: Vec<u64>,
    /// Whether the most recent job was auto-acknowledged, and so had no lease.
    is_auto_ack: bool,
    ending: BTreeMap<u64, Ending>,
    /// In a workflow: the execution of each running job.
    executions: BTreeMap<u64, Arc<Execution>>,
}

/// A cancelled handler that still runs.
struct Ending {
    /// Held only to delay their drop: the worker blocks later messages with the same keys while
    /// these jobs exist.
    _jobs: Vec<Job<Bytes>>,
    since: Instant,
    /// Whether the leases ended because the handler acknowledged its own messages.
    has_acked: bool,
}

/// Notifies the host if the worker drops a handler, after a lost lease or a timeout.
struct Running(Arc<Open>, u64);

impl Drop for Running {
    fn drop(&mut self) {
        let mut jobs = self.0.jobs.lock();
        jobs.executions.remove(&self.1);
        if let Some((batch, _)) = jobs.running.remove(&self.1)
            && self.1 <= jobs.taken
        {
            jobs.ending
                .retain(|_, ending| ending.since.elapsed() < self.0.ending_kept);
            let has_acked = batch.iter().all(|job| job.is_committed());
            jobs.ending.insert(
                self.1,
                Ending {
                    _jobs: batch,
                    since: Instant::now(),
                    has_acked,
                },
            );
            jobs.cancelled.push(self.1);
            self.0.changed.notify_one();
        }
    }
}

impl Open {
    pub(super) fn job(
        &self,
        number: u64,
        position: u64,
        partition: Option<u32>,
    ) -> Option<Job<Bytes>> {
        let is_it = |job: &&Job<Bytes>| (job.position, job.partition()) == (position, partition);
        self.jobs
            .lock()
            .running
            .get(&number)?
            .0
            .iter()
            .find(is_it)
            .cloned()
    }

    /// The jobs whose leases must be valid when a handler commits its own transaction. `None` if
    /// the handler has lost those leases.
    pub(super) fn batch(&self, number: u64) -> Option<Vec<Job<Bytes>>> {
        let jobs = self.jobs.lock();
        if let Some((batch, _)) = jobs.running.get(&number) {
            return Some(batch.clone());
        }
        let has_acked = jobs
            .ending
            .get(&number)
            .is_some_and(|ending| ending.has_acked);
        (has_acked || jobs.is_auto_ack).then(Vec::new)
    }

    fn is_auto_ack(&self, number: u64) -> bool {
        self.jobs
            .lock()
            .running
            .get(&number)
            .is_some_and(|(batch, _)| batch[0].lease_left() == Duration::MAX)
    }

    pub(super) fn execution(&self, number: u64) -> Option<Arc<Execution>> {
        self.jobs.lock().executions.get(&number).cloned()
    }

    /// Reads a run's journal, and then passes its job to the host.
    async fn execute(self: Arc<Self>, job: Job<Bytes>) -> Handled {
        match Execution::open(job.clone(), self.controls.clone()).await {
            Ok(execution) => self.handle(vec![job], Some(Arc::new(execution))).await,
            Err(error) => Execution::verdict_after(&error),
        }
    }

    async fn handle(
        self: Arc<Self>,
        batch: Vec<Job<Bytes>>,
        execution: Option<Arc<Execution>>,
    ) -> Handled {
        let (finish, finished) = oneshot::channel();
        let _running = {
            let mut jobs = self.jobs.lock();
            jobs.last += 1;
            jobs.is_auto_ack = batch[0].lease_left() == Duration::MAX;
            let number = jobs.last;
            jobs.running.insert(number, (batch, finish));
            jobs.executions
                .extend(execution.map(|execution| (number, execution)));
            Running(self.clone(), number)
        };
        self.changed.notify_one();
        finished
            .await
            .unwrap_or_else(|_| Handled::Fail("the handler gave no result".into()))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Options {
    id: u64,
    queue: String,
    subscription: Option<String>,
    concurrency: Option<usize>,
    prefetch: Option<u32>,
    grace_ms: Option<Millis>,
    timeout_ms: Option<Millis>,
    rate_limit: Option<u32>,
    session_timeout_ms: Option<Millis>,
    name: Option<String>,
    /// Counts every conflict as a failed attempt, instead of rerunning the handler.
    #[serde(default)]
    retry_on_conflict: bool,
    /// The maximum batch size and the linger time.
    batch: Option<(usize, Millis)>,
    /// The queue is a workflow, whose runs the host executes.
    #[serde(default)]
    workflow: bool,
    #[serde(default)]
    replay_always: bool,
}

/// Removes the worker's handle on drop, even if the call is aborted.
struct Registered<'a>(&'a State, u64);

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        if let Some(open) = self.0.workers.remove(self.1) {
            open.changed.notify_one();
        }
    }
}

/// Runs until it is stopped or fails. From then on `take` fails with `CLOSED`, and all jobs are
/// cancelled.
pub(super) async fn run(state: Arc<State>, options: Options) -> Answer {
    let ending_kept = options
        .grace_ms
        .as_ref()
        .map_or(ENDING_KEPT_MIN, |grace| grace.0.max(ENDING_KEPT_MIN));
    let open = Arc::new(Open {
        ending_kept,
        ..Open::default()
    });
    open.controls
        .replays_always
        .store(options.replay_always, Ordering::Relaxed);
    state.workers.insert(options.id, open.clone());
    let _registered = Registered(&state, options.id);
    let worker = state.client.raw_queue(&options.queue).worker();
    let worker = worker
        .with(options.subscription, |worker, name| {
            worker.subscription(name)
        })
        .with(options.concurrency, |worker, handlers| {
            worker.concurrency(handlers)
        })
        .with(options.prefetch, |worker, messages| {
            worker.prefetch(messages)
        })
        .with(options.grace_ms, |worker, grace| worker.grace(grace.0))
        .with(options.timeout_ms, |worker, timeout| {
            worker.timeout(timeout.0)
        })
        .with(options.rate_limit, |worker, rate| worker.rate_limit(rate))
        .with(options.session_timeout_ms, |worker, timeout| {
            worker.session_timeout(timeout.0)
        })
        .with(options.name, |worker, name| worker.name(name));
    let worker = if options.retry_on_conflict {
        worker.on_conflict(OnConflict::Retry)
    } else {
        worker
    };
    let stop = open.stop.cancelled();
    let handle = |batch| open.clone().handle(batch, None);
    match options.batch {
        _ if options.workflow => {
            state
                .client
                .workflow_ref::<(), ()>(options.queue)
                .ensure()
                .await?;
            let execute = |job| open.clone().execute(job);
            worker
                .executes_runs()
                .run_until(stop, execute)
                .await
                .map(empty_reply)
        }
        Some((size, linger)) => worker
            .batches(size, linger.0)
            .run_until(stop, handle)
            .await
            .map(empty_reply),
        None => worker
            .run_until(stop, |job| handle(vec![job]))
            .await
            .map(empty_reply),
    }
}

#[derive(Serialize)]
struct Events<'a> {
    cancelled: Vec<u64>,
    jobs: Vec<(u64, Incoming<'a>)>,
    warnings: Vec<String>,
}

/// Returns the new jobs, cancellations and warnings since the last call.
pub(super) fn take(state: &State, id: u64) -> Answer {
    let open = state.workers.get(id)?;
    let all = &mut *open.jobs.lock();
    let mut data = Vec::new();
    let new = all
        .running
        .range(std::mem::replace(&mut all.taken, all.last) + 1..);
    let new = new.flat_map(|(number, (batch, _))| batch.iter().map(|job| (*number, job)));
    let jobs = new
        .map(|(number, job)| (number, Incoming::of(job, &mut data)))
        .collect();
    let cancelled = std::mem::take(&mut all.cancelled);
    let warnings = state.logs.take().into();
    Ok(Reply::with(
        &Events {
            cancelled,
            jobs,
            warnings,
        },
        data,
    ))
}

/// Waits until `take` may have something to return.
pub(super) async fn wait(state: Arc<State>, id: u64) -> Answer {
    let open = state.workers.get(id)?;
    tokio::select! {
        biased;
        () = open.changed.notified() => {}
        () = state.logs.wait_for_lines() => {}
    }
    Ok(empty_reply(()))
}

/// What a handler returned. If the handler threw an exception, the host language logs the exception
/// and sends `Settle` with a retry.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Finished {
    Settle(Settlement),
    /// A transaction to commit: its operations, and the partition that its client is bound to.
    Commit(Vec<Step>, Option<u32>),
    /// The handler got `NO_LEADER`. It is rerun without counting an attempt.
    Again(String),
    /// A transaction precondition failed; holds the error text. The same failure twice in a row
    /// counts as a failed attempt.
    Conflict(String),
    /// The handler got an error that has `backpressure` set.
    Backpressure(String),
    /// A workflow run's execution has stopped; the `Execution` decides how to settle the run.
    Executed,
}

/// Reports a handler's result, unless its job was cancelled. If this call fails, the job still
/// counts as running.
pub(super) fn finish(
    state: &State,
    (id, number, finished): (u64, u64, Finished),
    data: &Bytes,
) -> Answer {
    let Some(open) = state
        .workers
        .get(id)
        .ok()
        .filter(|open| open.jobs.lock().running.contains_key(&number))
    else {
        return Ok(on_cancelled_handler_end(state, (id, number)));
    };
    let handled = match finished {
        Finished::Settle(how) => Handled::Settle(how.into()),
        // With auto-ack the message is already finished, so its result cannot be stored. Ignore the
        // result.
        Finished::Commit(steps, _)
            if matches!(steps[..], [Step::Result { .. }]) && open.is_auto_ack(number) =>
        {
            ().into()
        }
        Finished::Commit(steps, None) => transaction::build(state, steps, data)?.into(),
        Finished::Commit(steps, Some(it)) => {
            transaction::build(&state.bound_to(it), steps, data)?.into()
        }
        Finished::Again(reason) => Handled::Again(reason),
        Finished::Conflict(reason) => Handled::conflict(reason),
        Finished::Backpressure(reason) => Handled::backpressure(reason),
        Finished::Executed => open
            .execution(number)
            .map_or_else(|| Outcome::release().into(), |it| it.verdict()),
    };
    if let Some((_, finish)) = open.jobs.lock().running.remove(&number) {
        let _ = finish.send(handled); // it may just have been cancelled
    }
    Ok(on_cancelled_handler_end(state, (id, number)))
}

/// Records that a cancelled handler has ended. This unblocks the next message with the same key as
/// the handler's message.
pub(super) fn on_cancelled_handler_end(state: &State, call: (u64, u64)) -> Reply {
    let (id, number) = call;
    if let Ok(open) = state.workers.get(id) {
        open.jobs.lock().ending.remove(&number);
    }
    empty_reply(())
}

/// Stops taking messages. `run` returns once the handlers have finished, or after the grace period.
pub(super) fn stop(state: &State, id: u64) -> Reply {
    if let Ok(open) = state.workers.get(id) {
        open.controls.is_stopping.store(true, Ordering::Relaxed);
        open.stop.cancel();
    }
    empty_reply(())
}
