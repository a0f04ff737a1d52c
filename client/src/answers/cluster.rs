//! Response types for cluster membership, status, audit and version requests.

use std::time::Duration;

use quorate_proto::v1;

/// The cluster's members and leader, as seen by one node.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let seen = client.cluster().members().await?;
/// let leader = seen.members.iter().find(|member| Some(member.id) == seen.leader_id);
/// println!("{} members, led by {:?}", seen.members.len(), leader.map(|member| &member.name));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The cluster id.
    pub cluster_id: String,
    /// All members.
    pub members: Vec<Member>,
    /// Id of the leader, if the node knows one.
    pub leader_id: Option<u64>,
}

/// An audit event: one administrative operation recorded in the audit log.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for act in client.cluster().audit(0, Some("ada")).await? {
///     println!("{} {}: {}", act.act, act.subject, if act.done { "done" } else { "refused" });
/// }
/// # Ok(())
/// # }
/// ```
#[doc(alias = "AuditEvent")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Act {
    /// Sequence number of the event.
    pub number: u64,
    /// Event time, in Unix milliseconds (cluster clock).
    pub time_ms: u64,
    /// User who made the request; empty if authentication was disabled.
    pub user: String,
    /// Name of the token used to authenticate; empty for a password or certificate.
    pub token: String,
    /// Operation name, such as `create-queue`.
    pub act: String,
    /// Namespace of the operation; empty for cluster-wide operations.
    pub namespace: String,
    /// Object that the operation targeted.
    pub subject: String,
    /// False if the operation was rejected and changed nothing.
    pub done: bool,
}

impl Act {
    pub(crate) fn from_wire(act: v1::Act) -> Self {
        let v1::Act {
            number,
            time_ms,
            user,
            token,
            act,
            namespace,
            subject,
            done,
        } = act;
        Self {
            number,
            time_ms,
            user,
            token,
            act,
            namespace,
            subject,
            done,
        }
    }
}

/// A member of the cluster.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for member in client.cluster().members().await?.members {
///     println!("{} answers clients at {}", member.name, member.client_addr);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Member id, which is never reused.
    pub id: u64,
    /// Member name.
    pub name: String,
    /// Address of the client API, as `host:port`.
    pub client_addr: String,
    /// Address of the peer API, as `host:port`.
    pub peer_addr: String,
    /// Whether the member votes; false while a new member is catching up.
    pub voter: bool,
}

/// A replica's Raft role.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Role};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let replicas = client.cluster().status().await?;
/// let there = replicas.iter().filter(|replica| replica.role != Role::Unreachable);
/// println!("{} of {} answer", there.count(), replicas.len());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Role {
    /// The leader.
    Leader,
    /// A voting member that replicates from the leader.
    Follower,
    /// A new, non-voting member that is catching up.
    Learner,
    /// A member that has no leader and is requesting votes.
    Candidate,
    /// The member did not respond in time.
    Unreachable,
    /// A value unknown to this client version.
    #[default]
    Unknown,
}

/// Health of a replica's disk.
///
/// ```no_run
/// # use quorate_client::{Client, DiskState, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for replica in client.cluster().status().await? {
///     if replica.disk != DiskState::Ok {
///         println!("{}: {:?}, {} bytes free", replica.name, replica.disk, replica.disk_free_bytes);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DiskState {
    /// There is enough free space.
    Ok,
    /// Free space is close to the reserve; the node hands over leadership.
    Low,
    /// Free space is below the reserve. A majority of replicas must have free space, and this
    /// replica does not count toward that majority.
    Short,
    /// Writes are blocked until disk space is available.
    Waiting,
    /// Log writes are making no progress.
    Stalled,
    /// Not reported, or unknown to this client version.
    #[default]
    Unknown,
}

/// Status reported by one replica. For an [unreachable](Role::Unreachable) replica, only the name,
/// id and address are known. Indexes refer to its Raft log; 0 means none yet.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for replica in client.cluster().status().await? {
///     println!("{} in term {} has applied {}", replica.name, replica.term, replica.applied);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// Node name.
    pub name: String,
    /// Node id.
    pub id: u64,
    /// Shard (Raft group) number.
    pub shard: u32,
    /// Raft role.
    pub role: Role,
    /// Current Raft term.
    pub term: u64,
    /// Index of the last log entry.
    pub last: u64,
    /// Commit index.
    pub committed: u64,
    /// Index of the last entry applied to the state.
    pub applied: u64,
    /// Index up to which the state is flushed to disk.
    pub flushed: u64,
    /// Index up to which the log has been purged.
    pub purged: u64,
    /// Index at which `digest` was computed.
    pub digest_index: u64,
    /// Digest of the state, in hexadecimal.
    pub digest: String,
    /// Address of the client API, as `host:port`.
    pub client_addr: String,
    /// Free space on the file system of the data directory.
    pub disk_free_bytes: u64,
    /// Available space: the lowest of free disk space and the space left under the size limits of
    /// the log and the state.
    pub room_bytes: u64,
    /// Part of the available space reserved for operations that free space, such as
    /// acknowledgements.
    pub reserve_bytes: u64,
    /// Disk health.
    pub disk: DiskState,
    /// How long pending log writes have made no progress, with millisecond precision.
    pub log_stalled: Duration,
    /// Whether the member votes; false while a new member is catching up.
    pub voter: bool,
    /// Whether the member is drained and avoids leadership; see
    /// [`Cluster::drain`](crate::Cluster::drain).
    pub drained: bool,
    /// Lower bound on how far the node's wall clock is ahead of the cluster clock, in milliseconds.
    /// It is 0 if the skew is less than the request's round trip. A node that has just started and
    /// does not know the cluster time yet compares with its own clock.
    pub clock_ahead_ms: i64,
    /// Number of disaster recoveries and restores known to this replica. Each may have lost
    /// acknowledged data. See [`Cluster::recover`](crate::Cluster::recover).
    pub data_loss_epoch: u64,
    /// Size of the state file.
    pub state_bytes: u64,
    /// Size of the free pages in the state file, which compaction returns to the file system.
    pub state_free_bytes: u64,
}

