//! The error type of an operation: either a rejected command or a store failure.

use crate::reply::{Refusal, Reply};
use crate::store::StoreError;

/// Why an operation did not come to its end.
pub(crate) enum Stop {
    /// The command is refused and changed nothing.
    Refused(Refusal),
    /// The store failed; the process must not go on with it.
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

/// What came of a verb.
pub(crate) type Done = Result<Reply, Stop>;
