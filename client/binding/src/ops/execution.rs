//! Connects a host's workflow code to the replay engine.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::engine::{
    Action, Call, Ending, Event, Execution, OpId, Rejection, Resolution, StepResult, StepSpec,
};
use quorate_client::{Codec as _, Error};
use quorate_terms::failure;
use serde::Deserialize;
use serde_json::{Value, json};

use super::transaction::{self, Step};
use super::{Answer, State};
use crate::settings::ms;
use crate::wire::{Blob, ContentType, Millis, Outgoing, Reply, duration};

/// How long a step waits after an error that is not its fault.
const TRANSIENT_DELAY: Duration = Duration::from_secs(1);

/// Identifies an execution: a worker's handle and a job number, or a replay check's handle and 0.
#[derive(Clone, Copy, Deserialize)]
pub(super) struct Handle(u64, u64);

impl Handle {
    /// `None` once the worker has dropped the job.
    fn find(self, state: &State) -> Option<Arc<Execution>> {
        match self {
            Self(check, 0) => state.checks.get(check).ok(),
            Self(worker, number) => state.workers.get(worker).ok()?.execution(number),
        }
    }
}

/// A reason and a stack trace.
#[derive(Deserialize)]
pub(super) struct Failure(String, String);

impl From<Failure> for String {
    fn from(Failure(reason, stack): Failure) -> Self {
        failure::join(&reason, &stack)
    }
}

