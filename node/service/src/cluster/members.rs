//! The handle for requesting member removals and version upgrades, and their error types.

use quorate_machine::Versions;
use quorate_raft::NotChanged;
use quorate_raft::service::Join;
use tokio::sync::{mpsc, oneshot};

/// The capacity of each request queue. Further requests are rejected, and can be retried.
const WAITING_MAX: usize = 16;

/// Requests membership changes. Clones send to the same task.
#[derive(Clone)]
pub struct Members {
    removals: mpsc::Sender<Removal>,
    raises: mpsc::Sender<Raise>,
}

/// The receiving ends of the membership task's request queues.
pub struct Inbox {
    pub(super) joins: mpsc::Receiver<Join>,
    pub(super) removals: mpsc::Receiver<Removal>,
    pub(super) raises: mpsc::Receiver<Raise>,
}

/// Creates the sender for joins, the handle for removals and version raises, and the inbox that
/// receives them.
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

/// A request to remove a member.
pub struct Removal {
    pub(super) name: String,
    pub(super) answer: oneshot::Sender<Result<(), RemoveError>>,
}

/// A request to raise the active version.
pub struct Raise {
    /// The target version; 0 means the highest version that every member reads and writes.
    pub(super) to: u32,
    pub(super) answer: oneshot::Sender<Result<u32, RaiseError>>,
}

/// Why a member was not removed.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum RemoveError {
    /// There is no such member.
    #[error("member {0:?} not found")]
    UnknownMember(String),
    /// The member is the only voter.
    #[error("cannot remove {0}: it is the only voting member")]
    Last(String),
    /// Too few of the remaining voters respond to form a quorum.
    #[error(
        "removing {name} would lose quorum: only {answering} of the {rest} other voters can be reached"
    )]
    QuorumAtRisk {
        /// The member's name.
        name: String,
        /// How many voters would be left.
        rest: usize,
        /// How many of the remaining voters respond.
        answering: usize,
    },
    /// Too many changes are pending.
    #[error("too many membership changes are pending")]
    Overloaded,
    /// The change failed, or its outcome is unknown.
    #[error(transparent)]
    NotChanged(#[from] NotChanged),
}

/// Why the active version was not raised.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum RaiseError {
    /// A member's release cannot read the version.
    #[error("{name} (id {id}) supports {versions}, not version {to}")]
    NotRead {
        /// The member's name.
        name: String,
        /// The member's id.
        id: u64,
        /// The format versions that the member supports.
        versions: Versions,
        /// The requested version.
        to: u32,
    },
    /// A member did not report its supported versions.
    #[error("failed to get the supported versions of {name} (id {id}): {problem}")]
    Silent {
        /// The member's name.
        name: String,
        /// The member's id.
        id: u64,
        /// The cause.
        problem: String,
    },
    /// Too many changes are pending.
    #[error("too many membership changes are pending")]
    Overloaded,
    /// The change failed, or its outcome is unknown.
    #[error(transparent)]
    NotChanged(#[from] NotChanged),
}

impl Members {
    /// Removes every member with this name. Returns once a majority of the remaining voters has the
    /// change on disk.
    ///
    /// # Errors
    /// See [`RemoveError`]. Only the leader removes members; to remove itself, it first hands over
    /// its leadership.
    pub async fn remove(&self, name: String) -> Result<(), RemoveError> {
        let (answer, answered) = oneshot::channel();
        self.removals
            .try_send(Removal { name, answer })
            .map_err(|_| RemoveError::Overloaded)?;
        answered
            .await
            .unwrap_or(Err(RemoveError::NotChanged(NotChanged::Unknown)))
    }

    /// Raises the active version to `to`, or if `to` is 0, to the highest version that every member
    /// reads and writes. Returns the resulting active version, which may already have been higher.
    ///
    /// # Errors
    /// See [`RaiseError`]. Only the leader raises the version.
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
