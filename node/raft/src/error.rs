//! The error type for starting and running a replica.

use openraft::errors::Fatal;

use crate::types::Types;

/// Why a replica cannot start or continue.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// Settings that contradict each other.
    #[error("invalid Raft settings: {0}")]
    Settings(String),
    /// The state has a format version that this build cannot read.
    #[error(
        "the state has format version {active}, but this build supports up to version {reads_to}: upgrade \
         this node"
    )]
    NewerState {
        /// The state's active version.
        active: u32,
        /// The newest version that this build reads.
        reads_to: u32,
    },
    /// The log has an entry that this build cannot read.
    #[error("{0}")]
    Unreadable(String),
    /// Stored data is corrupt or missing.
    #[error(transparent)]
    Damaged(quorate_storage::Error),
    /// The replica has stopped.
    #[error("the replica has stopped: {0}")]
    Stopped(String),
}

impl From<Fatal<Types>> for Error {
    fn from(e: Fatal<Types>) -> Self {
        Self::Stopped(e.to_string())
    }
}
