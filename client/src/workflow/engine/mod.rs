//! The replay engine, which all languages share. It provides guarantee P16 of `docs/guarantees.md`.
//!
//! A language layer, the *host*, runs the workflow's code. It reports each operation that the code
//! issues, and asks for the next [`Event`] whenever the code is blocked. Events are a function of
//! the journal alone, so a replay repeats what the first execution did.
//!
//! `replay` and `waits` apply journal entries, `plan` decides what to do at the journal's end, and
//! `batch` builds the records. None of them does I/O; `execution` does.

mod batch;
mod execution;
mod host;
mod identity;
mod operation;
mod plan;
mod replay;
mod state;
mod waits;

pub use execution::{Controls, Execution};
pub(crate) use identity::uuid;
pub use operation::{
    Action, Call, Ending, Event, OpId, Rejection, Resolution, StepResult, StepSpec,
};