/// A request from the host's workflow code to the replay engine. Once the execution is over, every
/// request is answered with `"stopped"`.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Request {
    /// Replies with the workflow run's id and key. The reply's buffer begins with the run's input.
    Describe,
    /// Starts a workflow step. Like `Sleep`, `SleepUntil` and `Event`, it replies with the new
    /// operation's number, or `"cancelled"`.
    Step(String, Box<NewStep>),
    Sleep(Millis),
    SleepUntil(u64),
    Event(String, Option<Millis>),
    /// Withdraws a pending operation, and replies with the time that it had left.
    Withdraw(OpId),
    /// Skips a signal that the waiting operation cannot decode. Holds the decoding error.
    SkipSignal(OpId, String),
    Patched(String),
    DeprecatePatch(String),
    Now,
    Random,
    Uuid,
    Complete(OpId, Attempt),
    End(End),
    /// Ends a replay check, and replies with the problem that it found, if any.
    Close,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewStep {
    argument: Option<Blob>,
    attempts: Option<u32>,
    backoff_ms: Option<(Millis, Millis)>,
    has_undo: bool,
    call: Option<NewCall>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewCall {
    queue: String,
    subscription: Option<String>,
    content_type: ContentType,
    message: Outgoing,
    is_child: bool,
}

/// How an attempt of a local step ended.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Attempt {
    /// The step succeeded. Holds its result and the operations of its transaction.
    Done(Blob, Vec<Step>),
    /// The step's result cannot be encoded. Holds the reason and the operations of its transaction.
    Unstorable(String, Vec<Step>),
    Retry(Failure, Option<Millis>),
    Fail(Failure),
    Park(Failure),
    Snooze(Millis),
    Conflict(String),
    /// The step failed with `NO_LEADER` and must run again.
    Again(String),
    Backpressure(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum End {
    Return(Blob),
    Restart(Blob),
    Fail(Failure),
    Cancelled,
    Bug(Failure),
}

pub(super) fn request(state: &State, (handle, request): (Handle, Request), data: &Bytes) -> Answer {
    let Some(execution) = handle.find(state) else {
        return Ok(Reply::of(&"stopped"));
    };
    let answer: Result<Value, Rejection> = match request {
        Request::Describe => {
            let mut out = Vec::new();
            let input = Blob::span(&execution.input(), &mut out);
            let key = Blob::span(&execution.key(), &mut out);
            return Ok(Reply::with(
                &json!({ "id": execution.id(), "key": key, "input": input }),
                out,
            ));
        }
        Request::Step(name, step) => execution
            .issue(&name, step.into_action(data)?)
            .map(Into::into),
        Request::Sleep(time) => execution.issue("", Action::Sleep(time.0)).map(Into::into),
        Request::SleepUntil(until_ms) => execution
            .issue("", Action::SleepUntil(until_ms))
            .map(Into::into),
        Request::Event(name, timeout) => execution
            .issue(&name, Action::Event(duration(timeout)))
            .map(Into::into),
        Request::Withdraw(op) => Ok(execution.withdraw(op).map(ms).into()),
        Request::SkipSignal(op, reason) => {
            execution.skip_signal(op, &reason);
            Ok(Value::Null)
        }
        Request::Patched(name) => execution.patched(&name).map(Into::into),
        Request::DeprecatePatch(name) => execution.deprecate_patch(&name).map(Into::into),
        Request::Now => Ok(execution.now_ms().into()),
        Request::Random => Ok(execution.random().into()),
        Request::Uuid => Ok(execution.uuid().into()),
        Request::Complete(op, attempt) => {
            let result = attempt.into_step_result(state, &execution, data);
            execution.complete(
                op,
                result.unwrap_or_else(|error| StepResult::Retry(error.to_string(), None)),
            );
            Ok(Value::Null)
        }
        Request::End(end) => {
            execution.end(end.into_ending(data)?);
            Ok(Value::Null)
        }
        Request::Close => {
            state.checks.remove(handle.0);
            Ok(execution.problem().into())
        }
    };
    match answer {
        Ok(value) => Ok(Reply::of(&value)),
        Err(Rejection::Cancelled) => Ok(Reply::of(&"cancelled")),
        Err(Rejection::Stopped) => Ok(Reply::of(&"stopped")),
        Err(Rejection::Invalid(problem)) => Err(Error::Config(problem)),
    }
}

impl NewStep {
    fn into_action(self, data: &Bytes) -> Result<Action, Error> {
        let call = self.call.map(|call| {
            Ok::<_, Error>(Call {
                queue: call.queue,
                subscription: call.subscription.unwrap_or_default(),
                content_type: call.content_type.content_type().into(),
                message: call.message.message(data)?,
                is_child: call.is_child,
            })
        });
        Ok(Action::Step(Box::new(StepSpec {
            argument: self
                .argument
                .map(|argument| argument.bytes(data))
                .transpose()?,
            call: call.transpose()?,
            attempts: self.attempts,
            backoff: self.backoff_ms.map(|(first, last)| (first.0, last.0)),
            has_undo: self.has_undo,
        })))
    }
}

impl Attempt {
    fn into_step_result(
        self,
        state: &State,
        execution: &Execution,
        data: &Bytes,
    ) -> Result<StepResult, Error> {
        let build = |steps: Vec<Step>| match execution.job().and_then(|job| job.partition()) {
            _ if steps.is_empty() => Ok(None),
            Some(partition) => transaction::build(&state.bound_to(partition), steps, data)
                .map(|it| Some(Box::new(it))),
            None => transaction::build(state, steps, data).map(|it| Some(Box::new(it))),
        };
        Ok(match self {
            Self::Done(value, steps) => StepResult::Done(value.bytes(data)?, build(steps)?),
            Self::Unstorable(problem, steps) => StepResult::Unstorable(problem, build(steps)?),
            Self::Retry(failure, after) => StepResult::Retry(failure.into(), duration(after)),
            Self::Fail(failure) => StepResult::Fail(failure.into()),
            Self::Park(failure) => StepResult::Park(failure.into()),
            Self::Snooze(after) => StepResult::Postpone("it was snoozed".into(), after.0),
            Self::Conflict(conflict) => StepResult::Conflict(conflict),
            Self::Again(reason) | Self::Backpressure(reason) => {
                StepResult::Postpone(reason, TRANSIENT_DELAY)
            }
        })
    }
}

impl End {
    fn into_ending(self, data: &Bytes) -> Result<Ending, Error> {
        Ok(match self {
            Self::Return(value) => Ending::Return(value.bytes(data)?),
            Self::Restart(value) => Ending::Restart(value.bytes(data)?),
            Self::Fail(failure) => Ending::Fail(failure.into()),
            Self::Cancelled => Ending::Cancelled,
            Self::Bug(failure) => Ending::Bug(failure.into()),
        })
    }
}

/// Replies with the replay engine's next event: its kind, its operation and its details. Any result
/// value is in the reply's buffer.
pub(super) async fn next(state: Arc<State>, handle: Handle) -> Answer {
    let event = match handle.find(&state) {
        Some(execution) => execution.next().await,
        None => Event::Stop,
    };
    Ok(match event {
        Event::Resolved(op, Resolution::Value(json)) => Reply::with(&("value", op), json.into()),
        Event::Resolved(op, Resolution::Failed { step, error }) => {
            Reply::of(&("failed", op, step, error))
        }
        Event::Resolved(op, Resolution::Skipped(json, error)) => {
            Reply::with(&("skipped", op, error), json.into())
        }
        Event::Resolved(op, Resolution::TimedOut) => Reply::of(&("timeout", op)),
        Event::Resolved(op, Resolution::Cancelled) => Reply::of(&("cancelled", op)),
        Event::Execute {
            op,
            name,
            id,
            attempt,
        } => Reply::of(&("execute", op, name, id, attempt)),
        Event::Undo(op) => Reply::of(&("undo", op)),
        Event::Stop => Reply::of(&("stop", 0)),
    })
}
