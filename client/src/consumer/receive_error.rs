//! The error type of [`Consumer::next`](crate::Consumer::next).

use super::undecodable::Undecodable;
use crate::error::Error;

/// An error returned instead of a delivery. Converting it to an [`Error`], as `?` does, drops any
/// undecodable message in it. That message is redelivered when its lease expires.
///
/// ```no_run
/// # use quorate_client::{Consumer, Error, Json, ReceiveError};
/// # async fn example(mut consumer: Consumer<u64, Json>) -> Result<(), Error> {
/// match consumer.next().await {
///     Some(Ok(delivery)) => delivery.ack().await?,
///     Some(Err(ReceiveError::Undecodable(broken))) => broken.park().await?,
///     Some(Err(error)) => return Err(error.into()),
///     None => {}
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReceiveError {
    /// A message body cannot be decoded. Contains the message, which is still leased.
    #[error("the body of message {} cannot be decoded: {}", .0.position(), .0.problem())]
    Undecodable(Undecodable),
    /// The session ended or cannot reconnect.
    #[error(transparent)]
    Session(#[from] Error),
}

impl ReceiveError {
    /// Whether this is a session error that a later retry may resolve; see [`Error::retryable`].
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Session(error) if error.retryable())
    }
}

impl From<ReceiveError> for Error {
    fn from(error: ReceiveError) -> Self {
        match error {
            ReceiveError::Undecodable(broken) => Self::Decode {
                position: broken.position(),
                problem: broken.problem().to_owned(),
            },
            ReceiveError::Session(error) => error,
        }
    }
}
