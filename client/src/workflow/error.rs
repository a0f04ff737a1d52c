//! The errors of workflow code.

use std::fmt::Display;

use crate::error::Error;

/// A failure that no retry can cure, such as a declined card.
///
/// If a step returns it, the step fails at once. If a workflow returns it, the run undoes its steps
/// and then fails.
///
/// ```
/// use quorate_client::Fail;
///
/// async fn charge(cents: u64) -> Result<(), Fail> {
///     if cents > 1_000_000 {
///         return Err(Fail::new("the card was declined"));
///     }
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Fail(String);

impl Fail {
    /// A failure with this reason.
    pub fn new(reason: impl Display) -> Self {
        Self(reason.to_string())
    }
}

/// An error in a workflow's code. If the code returns any error other than [`RunError::Bug`], the
/// run undoes its steps and ends.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Run, RunError};
/// async fn is_approved(run: &Run) -> Result<bool, RunError> {
///     match run.event("approval", Duration::from_secs(3600)).await {
///         Err(RunError::EventTimeout { .. }) => Ok(false),
///         answer => answer,
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The workflow has decided to fail.
    #[error(transparent)]
    Fail(#[from] Fail),
    /// A step or a child has failed for good.
    #[error("{step} failed: {error}")]
    StepFailed {
        /// The step's name and occurrence number, such as `bank#1`.
        step: String,
        /// Its last error.
        error: String,
    },
    /// No signal came in time.
    #[error("the event {event:?} did not come in time")]
    EventTimeout {
        /// The event's name.
        event: String,
    },
    /// The run is cancelled.
    #[error("the run is cancelled")]
    Cancelled,
    /// The code cannot go on, for example because a value has the wrong type. Nothing is undone:
    /// the run is retried, and then parks until it is resumed.
    #[error("{0}")]
    Bug(String),
}

impl From<Error> for RunError {
    fn from(error: Error) -> Self {
        Self::Bug(error.to_string())
    }
}
