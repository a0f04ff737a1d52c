//! Durable workflows: functions that survive crashes, and may wait for days. See guarantee P16 in
//! `docs/guarantees.md`.

mod builder;
pub mod engine;
mod error;
mod executor;
mod handle;
mod run;
mod step;
mod worker;

pub use builder::{Local, LocalStep, QueueStep, Queued, StepBuilder};
pub use error::{Fail, RunError};
#[cfg(feature = "postgres")]
pub(crate) use handle::encode;
pub use handle::{Signal, Started, Workflow};
pub use run::Run;
pub use step::Step;
pub use worker::{Mismatch, WorkflowWorker};
