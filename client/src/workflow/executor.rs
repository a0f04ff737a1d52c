//! The engine's host for Rust: polls a workflow's future, and runs its local steps.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::engine::{Ending, Event, OpId, Rejection, Resolution, StepResult};
use super::error::RunError;
use super::run::Run;
use super::step::{self, Attempt, Step};
use crate::json;
use crate::worker::panic_reason;

/// A type-erased workflow function.
pub(super) type Code = Arc<dyn Fn(Run, Bytes) -> BoxFuture<'static, Ending> + Send + Sync>;

pub(super) fn erase_types<I, O, F>(
    function: impl FnOnce(Run, I) -> F + Clone + Send + Sync + 'static,
) -> Code
where
    I: DeserializeOwned,
    O: Serialize,
    F: Future<Output = Result<O, RunError>> + Send + 'static,
{
    Arc::new(move |run, input| {
        let function = function.clone();
        Box::pin(async move {
            let work = match serde_json::from_slice(&input) {
                Ok(input) => function(run, input),
                Err(error) => return Ending::Bug(format!("the input cannot be decoded: {error}")),
            };
            match work.await {
                Ok(result) => json::encode(&result).map_or_else(
                    |problem| Ending::Bug(format!("the result cannot be encoded: {problem}")),
                    Ending::Return,
                ),
                Err(RunError::Bug(bug)) => Ending::Bug(bug),
                Err(RunError::Cancelled) => Ending::Cancelled,
                Err(error) => Ending::Fail(error.to_string()),
            }
        })
    })
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The future of the workflow's code. Only the results of operations wake it, so the code behaves
/// the same in each replay.
struct Task {
    future: Option<BoxFuture<'static, Ending>>,
    woken: Arc<Woken>,
}

impl Task {
    fn run_until_blocked(&mut self, run: &Run) {
        let waker = Waker::from(self.woken.clone());
        while let Some(future) = &mut self.future {
            let polled = catch_unwind(AssertUnwindSafe(|| {
                future.as_mut().poll(&mut Context::from_waker(&waker))
            }));
            match polled.unwrap_or_else(|panic| Poll::Ready(Ending::Bug(panic_reason(&*panic)))) {
                Poll::Ready(ending) => self.end(run, ending),
                Poll::Pending if self.woken.0.swap(false, Ordering::Relaxed) => {}
                Poll::Pending => return,
            }
        }
    }

    fn end(&mut self, run: &Run, ending: Ending) {
        run.0.execution.end(ending);
        self.future = None;
    }

    fn resolve(&mut self, run: &Run, op: OpId, resolution: Resolution) {
        if self.woken.0.load(Ordering::Relaxed) && self.future.is_some() {
            let bug = "the workflow awaits something that is not one of its operations; move that into a step";
            return self.end(run, Ending::Bug(bug.into()));
        }
        let waker = {
            let mut ops = run.0.ops.lock();
            ops.bodies.remove(&op);
            ops.awaited.get_mut(&op).and_then(|awaited| {
                awaited.result = Some(resolution);
                awaited.waker.take()
            })
        };
        waker.into_iter().for_each(Waker::wake);
        self.woken.0.store(false, Ordering::Relaxed);
        self.run_until_blocked(run);
    }
}

/// Runs the code until the execution stops.
pub(super) async fn run_code(run: &Run, code: &Code) {
    let execution = &run.0.execution;
    let mut task = Task {
        future: Some(code(run.clone(), execution.input())),
        woken: Arc::default(),
    };
    task.run_until_blocked(run);
    let mut steps = FuturesUnordered::new();
    loop {
        // Yield regularly, so that the worker can renew the run's lease during a long replay.
        tokio::task::coop::consume_budget().await;
        let mut next = pin!(execution.next());
        let event = loop {
            tokio::select! {
                biased;
                Some((op, result)) = steps.next() => execution.complete(op, result),
                event = &mut next => break event,
            }
        };
        match event {
            Event::Resolved(op, resolution) => task.resolve(run, op, resolution),
            Event::Execute {
                op,
                name,
                id,
                attempt,
            } => steps.push(execute_step(run, op, name, id, attempt)),
            Event::Undo(op) => {
                let undo = run.0.ops.lock().undos.remove(&op);
                if let Some(Err(Rejection::Invalid(problem))) =
                    undo.map(|undo| run.issue(undo, None))
                {
                    execution.end(Ending::Bug(problem));
                }
            }
            Event::Stop => break,
        }
    }
    // Break the reference cycle: a step's closure may hold a clone of the run.
    drop(task);
    let ops = std::mem::take(&mut *run.0.ops.lock());
    drop(ops);
}

fn execute_step(
    run: &Run,
    op: OpId,
    name: String,
    id: String,
    attempt: u32,
) -> impl Future<Output = (OpId, StepResult)> + use<> {
    let execution = &run.0.execution;
    let step = Step(Arc::new(Attempt {
        id,
        name,
        run_id: run.id().into(),
        attempt,
        token: execution.job().map_or(0, |job| job.token),
        core: execution.core().clone(),
        transaction: Mutex::default(),
    }));
    let body = run.0.ops.lock().bodies.get(&op).cloned();
    async move {
        let result = match body {
            Some((body, timeout)) => step::run_attempt(step, body, timeout).await,
            None => StepResult::Retry("the step has no function".into(), None),
        };
        (op, result)
    }
}
