//! Converts errors to their client-facing form: a stable reason code, a message, a hint and
//! structured details.
//!
//! Programs must rely on the reason and details, not on the message, which may change. The details
//! of each reason are part of the protocol and are listed in docs/protocol.md.

use std::fmt::Display;

use quorate_machine::limits::NODE_NAME_BYTES_MAX;

use super::reason::Reason;
use super::{
    AdmitError, CommandError, ConsumeError, LeadError, NoSpace, Overload, QueryError,
    RaiseVersionError, RemoveMemberError, Unavailable, describe_shards,
};
use crate::access::{Denied, Unauthenticated};
use crate::cluster::{RaiseError, RemoveError};

/// The maximum length of an error message or detail. They need a limit because they are sent in
/// size-limited headers, and may quote a name of any length.
const TEXT_BYTES_MAX: usize = 1024;

/// Structured error details, as name-value pairs.
pub type Details = Vec<(&'static str, String)>;

/// A protocol-independent description of an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// The stable reason code.
    pub reason: Reason,
    /// A human-readable message.
    pub message: String,
    /// A human-readable hint on how to resolve the error.
    pub action: &'static str,
    /// The message's values in structured form.
    pub details: Details,
}

impl Description {
    /// Creates a description with the reason's default hint and no details.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: truncate(message.into(), TEXT_BYTES_MAX),
            action: reason.action(),
            details: Vec::new(),
        }
    }

    /// Adds details.
    #[must_use]
    pub fn with<const N: usize>(mut self, details: [(&'static str, &dyn Display); N]) -> Self {
        self.details.extend(facts(details));
        self
    }

    /// Replaces the hint.
    #[must_use]
    pub fn action(self, action: &'static str) -> Self {
        Self { action, ..self }
    }
}

/// Truncates a text to `bytes_max` bytes, and appends an ellipsis if it was longer.
pub(crate) fn truncate(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max));
        text.push('…');
    }
    text
}

/// An error that clients are notified of.
pub trait Describe {
    /// Returns the client-facing description.
    fn describe(&self) -> Description;
}

impl Describe for Unavailable {
    fn describe(&self) -> Description {
        match self {
            Self::NotLeader { name, client_addr } => Description::new(
                Reason::NotLeader,
                format!("this node is not the leader; the leader is {name} at {client_addr}"),
            )
            .with([("leader_name", name), ("leader_addr", client_addr)]),
            Self::NoQuorum => {
                let message =
                    "no quorum: this node knows of no leader backed by a majority of the members";
                Description::new(Reason::NoQuorum, message)
            }
            Self::Moving => describe_shards::namespace_moving(),
            Self::RuleChanged => {
                let message = "a queue's schema or routes changed during the request";
                Description::new(Reason::NoQuorum, message).action("retry; nothing was stored")
            }
            Self::Forming => {
                let message = "no quorum: the cluster has not formed yet; waiting for the other --bootstrap nodes";
                Description::new(Reason::NoQuorum, message)
                    .action("start the other --bootstrap nodes, then retry")
            }
            Self::ShuttingDown => Description::new(
                Reason::ShuttingDown,
                "the node that handles the request is shutting down",
            ),
            Self::AccessChanged => Description::new(
                Reason::AccessChanged,
                "the user or its permissions changed during the request",
            ),
            Self::WrongShard(right) => describe_shards::wrong_shard(*right),
            Self::ClientTooOld(shard) => describe_shards::client_too_old(*shard),
            Self::Partitioned(queue) => describe_shards::partitioned(queue),
            Self::NoPartitions => describe_shards::no_partitions(),
            Self::UnknownShard(id) => describe_shards::unknown_shard(*id),
            Self::ShardDown(id) => describe_shards::shard_down(*id),
            Self::CatalogueOutdated => describe_shards::catalogue_outdated(),
        }
    }
}

/// The hint for rate limit errors.
const SLOW_DOWN_HINT: &str = "retry after one second, at a lower rate";

