//! Converts a handler's return value to a message outcome.

use std::any::Any;
use std::fmt::Display;

use crate::consumer::Outcome;
use crate::error::{Error, Reason, Unmet};
use crate::transaction::{LENGTH_BELOW, NEVER_FITS, Transaction};

/// The result of handling a message. Handlers can return any type that converts to it:
///
/// | Return value | Effect |
/// |---|---|
/// | `()` | The message is acknowledged. |
/// | [`Outcome`] | The message is settled with that outcome. |
/// | [`Transaction`] | Committed with the acknowledgement; if rejected, the message is retried. |
/// | `Result<_, E>` | `Ok`: as above. `Err`: retried after the backoff, with the error as the reason. |
///
/// After a transaction conflict or without a leader, the handler runs again and no attempt is
/// counted. A conflict that repeats although nothing changed is a failure.
/// [Backpressure](Error::is_backpressure) delays the message without counting an attempt. The same
/// rules apply to an `Err` that holds such an [`Error`], directly or as a
/// `Box<dyn std::error::Error>` with or without `Send + Sync`.
///
/// ```
/// use std::time::Duration;
/// use quorate_client::{Handled, Job, Outcome};
///
/// async fn ship(job: Job<u64>) -> Result<Handled, String> {
///     match job.value {
///         0 => return Err("there is no order 0".into()), // retried, and eventually parked
///         1..9 => return Ok(Outcome::park("such orders are shipped by hand").into()),
///         _ => {}
///     }
///     if job.attempt > 3 {
///         return Ok(Outcome::snooze(Duration::from_secs(3600)).into()); // counts no attempt
///     }
///     let done = job.transaction().put(&format!("order/{}", job.value), "shipped");
///     Ok(done.into()) // committed with the acknowledgement
/// }
/// # let _ = ship;
/// ```
#[derive(Debug)]
pub enum Handled {
    /// Settles the message.
    Settle(Outcome),
    /// Commits the transaction together with the acknowledgement.
    Commit(Box<Transaction>),
    /// The handler failed for this reason. The message is retried after the backoff.
    Fail(String),
    /// A conflict or transient error occurred, for this reason; see
    /// [`OnConflict`](crate::OnConflict).
    Again(String),
}

/// The prefix that marks the reason of a [`Handled::Again`] as a conflict.
pub(super) const CONFLICT: &str = "Conflict: ";

impl Handled {
    /// Runs the handler again, like [`Handled::Again`]. If the next run gives the same description,
    /// nothing has changed, so the attempt fails with that description as its reason.
    pub fn conflict(description: impl Display) -> Self {
        Self::Again(format!("{CONFLICT}{description}"))
    }

    /// Postpones the message for a second without counting an attempt, and logs why.
    pub fn backpressure(description: impl Display) -> Self {
        tracing::warn!("message postponed because of backpressure: {description}");
        Self::Settle(Outcome::snooze(std::time::Duration::from_secs(1)))
    }

    /// The outcome for a transient error; `None` if the error counts as the handler's failure.
    pub(super) fn from_transient(error: &Error, description: impl Display) -> Option<Self> {
        match error {
            _ if error.is_backpressure() => Some(Self::backpressure(description)),
            Error::NoLeader { .. } => Some(Self::Again(description.to_string())),
            _ => is_conflict_or_no_leader(error).then(|| Self::conflict(description)),
        }
    }
}

impl From<()> for Handled {
    fn from((): ()) -> Self {
        Self::Settle(Outcome::Ack)
    }
}

impl From<Outcome> for Handled {
    fn from(outcome: Outcome) -> Self {
        Self::Settle(outcome)
    }
}

impl From<Transaction> for Handled {
    fn from(transaction: Transaction) -> Self {
        Self::Commit(Box::new(transaction))
    }
}

impl<T: Into<Self>, E: Display + 'static> From<Result<T, E>> for Handled {
    fn from(result: Result<T, E>) -> Self {
        match result {
            Ok(handled) => handled.into(),
            // Use `{:#}`, because some error types include their causes only in that format.
            Err(error) => {
                let description = format!("{error:#}");
                let transient =
                    downcast(&error).and_then(|error| Self::from_transient(error, &description));
                transient.unwrap_or(Self::Fail(description))
            }
        }
    }
}

impl Error {
    /// Whether a queue, a quota or the disk is full, or a [`Transaction::require_length_below`] is
    /// not met. Nothing was applied, and the same request succeeds once capacity is available.
    pub fn is_backpressure(&self) -> bool {
        let refusal = match self {
            Self::Refused(refusal) => refusal,
            Self::Behind { cause } => return cause.is_backpressure(),
            _ => return false,
        };
        matches!(
            refusal.reason,
            Reason::QueueFull | Reason::QuotaReached | Reason::NoSpace
        ) && refusal.details.get(NEVER_FITS.0) != Some(NEVER_FITS.1)
            || refusal.details.get(LENGTH_BELOW.0) == Some(LENGTH_BELOW.1)
    }
}

/// Downcasts an error, also through a `Box`.
pub(crate) fn downcast<E: std::error::Error + 'static>(error: &dyn Any) -> Option<&E> {
    type Boxed = Box<dyn std::error::Error>;
    type Sent = Box<dyn std::error::Error + Send + Sync>;
    let boxed = || error.downcast_ref::<Boxed>()?.downcast_ref::<E>();
    let sent = || error.downcast_ref::<Sent>()?.downcast_ref::<E>();
    error.downcast_ref::<E>().or_else(boxed).or_else(sent)
}

/// Whether the error is a conflict or a missing leader: nothing was applied, and a rerun may
/// succeed.
pub(super) fn is_conflict_or_no_leader(error: &Error) -> bool {
    match error {
        Error::NoLeader { .. } => true,
        Error::Refused(refusal) => matches!(refusal.unmet, Some(Unmet::Require { .. })),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use super::*;

    #[test]
    fn unavailable_leader_does_not_count_as_a_message_failure() {
        let none = || Error::NoLeader {
            waited: Duration::from_secs(1),
            answers: Vec::new(),
        };
        let boxed: Box<dyn std::error::Error + Send + Sync> = none().into();
        assert_matches!(Handled::from(Err::<(), _>(none())), Handled::Again(_));
        assert_matches!(Handled::from(Err::<(), _>(boxed)), Handled::Again(_));
        assert_matches!(
            Handled::from(Err::<(), _>(Error::Config("x".into()))),
            Handled::Fail(_)
        );
    }
}
