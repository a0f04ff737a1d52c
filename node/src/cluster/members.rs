//! The handle for requesting member removals and version upgrades, and their error types.

use quorate_machine::Versions;
use quorate_raft::NotChanged;
use quorate_raft::service::Join;
use tokio::sync::{mpsc, oneshot};

/// Changes that wait for their turn; more are told to come back.
const WAITING_MAX: usize = 16;

/// Where changes of the members are asked for. Clones share the task.
#[derive(Clone)]
pub struct Members {
    removals: mpsc::Sender<Removal>,
    raises: mpsc::Sender<Raise>,
}

/// What arrives at the task.
pub struct Inbox {
    pub(super) joins: mpsc::Receiver<Join>,
    pub(super) removals: mpsc::Receiver<Removal>,
    pub(super) raises: mpsc::Receiver<Raise>,
}

/// Where new members ask, where removals are asked for, and where both arrive.
pub fn channel() -> (mpsc::Sender<Join>, Members, Inbox) {
    let (join, joins) = mpsc::channel(WAITING_MAX);
    let (remove, removals) = mpsc::channel(WAITING_MAX);
    let (raise, raises) = mpsc::channel(WAITING_MAX);
    (
        join,
        Members {
            removals: remove,
            raises: raise,
        },
        Inbox {
            joins,
            removals,
            raises,
        },
    )
}

/// A removal that was asked for.
pub struct Removal {
    pub(super) name: String,
    pub(super) answer: oneshot::Sender<Result<(), RemoveError>>,
}

/// A raise that was asked for.
pub struct Raise {
    /// 0: the highest that every member reads and writes.
    pub(super) to: u32,
    pub(super) answer: oneshot::Sender<Result<u32, RaiseError>>,
}

/// Why a member was not removed.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum RemoveError {
    /// There is no such member.
    #[error("member {0:?} not found")]
    UnknownMember(String),
    /// It is the only voter.
    #[error("cannot remove {0}: it is the only voting member")]
    Last(String),
    /// Without it, too few of the others answer.
    #[error(
        "removing {name} would lose quorum: only {answering} of the {rest} other voters can be reached"
    )]
    QuorumAtRisk {
        /// The member.
        name: String,
        /// How many voters would be left.
        rest: usize,
        /// How many of them answer.
        answering: usize,
    },
    /// Too many changes wait for their turn.
    #[error("too many membership changes are pending")]
    Overloaded,
    /// It was not done, or not for certain.
    #[error(transparent)]
    NotChanged(#[from] NotChanged),
}

/// Why the active version was not raised.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum RaiseError {
    /// A member's program cannot read it.
    #[error("{name} (id {id}) supports {versions}, not version {to}")]
    NotRead {
        /// The member.
        name: String,
        /// The member.
        id: u64,
        /// What it reads.
        versions: Versions,
        /// What was asked for.
        to: u32,
    },
    /// A member does not say what it reads.
    #[error("failed to get the supported versions of {name} (id {id}): {problem}")]
    Silent {
        /// The member.
        name: String,
        /// The member.
        id: u64,
        /// What happened.
        problem: String,
    },
    /// Too many changes wait for their turn.
    #[error("too many membership changes are pending")]
    Overloaded,
    /// It was not done, or not for certain.
    #[error(transparent)]
    NotChanged(#[from] NotChanged),
}

impl Members {
    /// Removes whoever has this name. Returns when a majority of those who are left has it on disk.
    ///
    /// # Errors
    /// See [`RemoveError`]. It is the leader's to do; one that is to remove itself lets another lead first.
    pub async fn remove(&self, name: String) -> Result<(), RemoveError> {
        let (answer, answered) = oneshot::channel();
        self.removals
            .try_send(Removal { name, answer })
            .map_err(|_| RemoveError::Overloaded)?;
        answered
            .await
            .unwrap_or(Err(RemoveError::NotChanged(NotChanged::Unknown)))
    }

    /// Raises the active version, to the highest that every member reads and writes if `to` is 0. Returns the
    /// one that is active then, which is a later one if it was raised before.
    ///
    /// # Errors
    /// See [`RaiseError`]. It is the leader's to do.
    pub async fn raise(&self, to: u32) -> Result<u32, RaiseError> {
        let (answer, answered) = oneshot::channel();
        self.raises
            .try_send(Raise { to, answer })
            .map_err(|_| RaiseError::Overloaded)?;
        answered
            .await
            .unwrap_or(Err(RaiseError::NotChanged(NotChanged::Unknown)))
    }
}
