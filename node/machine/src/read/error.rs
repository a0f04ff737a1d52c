//! The error type of queries.

use crate::error::Stop;
use crate::reply::Refusal;
use crate::store::StoreError;

/// Why a query failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// The query names something that does not exist or is out of range.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<Stop> for ReadError {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Refused(refusal) => Self::Refused(refusal),
            Stop::Store(error) => Self::Store(error),
        }
    }
}
