//! What a host and the engine tell each other.

use std::time::Duration;

use bytes::Bytes;

use crate::message::Message;
use crate::transaction::Transaction;

/// Identifies an operation within one execution.
pub type OpId = u64;

/// The kinds of operation.
pub enum Action {
    /// Runs a step: calls a function in this worker, or publishes a message to a queue.
    Step(Box<StepSpec>),
    /// Waits for this long.
    Sleep(Duration),
    /// Waits until this time, in Unix milliseconds.
    SleepUntil(u64),
    /// Waits for a signal with the operation's name, at most for this long.
    Event(Option<Duration>),
}

/// A step's argument and options.
#[derive(Default)]
pub struct StepSpec {
    /// The argument in a stable encoding. Without one, replay cannot notice that it has changed.
    pub argument: Option<Bytes>,
    /// Set if a queue serves the step.
    pub call: Option<Call>,
    /// The step fails after this many attempts. Otherwise the workflow's limit parks the run.
    pub attempts: Option<u32>,
    /// The first and the longest delay between attempts, if they are not the workflow's.
    pub backoff: Option<(Duration, Duration)>,
    /// Whether the host has an undo for it.
    pub has_undo: bool,
}

/// The message of a step.
#[derive(Clone)]
pub struct Call {
    /// Its queue.
    pub queue: String,
    /// The subscription whose handling of the message decides the step's result; empty means
    /// `default`.
    pub subscription: String,
    /// The content type of its body.
    pub content_type: String,
    /// The message to publish. If it has no id, it gets the step's id.
    pub message: Message<Bytes>,
    /// Whether it starts a run, which is cancelled with its parent.
    pub is_child: bool,
}

/// Why an operation was not issued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The run is cancelled.
    Cancelled,
    /// The code has ended or the execution is over, so the code must not continue.
    Stopped,
    /// The operation can never work, for this reason.
    Invalid(String),
}

/// What the host must do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Give the code this result, and run it until it blocks.
    Resolved(OpId, Resolution),
    /// Start a local step in the background, and report its [`StepResult`].
    Execute {
        /// The step.
        op: OpId,
        /// The step's name and occurrence number, such as `reserve#2`.
        name: String,
        /// Its id, which is the same in all attempts.
        id: String,
        /// The attempt, from 1.
        attempt: u32,
    },
    /// Issue the undo of this step.
    Undo(OpId),
    /// The execution is over. Drop the code, and settle the job with the engine's verdict.
    Stop,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// JSON. A sleep has `null`.
    Value(Bytes),
    /// A step has failed for good.
    Failed {
        /// The step's name and occurrence number, such as `reserve#2`.
        step: String,
        /// Its last error.
        error: String,
    },
    /// A signal that an earlier execution has skipped. The code gets the error of decoding this
    /// JSON again, or else this error.
    Skipped(Bytes, String),
    /// No signal came in time.
    TimedOut,
    /// The run is cancelled.
    Cancelled,
}

/// How an attempt of a local step ended. Errors may include a stack trace.
pub enum StepResult {
    /// It returned this JSON. The transaction commits with its journal entry.
    Done(Bytes, Option<Box<Transaction>>),
    /// It returned, but its result cannot be stored for this reason. The run parks.
    Unstorable(String, Option<Box<Transaction>>),
    /// It failed, and is retried after this delay or its backoff.
    Retry(String, Option<Duration>),
    /// It failed for good.
    Fail(String),
    /// It is repeated after this delay, without counting an attempt.
    Postpone(String, Duration),
    /// A requirement of a transaction failed, so it is repeated with fresh data.
    Conflict(String),
    /// It failed, and the run needs an operator.
    Park(String),
}

/// How the workflow's code ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It returned this JSON.
    Return(Bytes),
    /// It begins again with this input.
    Restart(Bytes),
    /// It failed with this error, so its steps are undone.
    Fail(String),
    /// It did not catch its cancellation.
    Cancelled,
    /// It raised any other error. The run is retried, and then parked.
    Bug(String),
}