impl Describe for Overload {
    fn describe(&self) -> Description {
        let of = |message: &str| Description::new(Reason::Overloaded, message);
        match self {
            Self::Waiting => of("too many requests are in flight on this node"),
            Self::Watches => of("too many key watches or queue followers on this node")
                .action("open fewer at once"),
            Self::MemberChanges => of("too many membership changes are pending"),
            Self::IdempotencyKeys => of(
                "the namespace's key-value store is too full for more idempotency keys",
            )
            .action("retry when keys have expired, lower --idempotency-window, or use message ids"),
            Self::Backups => of("too many backups are running on this node"),
            Self::BackupInTheWay => {
                of("backup aborted: the node needs the disk space that the backup was holding")
                    .action("retry the backup at a higher rate, or free disk space first")
            }
            Self::Schemas => of("the namespace has too many schemas or bodies to check"),
            Self::Passwords => {
                of("too many password checks are pending").action("use a token instead")
            }
            Self::JwtKeys => {
                of("the token cannot be verified until the issuer's keys (JWKS) are fetched")
                    .action("retry; if this persists, check that the nodes can reach --jwt-keys")
            }
            Self::NamespaceRate => {
                of("namespace publish rate limit exceeded").action(SLOW_DOWN_HINT)
            }
            Self::UserRate => of("user request rate limit exceeded").action(SLOW_DOWN_HINT),
            Self::UserConnections => {
                of("user connection limit reached for producers and consumers")
                    .action("share connections between producers and consumers")
            }
            Self::Untaken => {
                of("clients are not reading their responses; this node cannot buffer more")
            }
            Self::FellBehind => of("slow consumer: it is not reading its deliveries fast enough")
                .action("reattach with less credit (prefetch)"),
        }
    }
}

impl Describe for NoSpace {
    fn describe(&self) -> Description {
        match self {
            Self::Voters(short) => {
                let list = |what: fn(&quorate_raft::Short) -> String| {
                    short.nodes.iter().map(what).collect::<Vec<_>>().join(",")
                };
                Description::new(Reason::NoSpace, short.to_string()).with([
                    ("nodes", &list(|node| node.name.clone())),
                    (
                        "free_bytes",
                        &list(|node| node.report.free_bytes.to_string()),
                    ),
                    (
                        "reserve_bytes",
                        &list(|node| node.report.reserve_bytes.to_string()),
                    ),
                ])
            }
            Self::Leader { node, room } => Description::new(
                Reason::NoSpace,
                format!("low disk space: the leader {node} has {room}"),
            )
            .with([
                ("nodes", node),
                ("free_bytes", &room.free_bytes),
                ("reserve_bytes", &room.reserve_bytes),
            ]),
        }
    }
}

impl Describe for AdmitError {
    fn describe(&self) -> Description {
        match self {
            Self::Unauthenticated(Unauthenticated::Missing) => {
                Description::new(Reason::Unauthenticated, "authentication required")
            }
            Self::Unauthenticated(Unauthenticated::Wrong) => {
                let message = "authentication failed: the user, password or token is invalid, expired or revoked";
                Description::new(Reason::Unauthenticated, message)
                    .action("check the credentials, or get a new token: `quorate token create`")
            }
            Self::Unavailable(why) => why.describe(),
            Self::Overload(which) => which.describe(),
            Self::Internal(what) => Description::new(Reason::Internal, what.clone()),
        }
    }
}

impl Describe for Denied {
    fn describe(&self) -> Description {
        let Self {
            user,
            permission,
            resource,
            name,
        } = self;
        let on = match (*resource, *permission) {
            _ if name.is_empty() => format!("the {resource}"),
            // The message says "anything", because a grant on one queue, subject or key is enough.
            ("namespace", "publish" | "manage") => format!("anything in the namespace {name:?}"),
            _ => format!("the {resource} {name:?}"),
        };
        let message =
            format!("permission denied: user {user:?} lacks {permission} permission on {on}");
        Description::new(Reason::PermissionDenied, message).with([
            ("user", user),
            ("permission", permission),
            ("resource", resource),
            ("name", name),
        ])
    }
}

impl Describe for CommandError {
    fn describe(&self) -> Description {
        match self {
            Self::Refused(refusal) => refusal.describe(),
            Self::Denied(denied) => denied.describe(),
            Self::Unavailable(why) => why.describe(),
            Self::NoSpace(why) => why.describe(),
            Self::Catalogue(e) => e.describe(),
            Self::Overload(which) => which.describe(),
            Self::Unknown => unknown_outcome(),
            Self::InTransit(why) => describe_shards::in_transit(why),
            Self::Internal(what) => Description::new(Reason::Internal, what.clone()),
        }
    }
}

