//! The operations of a workflow's code.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::{IntoFuture, Pending, pending, poll_fn};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::{BoxFuture, select_all};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::builder::{LocalStep, Prepared, QueueStep};
use super::engine::{Action, Ending, Execution, OpId, Rejection, Resolution};
use super::error::RunError;
use super::handle::Workflow;
use super::step::{Body, make_step_body};
use crate::codec::Codec;
use crate::json;
use crate::queue::Queue;

/// One run of a workflow, as its code sees it. Cheap to clone.
///
/// The code is replayed after every wait or crash, so it must issue the same operations each time.
/// Keep I/O, clocks and random values in steps, and await nothing but these operations.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Client, Error, Fail, Run};
/// # async fn reserve(sku: String) -> Result<(), Fail> { Ok(()) }
/// # async fn release(sku: String) -> Result<(), Fail> { Ok(()) }
/// # async fn example(client: Client) -> Result<(), Error> {
/// let bank = client.queue::<Vec<String>>("bank");
/// let checkout = client.workflow("checkout", |run: Run, skus: Vec<String>| async move {
///     run.all(skus.iter().map(|sku| run.step("reserve", reserve, sku).undo(release))).await?;
///     run.call(&bank, &skus).await?;
///     run.event::<bool>("shipped", Duration::from_secs(86_400)).await
/// });
/// checkout.worker().run().await
/// # }
/// ```
#[derive(Clone)]
pub struct Run(pub(super) Arc<RunState>);

pub(super) struct RunState {
    pub(super) execution: Execution,
    id: String,
    key: Bytes,
    pub(super) ops: Mutex<Ops>,
}

/// What the executor needs for the issued operations.
#[derive(Default)]
pub(super) struct Ops {
    pub(super) awaited: BTreeMap<OpId, Awaited>,
    pub(super) bodies: BTreeMap<OpId, (Body, Option<Duration>)>,
    pub(super) undos: BTreeMap<OpId, Prepared>,
}

#[derive(Default)]
pub(super) struct Awaited {
    pub(super) result: Option<Resolution>,
    pub(super) waker: Option<Waker>,
}

/// A guard that withdraws a pending wait when its future is dropped.
struct Issued<'a>(&'a Run, OpId);

impl Drop for Issued<'_> {
    fn drop(&mut self) {
        self.0.0.ops.lock().awaited.remove(&self.1);
        self.0.0.execution.withdraw(self.1);
    }
}

impl Run {
    pub(super) fn new(execution: Execution) -> Self {
        Self(Arc::new(RunState {
            id: execution.id(),
            key: execution.key(),
            execution,
            ops: Mutex::default(),
        }))
    }

    /// The run's id.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// The run's key; may be empty.
    pub fn key(&self) -> &[u8] {
        &self.0.key
    }

    /// Calls a function of this worker, and records its result. The function runs at least once; it
    /// is retried after any error other than a [`Fail`](crate::Fail).
    pub fn step<A, O, E, F>(
        &self,
        name: &str,
        function: impl Fn(A) -> F + Send + Sync + 'static,
        argument: impl Borrow<A>,
    ) -> LocalStep<A, O>
    where
        A: Clone + Serialize + Send + Sync + 'static,
        O: Serialize,
        E: Display + 'static,
        F: Future<Output = Result<O, E>> + Send + 'static,
    {
        let argument = argument.borrow().clone();
        let encoded = json::encode(&argument).ok();
        let step = Prepared::local(name, make_step_body(function, argument.clone()), encoded);
        LocalStep::new(self, Ok(step), argument)
    }

    /// Publishes a message, and waits until any consumer of the queue has acknowledged it. The step
    /// is named after the queue. The queue's limits and retry settings apply.
    pub fn call<T: Clone, C: Codec<T>>(
        &self,
        queue: &Queue<T, C>,
        value: impl Borrow<T>,
    ) -> QueueStep<T, Value> {
        let value = value.borrow().clone();
        let step = Prepared::call(queue.name(), &queue.codec, &value);
        QueueStep::new(self, step, value)
    }

    /// Starts a child run of a workflow, and waits for its result. The child is cancelled if this
    /// run fails or is cancelled.
    pub fn child<I: Clone + Serialize + DeserializeOwned, O>(
        &self,
        workflow: &Workflow<I, O>,
        input: impl Borrow<I>,
    ) -> QueueStep<I, O> {
        self.call(&workflow.queue(), input)
            .returns()
            .with_call(|call| call.is_child = true)
    }

