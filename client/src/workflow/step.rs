//! The context of a running local step, and how its result is reported.

use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;

use super::engine::StepResult;
use super::error::{Fail, RunError};
use crate::core::Core;
use crate::error::{Error, Unmet};
use crate::json;
use crate::transaction::Transaction;
use crate::worker::{downcast, panic_reason};

/// How long a step waits after an error that is not its fault.
const TRANSIENT_DELAY: Duration = Duration::from_secs(1);

tokio::task_local! {
    static CURRENT: Step;
}

/// A running attempt of a local step. Cheap to clone.
///
/// ```no_run
/// use quorate_client::{Error, Step};
///
/// async fn book(cents: u64) -> Result<(), Error> {
///     let step = Step::current().expect("a step");
///     let key = format!("paid/{}", step.run_id());
///     step.on_commit(|transaction| transaction.put_json(&key, &cents));
///     Ok(())
/// }
/// ```
#[derive(Clone)]
pub struct Step(pub(super) Arc<Attempt>);

pub(super) struct Attempt {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) run_id: String,
    pub(super) attempt: u32,
    pub(super) token: u64,
    /// The client state, bound to the run's partition.
    pub(super) core: Core,
    pub(super) transaction: Mutex<Option<Transaction>>,
}

impl Step {
    /// The step that the current task is executing. `None` outside a step, including in tasks that
    /// a step spawns.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// A UUID that is the same in all attempts. Use it as the idempotency key of outside calls.
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// The step's name and occurrence number, such as `reserve#2`.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// The id of its run.
    pub fn run_id(&self) -> &str {
        &self.0.run_id
    }

    /// The attempt number: 1 plus the failed attempts. An attempt that a crash interrupts is not
    /// counted.
    pub fn attempt(&self) -> u32 {
        self.0.attempt
    }

    /// The fencing token of the run's lease.
    pub fn token(&self) -> u64 {
        self.0.token
    }

    /// Adds operations to the step's transaction. If the step succeeds, the transaction commits
    /// atomically with the step's journal entry. It uses the KV keys of the run's partition. If a
    /// requirement fails, the step runs again.
    pub fn on_commit(&self, add: impl FnOnce(Transaction) -> Transaction) {
        let earlier = self.0.transaction.lock().take();
        let transaction = add(earlier.unwrap_or_else(|| Transaction::new(self.0.core.clone())));
        *self.0.transaction.lock() = Some(transaction);
    }

    pub(crate) fn core(&self) -> &Core {
        &self.0.core
    }
}

/// A step's function with its argument. Each call makes one attempt.
pub(super) type Body = Arc<dyn Fn() -> BoxFuture<'static, Result<Bytes, StepResult>> + Send + Sync>;

pub(super) fn make_step_body<A, O, E, F>(
    function: impl Fn(A) -> F + Send + Sync + 'static,
    argument: A,
) -> Body
where
    A: Clone + Send + Sync + 'static,
    O: Serialize,
    E: Display + 'static,
    F: Future<Output = Result<O, E>> + Send + 'static,
{
    let encode = |result: Result<O, E>| {
        let unstorable = |problem| {
            StepResult::Unstorable(format!("its result cannot be encoded: {problem}"), None)
        };
        json::encode(&result.map_err(error_to_result)?).map_err(unstorable)
    };
    Arc::new(move || function(argument.clone()).map(encode).boxed())
}

fn error_to_result(error: impl Display + 'static) -> StepResult {
    // Use `{:#}`, because some error types include their causes only in that format.
    let text = format!("{error:#}");
    if downcast::<Fail>(&error).is_some() || matches!(downcast(&error), Some(RunError::Fail(_))) {
        return StepResult::Fail(text);
    }
    match downcast::<Error>(&error) {
        Some(error) if error.is_backpressure() || matches!(error, Error::NoLeader { .. }) => {
            StepResult::Postpone(text, TRANSIENT_DELAY)
        }
        Some(Error::Refused(it)) if matches!(it.unmet, Some(Unmet::Require { .. })) => {
            StepResult::Conflict(text)
        }
        _ => StepResult::Retry(text, None),
    }
}

/// Runs one attempt of a local step.
pub(super) async fn run_attempt(step: Step, body: Body, timeout: Option<Duration>) -> StepResult {
    let work = CURRENT.scope(step.clone(), async move { body().await });
    let work = AssertUnwindSafe(work).catch_unwind();
    let outcome = match timeout {
        Some(timeout) => match tokio::time::timeout(timeout, work).await {
            Ok(outcome) => outcome,
            Err(_) => {
                return StepResult::Retry(format!("the step took longer than {timeout:?}"), None);
            }
        },
        None => work.await,
    };
    let transaction = step.0.transaction.lock().take().map(Box::new);
    match outcome {
        Ok(Ok(value)) => StepResult::Done(value, transaction),
        Ok(Err(StepResult::Unstorable(problem, _))) => StepResult::Unstorable(problem, transaction),
        Ok(Err(failure)) => failure,
        Err(panic) => StepResult::Retry(panic_reason(&*panic), None),
    }
}
