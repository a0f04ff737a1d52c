//! Protocol-independent error types, one per kind of operation. [`describe`] converts them
//! to their client-facing form.

pub mod describe;
pub(crate) mod describe_refusals;
pub(crate) mod describe_shards;
pub mod reason;

use quorate_machine::reply::Refusal;
use quorate_machine::store::StoreError;
use quorate_raft::{NotChanged, Shortage};
use quorate_storage::space::FreeSpace;

use super::access::{Denied, Unauthenticated};
use crate::cluster::{RaiseError, RemoveError};
use crate::shards::error::ShardError;

pub use crate::cluster::directory::CatalogueError;

pub use crate::shards::error::Unavailable;

/// The limit that caused a request to be rejected as overloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overload {
    /// The admission queue is full.
    Waiting,
    /// Too many clients are waiting for keys, or following queues.
    Watches,
    /// Too many membership changes are pending.
    MemberChanges,
    /// A consumer is not reading its deliveries.
    FellBehind,
    /// Clients are not reading their responses.
    Untaken,
    /// Too many password checks are pending.
    Passwords,
    /// The JWT issuer's keys have to be fetched first.
    JwtKeys,
    /// The namespace's publish rate limit is exceeded.
    NamespaceRate,
    /// The user's request rate limit is exceeded.
    UserRate,
    /// The user's connection limit is reached.
    UserConnections,
    /// The namespace has too many idempotency keys.
    IdempotencyKeys,
    /// Too many backups are running.
    Backups,
    /// A backup holds disk space that the node needs.
    BackupInTheWay,
    /// Other requests of the namespace are parsing schemas or validating bodies.
    Schemas,
}

/// A write was rejected because disk space is low.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoSpace {
    /// Too few voters have free space above their reserve.
    Voters(Shortage),
    /// The leader lacks space for the writes in flight.
    Leader {
        /// The leader's name.
        node: String,
        /// The leader's free space.
        room: FreeSpace,
    },
}

/// An error admitting a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdmitError {
    /// Credentials are missing or invalid.
    Unauthenticated(Unauthenticated),
    /// This node cannot serve the request right now.
    Unavailable(Unavailable),
    /// A load limit is reached.
    Overload(Overload),
    /// An internal error.
    Internal(String),
}

/// An error executing a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandError {
    /// The command is invalid, or conflicts with the current state.
    Refused(Refusal),
    /// The caller lacks permission.
    Denied(Denied),
    /// This node cannot serve the request right now.
    Unavailable(Unavailable),
    /// The command would store data, and disk space is low.
    NoSpace(NoSpace),
    /// A load limit is reached.
    Overload(Overload),
    /// The catalogue change failed, or has not propagated.
    Catalogue(CatalogueError),
    /// Leadership was lost after the command was proposed. It may or may not take effect.
    Unknown,
    /// The command is committed, but its messages or queue definition have not been relayed to
    /// another partition yet. The string says why.
    InTransit(String),
    /// An internal error.
    Internal(String),
}

/// An error executing a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryError {
    /// The query is invalid, or its target does not exist.
    Refused(Refusal),
    /// The caller lacks permission.
    Denied(Denied),
    /// This node cannot serve the request right now.
    Unavailable(Unavailable),
    /// A load limit is reached.
    Overload(Overload),
    /// An internal error.
    Internal(String),
}

/// The error that ended a consumer stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsumeError {
    /// One of the stream's commands failed.
    Command(CommandError),
    /// Another stream attached the session.
    Superseded,
    /// The session ended: its queue was deleted, or it was detached elsewhere.
    SessionEnded,
}

/// An error removing a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemoveMemberError {
    /// The member is unknown, or removing it would lose quorum.
    Refused(RemoveError),
    /// The member's replicas have not moved to other nodes yet.
    Catalogue(CatalogueError),
    /// The caller lacks permission.
    Denied(Denied),
    /// This node cannot serve the request right now.
    Unavailable(Unavailable),
    /// Another membership change is in progress, or too many are pending.
    Busy(String),
    /// The change may or may not take effect.
    Unknown,
}

/// A member cannot perform the requested operation right now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name} {problem}")]
pub struct Unfit {
    /// The member's name.
    pub name: String,
    /// The cause, phrased to follow the name: "is unreachable".
    pub problem: String,
}

impl Unfit {
    /// Creates the error from a member's name and the cause.
    pub fn new(name: &str, problem: &str) -> Self {
        Self {
            name: name.into(),
            problem: problem.into(),
        }
    }
}

/// An error in an operation on one member, such as a leadership transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeadError {
    /// There is no such member.
    UnknownMember(String),
    /// The member cannot perform the operation right now.
    Unfit(Unfit),
    /// The caller lacks permission.
    Denied(Denied),
    /// This node cannot serve the request right now.
    Unavailable(Unavailable),
}

/// An error raising the active version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaiseVersionError {
    /// A member does not support the version, or did not confirm it.
    Refused(RaiseError),
    /// The caller lacks permission.
    Denied(Denied),
    /// This node cannot serve the request right now.
    Unavailable(Unavailable),
    /// Another membership change is in progress, or too many are pending.
    Busy(String),
    /// The change may or may not take effect.
    Unknown,
}