    /// Waits for this long, without occupying a worker.
    ///
    /// # Errors
    /// [`RunError::Cancelled`].
    pub async fn sleep(&self, duration: Duration) -> Result<(), RunError> {
        self.result_of(self.0.execution.issue("", Action::Sleep(duration)), "sleep")
            .await
            .map(drop)
    }

    /// Waits until this time by the cluster's clock, without occupying a worker.
    ///
    /// # Errors
    /// [`RunError::Cancelled`].
    pub async fn sleep_until(&self, time: SystemTime) -> Result<(), RunError> {
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let action = Action::SleepUntil(since.as_millis().try_into().unwrap_or(u64::MAX));
        self.result_of(self.0.execution.issue("", action), "sleep")
            .await
            .map(drop)
    }

    /// Waits for the next signal of an event. A signal that arrived before this call also counts.
    ///
    /// # Errors
    /// [`RunError::EventTimeout`], [`RunError::Cancelled`], or [`RunError::Bug`] if its value is
    /// not a `T`.
    pub async fn event<T: DeserializeOwned>(
        &self,
        name: &str,
        timeout: impl Into<Option<Duration>>,
    ) -> Result<T, RunError> {
        let execution = &self.0.execution;
        let issued = execution.issue(name, Action::Event(timeout.into()));
        let op = issued.clone().unwrap_or_default();
        let (json, skipped) = self.result_of(issued, name).await?;
        match (decode(&json, name), skipped) {
            (Ok(value), None) => Ok(value),
            (Err(problem), None) => {
                execution.skip_signal(op, &problem);
                Err(RunError::Bug(problem))
            }
            (Err(problem), Some(_)) | (Ok(_), Some(problem)) => Err(RunError::Bug(problem)),
        }
    }

    /// Runs branches concurrently, and returns their results in order.
    ///
    /// # Errors
    /// The error of the first failed branch, after all branches have ended. A [`RunError::Bug`] is
    /// returned at once.
    // Returns a boxed future. An unboxed one would have the caller's closure in its type, and that
    // would keep the workflow's future from being `Send`.
    pub fn all<'a, T: Send + 'a, B>(
        &self,
        branches: impl IntoIterator<Item = B>,
    ) -> BoxFuture<'a, Result<Vec<T>, RunError>>
    where
        B: IntoFuture<Output = Result<T, RunError>, IntoFuture: Send + 'a>,
    {
        let mut open = FuturesUnordered::new();
        for (index, branch) in branches.into_iter().enumerate() {
            let branch = branch.into_future();
            open.push(async move { (index, branch.await) });
        }
        Box::pin(async move {
            let mut results = BTreeMap::new();
            while let Some((index, result)) = open.next().await {
                if let Err(bug @ RunError::Bug(_)) = result {
                    return Err(bug);
                }
                results.insert(index, result);
            }
            results.into_values().collect()
        })
    }

    /// Runs branches concurrently, and returns the result of the first one to end. The others are
    /// dropped, but their steps still finish.
    ///
    /// # Errors
    /// The error of the first branch to end, if it failed; [`RunError::Bug`] if there are no
    /// branches.
    pub fn any<'a, T: 'a, B>(
        &self,
        branches: impl IntoIterator<Item = B>,
    ) -> BoxFuture<'a, Result<T, RunError>>
    where
        B: IntoFuture<Output = Result<T, RunError>, IntoFuture: Send + 'a>,
    {
        let all = Vec::from_iter(
            branches
                .into_iter()
                .map(|branch| Box::pin(branch.into_future())),
        );
        Box::pin(async {
            match all.is_empty() {
                true => Err(RunError::Bug("any needs at least one branch".into())),
                false => select_all(all).await.0,
            }
        })
    }