/// Diagnostic output of one node. The text is human-readable and its format may change.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for member in client.cluster().members().await?.members {
///     print!("{}", client.cluster().diagnose(&member).await?.log);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnosis {
    /// Release version of the node's binary.
    pub program: String,
    /// Settings that the node was started with, with credentials removed from URLs.
    pub settings: String,
    /// Most recent log lines since the node started, at most 1 MiB.
    pub log: String,
    /// Metrics in OpenMetrics text format.
    pub metrics: String,
}

/// A member's status as a candidate for disaster recovery after the loss of a majority.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let all = client.cluster().survivors().await?;
/// let longest = all.iter().filter(|one| one.last.is_some()).max_by_key(|one| one.last);
/// println!("{:?} has the longest log", longest.map(|one| &one.name));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survivor {
    /// Member id.
    pub id: u64,
    /// Member name.
    pub name: String,
    /// Whether the member votes.
    pub voter: bool,
    /// Term and index of the member's last log entry; `None` if it is unreachable.
    pub last: Option<(u64, u64)>,
}

impl Survivor {
    pub(crate) fn from_wire(wire: v1::Survivor) -> Self {
        let v1::Survivor {
            id,
            name,
            voter,
            answers,
            last_term,
            last_index,
        } = wire;
        Self {
            id,
            name,
            voter,
            last: answers.then_some((last_term, last_index)),
        }
    }
}

/// The active data format version, and the versions that each member can read and write.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let seen = client.cluster().version().await?;
/// let newest = seen.members.iter().map(|member| member.writes).min();
/// println!("{} is active, {newest:?} could be", seen.active);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// The active version. Leaders write this version or an earlier one.
    pub active: u32,
    /// Versions that each member last reported.
    pub members: Vec<MemberVersions>,
}

/// Data format versions that one member supports.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for member in client.cluster().version().await?.members {
///     println!("{} reads {} to {}", member.name, member.reads_from, member.reads_to);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberVersions {
    /// Member id.
    pub id: u64,
    /// Member name.
    pub name: String,
    /// Lowest version that the member can read.
    pub reads_from: u32,
    /// Highest version that the member can read.
    pub reads_to: u32,
    /// Highest version that the member can write.
    pub writes: u32,
}

impl Members {
    pub(crate) fn from_wire(wire: v1::MembersResponse) -> Self {
        let v1::MembersResponse {
            cluster_id,
            members,
            leader_id,
        } = wire;
        let members = members.into_iter().map(Member::from_wire).collect();
        Self {
            cluster_id,
            members,
            leader_id: (leader_id != 0).then_some(leader_id),
        }
    }
}

impl Member {
    fn from_wire(wire: v1::Member) -> Self {
        let v1::Member {
            id,
            name,
            client_addr,
            peer_addr,
            voter,
        } = wire;
        Self {
            id,
            name,
            client_addr,
            peer_addr,
            voter,
        }
    }
}

impl Role {
    fn from_wire(wire: v1::Role) -> Self {
        match wire {
            v1::Role::Leader => Self::Leader,
            v1::Role::Follower => Self::Follower,
            v1::Role::Learner => Self::Learner,
            v1::Role::Candidate => Self::Candidate,
            v1::Role::Unreachable => Self::Unreachable,
            v1::Role::Unspecified => Self::Unknown,
        }
    }
}

impl DiskState {
    fn from_wire(wire: v1::DiskState) -> Self {
        match wire {
            v1::DiskState::Ok => Self::Ok,
            v1::DiskState::Low => Self::Low,
            v1::DiskState::Short => Self::Short,
            v1::DiskState::Waiting => Self::Waiting,
            v1::DiskState::Stalled => Self::Stalled,
            v1::DiskState::Unspecified => Self::Unknown,
        }
    }
}

impl ReplicaStatus {
    pub(crate) fn from_wire(wire: v1::ReplicaStatus) -> Self {
        let role = Role::from_wire(wire.role());
        let disk = DiskState::from_wire(wire.disk());
        Self {
            name: wire.name,
            id: wire.id,
            shard: wire.shard,
            role,
            term: wire.term,
            last: wire.last,
            committed: wire.committed,
            applied: wire.applied,
            flushed: wire.flushed,
            purged: wire.purged,
            digest_index: wire.digest_index,
            digest: wire.digest,
            client_addr: wire.client_addr,
            disk_free_bytes: wire.disk_free,
            room_bytes: wire.room,
            reserve_bytes: wire.reserve,
            disk,
            log_stalled: Duration::from_millis(wire.log_stalled_ms),
            voter: wire.voter,
            drained: wire.drained,
            clock_ahead_ms: wire.clock_ahead_ms,
            data_loss_epoch: wire.data_loss_epoch,
            state_bytes: wire.state_bytes,
            state_free_bytes: wire.state_free_bytes,
        }
    }
}

impl Versions {
    pub(crate) fn from_wire(wire: v1::VersionResponse) -> Self {
        let member = |wire: v1::MemberVersions| {
            let v1::MemberVersions {
                id,
                name,
                reads_from,
                reads_to,
                writes,
            } = wire;
            MemberVersions {
                id,
                name,
                reads_from,
                reads_to,
                writes,
            }
        };
        Self {
            active: wire.active,
            members: wire.members.into_iter().map(member).collect(),
        }
    }
}
