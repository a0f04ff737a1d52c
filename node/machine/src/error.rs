//! The error type of an operation: either a rejected command or a store failure.

use crate::reply::{Refusal, Reply};
use crate::store::StoreError;

/// Why an operation did not complete.
pub(crate) enum Stop {
    /// The command is refused and changed nothing.
    Refused(Refusal),
    /// The store failed, and must not be used again.
    Store(StoreError),
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// The result of an operation.
pub(crate) type Done = Result<Reply, Stop>;