    /// The time of the last result that the code has received, by the cluster's clock.
    pub fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.0.execution.now_ms())
    }

    /// A random number from 0 up to but excluding 1, which is the same in each replay. It is not
    /// secret.
    pub fn random(&self) -> f64 {
        self.0.execution.random()
    }

    /// A random UUID, like [`Run::random`].
    pub fn uuid(&self) -> String {
        self.0.execution.uuid()
    }

    /// Whether this run takes a new branch of the code. It is false for a run that had already
    /// passed this point when the branch was added.
    ///
    /// # Panics
    /// If the name does not have 1 to 256 bytes.
    pub fn patched(&self, name: &str) -> bool {
        self.0.execution.patched(name).expect("the name of a patch")
    }

    /// Replaces [`Run::patched`] once no run needs the old branch. This call can in turn be removed
    /// once all runs that called `patched` have ended.
    ///
    /// # Panics
    /// If the name does not have 1 to 256 bytes.
    pub fn deprecate_patch(&self, name: &str) {
        let accepted = self.0.execution.deprecate_patch(name);
        accepted.expect("the name of a patch");
    }

    /// Restarts the run with a new input and an empty journal. The run keeps its id, its key and
    /// its unread signals, but forgets its registered undos. This never returns.
    pub fn restart<T, I: Serialize>(&self, input: &I) -> impl Future<Output = T> + use<T, I> {
        let ending = json::encode(input).map_or_else(Ending::Bug, Ending::Restart);
        self.0.execution.end(ending);
        pending()
    }

    pub(super) fn issue(
        &self,
        mut step: Prepared,
        undo: Option<Prepared>,
    ) -> Result<OpId, Rejection> {
        step.spec.has_undo = undo.is_some();
        let op = self
            .0
            .execution
            .issue(&step.name, Action::Step(Box::new(step.spec)))?;
        let mut ops = self.0.ops.lock();
        ops.bodies.extend(step.body.map(|body| (op, body)));
        ops.undos.extend(undo.map(|undo| (op, undo)));
        Ok(op)
    }

    /// Waits for an operation's JSON result. For a signal that an earlier execution skipped, also
    /// returns the recorded decoding error.
    async fn result_of(
        &self,
        issued: Result<OpId, Rejection>,
        name: &str,
    ) -> Result<(Bytes, Option<String>), RunError> {
        let op = match issued {
            Ok(op) => op,
            Err(Rejection::Cancelled) => return Err(RunError::Cancelled),
            Err(Rejection::Invalid(problem)) => return self.end_with_bug(problem).await,
            Err(Rejection::Stopped) => return pending().await,
        };
        let _issued = Issued(self, op);
        let resolution = poll_fn(|cx| {
            let mut ops = self.0.ops.lock();
            let awaited = ops.awaited.entry(op).or_default();
            awaited.waker = Some(cx.waker().clone());
            awaited.result.take().map_or(Poll::Pending, Poll::Ready)
        });
        match resolution.await {
            Resolution::Value(json) => Ok((json, None)),
            Resolution::Skipped(json, error) => Ok((json, Some(error))),
            Resolution::Failed { step, error } => Err(RunError::StepFailed { step, error }),
            Resolution::TimedOut => Err(RunError::EventTimeout { event: name.into() }),
            Resolution::Cancelled => Err(RunError::Cancelled),
        }
    }

    pub(super) fn run_step<O: DeserializeOwned + 'static>(
        self,
        step: Result<Prepared, RunError>,
        undo: Option<Result<Prepared, RunError>>,
    ) -> BoxFuture<'static, Result<O, RunError>> {
        Box::pin(async move {
            let (step, undo) = match (step, undo.transpose()) {
                (Ok(step), Ok(undo)) => (step, undo),
                (Err(error), _) | (_, Err(error)) => {
                    return self.end_with_bug(error.to_string()).await;
                }
            };
            let name = step.name.clone();
            let issued = self.issue(step, undo);
            let problem = match decode(&self.result_of(issued, &name).await?.0, &name) {
                Ok(value) => return Ok(value),
                Err(problem) => problem,
            };
            self.end_with_bug(problem).await
        })
    }

    /// Ends the execution with a bug, and never resolves. The error is not returned to the workflow
    /// code. Code that ignored it would skip a step or lose a step's result.
    fn end_with_bug<T>(&self, problem: String) -> Pending<T> {
        self.0.execution.end(Ending::Bug(problem));
        pending()
    }
}

fn decode<T: DeserializeOwned>(json: &[u8], name: &str) -> Result<T, String> {
    serde_json::from_slice(json)
        .map_err(|error| format!("the value of {name} cannot be decoded: {error}"))
}