impl Describe for QueryError {
    fn describe(&self) -> Description {
        match self {
            Self::Refused(refusal) => refusal.describe(),
            Self::Denied(denied) => denied.describe(),
            Self::Unavailable(why) => why.describe(),
            Self::Overload(which) => which.describe(),
            Self::Internal(what) => Description::new(Reason::Internal, what.clone()),
        }
    }
}

impl Describe for ConsumeError {
    fn describe(&self) -> Description {
        match self {
            Self::Command(e) => e.describe(),
            Self::Superseded => Description::new(
                Reason::ConsumerFenced,
                "another stream took over this consumer session",
            ),
            Self::SessionEnded => {
                let message = "the consumer session ended: its queue was deleted, or it was detached elsewhere";
                Description::new(Reason::UnknownConsumer, message)
            }
        }
    }
}

impl Describe for RemoveMemberError {
    fn describe(&self) -> Description {
        match self {
            Self::Catalogue(e) => e.describe(),
            Self::Refused(e) => e.describe(),
            Self::Denied(denied) => denied.describe(),
            Self::Unavailable(why) => why.describe(),
            Self::Busy(why) => busy(why),
            Self::Unknown => unknown_outcome(),
        }
    }
}

impl Describe for RaiseVersionError {
    fn describe(&self) -> Description {
        match self {
            Self::Refused(e) => e.describe(),
            Self::Denied(denied) => denied.describe(),
            Self::Unavailable(why) => why.describe(),
            Self::Busy(why) => busy(why),
            Self::Unknown => unknown_outcome(),
        }
    }
}

impl Describe for LeadError {
    fn describe(&self) -> Description {
        match self {
            Self::UnknownMember(name) => RemoveError::UnknownMember(name.clone()).describe(),
            Self::Unfit(unfit) => Description::new(Reason::MemberUnfit, unfit.to_string())
                .with([("member", &unfit.name)]),
            Self::Denied(denied) => denied.describe(),
            Self::Unavailable(why) => why.describe(),
        }
    }
}

impl Describe for RemoveError {
    fn describe(&self) -> Description {
        let of = |reason| Description::new(reason, self.to_string());
        match self {
            Self::UnknownMember(name) => {
                let name = truncate(name.clone(), NODE_NAME_BYTES_MAX);
                let message = Self::UnknownMember(name.clone()).to_string();
                Description::new(Reason::UnknownMember, message).with([("member", &name)])
            }
            Self::Last(name) => of(Reason::QuorumAtRisk).with([("member", name)]),
            Self::QuorumAtRisk {
                name,
                rest,
                answering,
            } => of(Reason::QuorumAtRisk).with([
                ("member", name),
                ("rest", rest),
                ("answering", answering),
            ]),
            Self::Overloaded => Overload::MemberChanges.describe(),
            Self::NotChanged(e) => busy(&e.to_string()),
        }
    }
}

impl Describe for RaiseError {
    fn describe(&self) -> Description {
        let of = |reason| Description::new(reason, self.to_string());
        match self {
            Self::NotRead { name, id, versions, to } => {
                let from = versions.reads_from;
                let up_to = versions.reads_to;
                of(Reason::VersionNotRead).with([
                    ("member", name),
                    ("id", id),
                    ("reads_from", &from),
                    ("reads_to", &up_to),
                    ("version", to),
                ])
            }
            Self::Silent { name, id, problem: _ } => of(Reason::VersionNotRead)
                .with([("member", name), ("id", id)])
                .action("bring the member back online, or remove it; every member must confirm the version"),
            Self::Overloaded => Overload::MemberChanges.describe(),
            Self::NotChanged(e) => busy(&e.to_string()),
        }
    }
}

fn unknown_outcome() -> Description {
    let message =
        "the outcome is unknown: this node lost leadership or quorum after accepting the write";
    Description::new(Reason::Unknown, message)
}

fn busy(why: &str) -> Description {
    Description::new(Reason::Overloaded, why)
        .action("wait for the current membership change to finish, then retry")
}

pub(crate) fn facts<const N: usize>(pairs: [(&'static str, &dyn Display); N]) -> Details {
    pairs
        .map(|(name, value)| (name, truncate(value.to_string(), TEXT_BYTES_MAX)))
        .into()
}