impl From<QueryError> for CommandError {
    fn from(e: QueryError) -> Self {
        match e {
            QueryError::Refused(refusal) => refusal.into(),
            QueryError::Denied(denied) => Self::Denied(denied),
            QueryError::Unavailable(why) => Self::Unavailable(why),
            QueryError::Overload(which) => Self::Overload(which),
            QueryError::Internal(what) => Self::Internal(what),
        }
    }
}

impl From<CommandError> for ConsumeError {
    fn from(e: CommandError) -> Self {
        Self::Command(e)
    }
}

impl From<Unavailable> for ConsumeError {
    fn from(why: Unavailable) -> Self {
        Self::Command(why.into())
    }
}

macro_rules! from {
    ($($error:ident: $($variant:ident($of:ty)),*;)*) => {
        $($(impl From<$of> for $error {
            fn from(facts: $of) -> Self {
                Self::$variant(facts)
            }
        })*)*
    };
}

from! {
    AdmitError: Unauthenticated(Unauthenticated), Unavailable(Unavailable), Overload(Overload);
    CommandError: Catalogue(CatalogueError), Denied(Denied), Unavailable(Unavailable), NoSpace(NoSpace), Overload(Overload);
    QueryError: Denied(Denied), Unavailable(Unavailable), Overload(Overload);
    RemoveMemberError: Denied(Denied), Unavailable(Unavailable);
    RaiseVersionError: Denied(Denied), Unavailable(Unavailable);
    LeadError: Unfit(Unfit), Denied(Denied), Unavailable(Unavailable);
}

impl From<Refusal> for CommandError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            // Report `AccessChanged` as retriable: the command itself is valid, and the user's
            // updated permissions may allow it.
            Refusal::AccessChanged => Self::Unavailable(Unavailable::AccessChanged),
            Refusal::Unvalidated(_) => Self::Unavailable(Unavailable::RuleChanged),
            Refusal::Moved => Self::Unavailable(Unavailable::Moving),
            refusal => Self::Refused(refusal),
        }
    }
}

impl From<Refusal> for QueryError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Moved => Self::Unavailable(Unavailable::Moving),
            refusal => Self::Refused(refusal),
        }
    }
}

impl From<ShardError> for AdmitError {
    fn from(e: ShardError) -> Self {
        match e {
            ShardError::Unavailable(why) => Self::Unavailable(why),
            ShardError::Unknown => Self::Unavailable(Unavailable::NoQuorum), // a read has no effect
            ShardError::Internal(what) => Self::Internal(what),
        }
    }
}

impl From<quorate_machine::read::ReadError> for AdmitError {
    fn from(e: quorate_machine::read::ReadError) -> Self {
        Self::Internal(e.to_string())
    }
}

impl From<ShardError> for CommandError {
    fn from(e: ShardError) -> Self {
        match e {
            ShardError::Unavailable(why) => Self::Unavailable(why),
            ShardError::Unknown => Self::Unknown,
            ShardError::Internal(what) => Self::Internal(what),
        }
    }
}

impl From<ShardError> for QueryError {
    fn from(e: ShardError) -> Self {
        match e {
            ShardError::Unavailable(why) => Self::Unavailable(why),
            ShardError::Unknown => Self::Unavailable(Unavailable::NoQuorum), // a read has no effect
            ShardError::Internal(what) => Self::Internal(what),
        }
    }
}

impl From<StoreError> for CommandError {
    fn from(e: StoreError) -> Self {
        Self::Internal(e.to_string())
    }
}

impl From<StoreError> for QueryError {
    fn from(e: StoreError) -> Self {
        Self::Internal(e.to_string())
    }
}

impl From<quorate_machine::read::ReadError> for QueryError {
    fn from(e: quorate_machine::read::ReadError) -> Self {
        match e {
            quorate_machine::read::ReadError::Refused(refusal) => refusal.into(),
            quorate_machine::read::ReadError::Store(e) => e.into(),
        }
    }
}

impl RemoveMemberError {
    /// Converts the membership task's error. `leads` builds the redirect to the leader.
    pub fn of(e: RemoveError, leads: impl FnOnce(Option<u64>) -> Unavailable) -> Self {
        match e {
            RemoveError::UnknownMember(_)
            | RemoveError::Last(_)
            | RemoveError::QuorumAtRisk { .. } => Self::Refused(e),
            RemoveError::Overloaded | RemoveError::NotChanged(NotChanged::Busy(_)) => {
                Self::Busy(e.to_string())
            }
            RemoveError::NotChanged(NotChanged::NotLeader { leader }) => {
                Self::Unavailable(leads(leader))
            }
            RemoveError::NotChanged(NotChanged::Unknown) => Self::Unknown,
        }
    }
}

impl RaiseVersionError {
    /// Converts the membership task's error. `leads` builds the redirect to the leader.
    pub fn of(e: RaiseError, leads: impl FnOnce(Option<u64>) -> Unavailable) -> Self {
        match e {
            RaiseError::NotRead { .. } | RaiseError::Silent { .. } => Self::Refused(e),
            RaiseError::Overloaded | RaiseError::NotChanged(NotChanged::Busy(_)) => {
                Self::Busy(e.to_string())
            }
            RaiseError::NotChanged(NotChanged::NotLeader { leader }) => {
                Self::Unavailable(leads(leader))
            }
            RaiseError::NotChanged(NotChanged::Unknown) => Self::Unknown,
        }
    }
}

impl From<quorate_machine::read::ReadError> for CommandError {
    fn from(e: quorate_machine::read::ReadError) -> Self {
        QueryError::from(e).into()
    }
}
