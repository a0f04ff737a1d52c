//! The types that the engine exchanges with its host, the language layer that runs workflow code.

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
    /// The step's argument in a stable encoding. Without it, a replay cannot detect a changed
    /// argument.
    pub argument: Option<Bytes>,
    /// Set if a queue serves the step.
    pub call: Option<Call>,
    /// The step fails after this many attempts. If unset, the run is parked at the workflow's
    /// attempt limit instead.
    pub attempts: Option<u32>,
    /// The first and the longest delay between attempts, if they are not the workflow's.
    pub backoff: Option<(Duration, Duration)>,
    /// Whether the workflow code has registered an undo for the step.
    pub has_undo: bool,
}

/// The message that a workflow step publishes to a queue.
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
    /// Whether the message starts a child run, which is cancelled with its parent.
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

/// What the host (the language layer that runs the workflow code) must do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Give the workflow code this operation's result, and run the code until it blocks.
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
    /// The operation's result, as JSON. A sleep returns `null`.
    Value(Bytes),
    /// A step has failed for good.
    Failed {
        /// The step's name and occurrence number, such as `reserve#2`.
        step: String,
        /// Its last error.
        error: String,
    },
    /// A signal that an earlier execution skipped as undecodable: its JSON and the recorded error.
    /// The workflow code gets a fresh decoding error, or the recorded one if decoding now succeeds.
    Skipped(Bytes, String),
    /// No signal came in time.
    TimedOut,
    /// The run is cancelled.
    Cancelled,
}

/// How an attempt of a local step ended. Errors may include a stack trace.
pub enum StepResult {
    /// The step returned this JSON. Any transaction commits atomically with the step's journal
    /// entry.
    Done(Bytes, Option<Box<Transaction>>),
    /// The step returned, but its result cannot be stored, for this reason. The run parks.
    Unstorable(String, Option<Box<Transaction>>),
    /// The step failed, and is retried after this delay or its backoff.
    Retry(String, Option<Duration>),
    /// The step failed permanently.
    Fail(String),
    /// The step is repeated after this delay, without counting an attempt.
    Postpone(String, Duration),
    /// A transaction precondition failed, so the step is repeated with fresh data.
    Conflict(String),
    /// The step failed, and the run is parked until an operator resumes it.
    Park(String),
}

/// How the workflow's code ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The workflow returned this JSON.
    Return(Bytes),
    /// The workflow restarts with this input.
    Restart(Bytes),
    /// The workflow failed with this error, so its steps are undone.
    Fail(String),
    /// The workflow did not catch its cancellation.
    Cancelled,
    /// The workflow raised any other error. The run is retried, and then parked.
    Bug(String),
}
