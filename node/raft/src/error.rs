//! The error type for starting and running a replica.

use openraft::errors::Fatal;

use crate::types::Types;

/// The replica cannot go on.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// Settings that contradict each other.
    #[error("invalid Raft settings: {0}")]
    Settings(String),
    /// The state is of a version that this program cannot read.
    #[error(
        "the state has format version {active}, but this build supports up to version {reads_to}: upgrade \
         this node"
    )]
    NewerState {
        /// The active version in it.
        active: u32,
        /// The newest that is read.
        reads_to: u32,
    },
    /// The log has an entry that this program cannot read.
    #[error("{0}")]
    Unreadable(String),
    /// What the disk has kept is not what was written.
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
