//! The lifecycle states of a node process, and its reasons for exiting.

use quorate_node::StartError;
use quorate_raft::Fatal;

/// Where a node's process is in its life.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    /// There is none.
    Down,
    /// It has not said yet that it is ready.
    Starting,
    /// It serves.
    Running,
    /// It has ended itself.
    Ended(Ended),
}

/// Why a node has ended itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) cause: Cause,
    /// In the node's words, for people.
    pub(crate) says: String,
}

/// What a node's end comes of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// What its disk has is not what was written, or not its own.
    Damaged,
    /// Its disk was written by a later program.
    Later,
    /// It is no member any more.
    Removed,
    /// It has put its data out of the way.
    SetAside,
    /// Its state is not that of the others.
    Differs,
    /// It is to go on alone from its next start.
    Recovers,
    /// Anything else.
    Other,
}

impl Ended {
    pub(super) fn by_store(e: &quorate_storage::Error) -> Self {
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

    pub(super) fn before_it_ran(e: &StartError) -> Self {
        let cause = match e {
            StartError::Storage(e) | StartError::Raft(quorate_raft::Error::Damaged(e)) => {
                return Self::by_store(e);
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

    pub(super) fn while_it_ran(why: &Fatal) -> Self {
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
