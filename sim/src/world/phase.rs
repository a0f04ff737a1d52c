//! The lifecycle states of a node process, and its reasons for exiting.

use quorate_node::StartError;
use quorate_raft::Fatal;

/// The lifecycle state of a node's process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    /// No process is running.
    Down,
    /// The process has not yet reported that it is ready.
    Starting,
    /// The process is serving requests.
    Running,
    /// The process has exited by itself.
    Ended(Ended),
}

/// Why a node exited by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) cause: Cause,
    /// The node's error message.
    pub(crate) says: String,
}

/// The cause of a node's exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The node's data is corrupt or belongs to another node.
    Damaged,
    /// The node's data was written by a newer release.
    Later,
    /// The node was removed from the cluster.
    Removed,
    /// The node has moved its unusable data aside, in order to rejoin as a new member.
    SetAside,
    /// The node's state diverged from that of the other replicas.
    Differs,
    /// A forced recovery was requested, so the node continues as the only member from its next
    /// start.
    Recovers,
    /// Any other cause.
    Other,
}

impl Ended {
    pub(super) fn from_store_error(e: &quorate_storage::Error) -> Self {
        let cause = match e {
            quorate_storage::Error::NewerFormat { .. } => Cause::Later,
            e if e.is_loss() => Cause::Damaged,
            _ => Cause::Other,
        };
        Self {
            cause,
            says: e.to_string(),
        }
    }

    pub(super) fn from_start_error(e: &StartError) -> Self {
        let cause = match e {
            StartError::Storage(e) | StartError::Raft(quorate_raft::Error::Damaged(e)) => {
                return Self::from_store_error(e);
            }
            StartError::Raft(quorate_raft::Error::NewerState { .. }) => Cause::Later,
            StartError::SetAside { .. } => Cause::SetAside,
            _ => Cause::Other,
        };
        Self {
            cause,
            says: e.to_string(),
        }
    }

    pub(super) fn from_fatal(why: &Fatal) -> Self {
        let cause = match why {
            Fatal::Damaged(_) => Cause::Damaged,
            Fatal::Removed { .. } => Cause::Removed,
            Fatal::Differs { .. } => Cause::Differs,
            Fatal::Recovers { .. } => Cause::Recovers,
            Fatal::Failed(_) | Fatal::TooLarge { .. } | Fatal::Unreadable { .. } => Cause::Other,
        };
        Self {
            cause,
            says: why.to_string(),
        }
    }
}
