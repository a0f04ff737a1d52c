//! The cluster as its nodes see it.

use std::time::Duration;

use quorate_proto::v1;

/// Who the members are and who leads, as one node knows it.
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
    /// Id of the cluster.
    pub cluster_id: String,
    /// Its members.
    pub members: Vec<Member>,
    /// Id of the leader, if the node knows one.
    pub leader_id: Option<u64>,
}

/// An administrative act.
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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Act {
    /// Acts are counted.
    pub number: u64,
    /// When, by the cluster's clock, in milliseconds since 1970.
    pub time_ms: u64,
    /// By whom; empty: there were no users.
    pub user: String,
    /// Name of the token that was shown; empty: it was the password or a certificate.
    pub token: String,
    /// What was done, such as `create-queue`.
    pub act: String,
    /// Where; empty: it concerns the cluster.
    pub namespace: String,
    /// What it was done to.
    pub subject: String,
    /// False: it was refused, and changed nothing.
    pub done: bool,
}

impl Act {
    pub(crate) fn from_wire(act: v1::Act) -> Self {
        let v1::Act { number, time_ms, user, token, act, namespace, subject, done } = act;
        Self { number, time_ms, user, token, act, namespace, subject, done }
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
    /// Its id, which no other member ever had.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `host:port` of its client API.
    pub client_addr: String,
    /// `host:port` at which other nodes reach it.
    pub peer_addr: String,
    /// False while a new member has not caught up yet.
    pub voter: bool,
}

/// What a replica does in its cluster.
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
    /// It leads.
    Leader,
    /// It follows a leader.
    Follower,
    /// A new member that has not caught up yet.
    Learner,
    /// It has no leader and asks for votes.
    Candidate,
    /// It did not answer in time.
    Unreachable,
    /// One that this version of the client does not know.
    #[default]
    Unknown,
}

/// How a replica's disk is.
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
    /// There is room.
    Ok,
    /// Close to the reserve: such a node lets another one lead.
    Low,
    /// Below the reserve: it does not count for the majority with room.
    Short,
    /// A store waits for room.
    Waiting,
    /// The log does not go on.
    Stalled,
    /// Nobody said, or it is one that this version of the client does not know.
    #[default]
    Unknown,
}

/// A replica's own account; of one that is [unreachable](Role::Unreachable) only names, id and address are
/// known. Indexes are those of its log; 0 means none yet.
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
    /// Name of its node.
    pub name: String,
    /// Id of its node.
    pub id: u64,
    /// Its shard.
    pub shard: u32,
    /// What it does.
    pub role: Role,
    /// Its term.
    pub term: u64,
    /// The last entry of its log.
    pub last: u64,
    /// Up to here the log is committed.
    pub committed: u64,
    /// Up to here it is applied.
    pub applied: u64,
    /// Up to here the state is on disk.
    pub flushed: u64,
    /// Up to here the log is gone.
    pub purged: u64,
    /// The entry after which `digest` was taken.
    pub digest_index: u64,
    /// Digest of the state, in hexadecimal.
    pub digest: String,
    /// `host:port` of its client API.
    pub client_addr: String,
    /// What is free on the file system of the data directory.
    pub disk_free_bytes: u64,
    /// What can still be stored, where that is tightest: on the disk, or in the log or the state below their
    /// bounds.
    pub room_bytes: u64,
    /// How much of that is kept for what makes room, such as settling.
    pub reserve_bytes: u64,
    /// How its disk is.
    pub disk: DiskState,
    /// For so long nothing of what waits for the log's disk got there, in whole milliseconds.
    pub log_stalled: Duration,
    /// False while a new member has not caught up yet.
    pub voter: bool,
    /// It lets others lead, see [`Cluster::drain`](crate::Cluster::drain).
    pub drained: bool,
    /// How far its wall clock is ahead, at least, of replicated time, in milliseconds; 0 where the
    /// difference is less than the time that it took to ask. A node that has just started, and does not know
    /// that time yet, compares with its own clock.
    pub clock_ahead_ms: i64,
    /// How often the cluster was recovered or restored, as this replica knows: each time, acknowledged data
    /// may have been lost. See [`Cluster::recover`](crate::Cluster::recover).
    pub data_loss_epoch: u64,
    /// Bytes of the file of its state.
    pub state_bytes: u64,
    /// Of these, bytes of free pages, which a compaction gives back to the file system.
    pub state_free_bytes: u64,
}

/// What a node reports of itself when a problem is investigated. The texts are for people, and may change.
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
    /// The release of its program.
    pub program: String,
    /// The settings that it was started with, without credentials in URLs.
    pub settings: String,
    /// The last lines of its log since its start, at most 1 MiB.
    pub log: String,
    /// Its metrics, as OpenMetrics.
    pub metrics: String,
}

/// A member, when it is to be decided who goes on after most of them were lost.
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
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Whether it votes.
    pub voter: bool,
    /// Term and index of the last entry of its log; `None` if it does not answer.
    pub last: Option<(u64, u64)>,
}

impl Survivor {
    pub(crate) fn from_wire(wire: v1::Survivor) -> Self {
        let v1::Survivor { id, name, voter, answers, last_term, last_index } = wire;
        Self { id, name, voter, last: answers.then_some((last_term, last_index)) }
    }
}

/// Which version of the replicated data is active, and which ones the members' programs read and write.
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
    /// What leaders write, or an earlier one.
    pub active: u32,
    /// What the members' programs said of themselves last.
    pub members: Vec<MemberVersions>,
}

/// The versions of one member's program.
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
    /// The member's id.
    pub id: u64,
    /// The member's name.
    pub name: String,
    /// The earliest version that it reads.
    pub reads_from: u32,
    /// The latest version that it reads.
    pub reads_to: u32,
    /// It writes up to this one.
    pub writes: u32,
}

impl Members {
    pub(crate) fn from_wire(wire: v1::MembersResponse) -> Self {
        let v1::MembersResponse { cluster_id, members, leader_id } = wire;
        let members = members.into_iter().map(Member::from_wire).collect();
        Self { cluster_id, members, leader_id: (leader_id != 0).then_some(leader_id) }
    }
}

impl Member {
    fn from_wire(wire: v1::Member) -> Self {
        let v1::Member { id, name, client_addr, peer_addr, voter } = wire;
        Self { id, name, client_addr, peer_addr, voter }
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
        let (role, disk) = (Role::from_wire(wire.role()), DiskState::from_wire(wire.disk()));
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
            let v1::MemberVersions { id, name, reads_from, reads_to, writes } = wire;
            MemberVersions { id, name, reads_from, reads_to, writes }
        };
        Self { active: wire.active, members: wire.members.into_iter().map(member).collect() }
    }
}
