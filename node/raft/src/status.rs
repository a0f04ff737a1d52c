//! Calls to another node: fetch the status of its replicas, drain it of leadership, or make it
//! recover from a lost majority.

use std::sync::Arc;
use std::time::Duration;

use quorate_proto::peer::v1 as wire;

use crate::peers::{self, Me};
use crate::transport::Transport;

/// A replica's status.
#[derive(Debug, Clone, Default)]
pub struct ReplicaStatus {
    /// Its shard.
    pub shard: u32,
    /// Its member id in the shard. 0 means that the node's release does not report it.
    pub id: u64,
    /// Whether the replica is a voter, according to its own view of the membership.
    pub voter: bool,
    /// The number of voters in the shard. 0 means that the node's release does not report it.
    pub voters: u32,
    /// `leader`, `follower`, `learner` or `candidate`.
    pub role: String,
    /// The term that it is in.
    pub term: u64,
    /// Index of the last entry of its log.
    pub last: u64,
    /// The last index that it knows to be committed.
    pub committed: u64,
    /// The last applied index.
    pub applied: u64,
    /// The last index whose effects are on disk.
    pub flushed: u64,
    /// The last index purged from its log.
    pub purged: u64,
    /// Index at which the digest was taken.
    pub digest_index: u64,
    /// Digest of the state.
    pub digest: Vec<u8>,
    /// Bytes that its disk has free.
    pub disk_free: u64,
    /// Bytes that can still be stored.
    pub room: u64,
    /// The part of `room` that is reserved for operations that free space.
    pub reserve: u64,
    /// `ok`, `low`, `short`, `waiting` or `stalled`.
    pub disk: String,
    /// How long pending log writes have made no progress, in milliseconds.
    pub log_stalled_ms: u64,
    /// Whether it is drained of leadership.
    pub drained: bool,
    /// The node's wall clock, in milliseconds since 1970.
    pub clock_ms: u64,
    /// How many times the cluster has recovered from losing a majority.
    pub data_loss_epoch: u64,
    /// The number at which message positions and lease tokens resumed after the last recovery from
    /// a lost majority. 0 means that the cluster never had such a recovery.
    pub numbers_from: u64,
    /// The size of its state file, in bytes.
    pub state_bytes: u64,
    /// The part of `state_bytes` in free pages, which a compaction returns to the file system.
    pub state_free_bytes: u64,
}

impl From<wire::PeerReplica> for ReplicaStatus {
    fn from(replica: wire::PeerReplica) -> Self {
        let report = replica.report.unwrap_or_default();
        Self {
            shard: replica.shard,
            id: replica.id,
            voter: replica.voter,
            numbers_from: replica.numbers_from,
            voters: replica.voters,
            role: replica.role,
            term: replica.term,
            last: replica.last,
            committed: replica.committed,
            applied: replica.applied,
            flushed: replica.flushed,
            purged: replica.purged,
            digest_index: replica.digest_index,
            digest: replica.digest.to_vec(),
            disk_free: replica.disk_free,
            room: report.free_bytes,
            reserve: report.reserve_bytes,
            disk: replica.disk,
            log_stalled_ms: report.stalled_ms,
            drained: report.drained,
            clock_ms: replica.clock_ms,
            data_loss_epoch: replica.data_loss_epoch,
            state_bytes: replica.state_bytes,
            state_free_bytes: replica.state_free_bytes,
        }
    }
}

/// Fetches the status of another node's replica of the shard `me.shard`. For shard 0, the response
/// lists the node's replicas of all shards.
///
/// # Errors
/// A message if the call fails or times out.
pub async fn fetch_status(
    transport: &Arc<dyn Transport>,
    me: &Me,
    (id, peer_addr): (u64, &str),
    deadline: Duration,
) -> Result<Vec<ReplicaStatus>, String> {
    let mut client = peers::client(transport, peer_addr);
    let request = wire::PeerStatusRequest {
        route: Some(me.route(id)),
    };
    let answer = tokio::time::timeout(deadline, client.status(request)).await;
    let answer = answer
        .map_err(|_| "request timed out")?
        .map_err(|s| s.message().to_owned())?;
    Ok(answer
        .into_inner()
        .replicas
        .into_iter()
        .map(ReplicaStatus::from)
        .collect())
}

/// Drains another member of leadership, or undoes the drain. Returns once the member no longer
/// leads, or after [`HAND_OVER_TIMEOUT`](crate::HAND_OVER_TIMEOUT) if no node took over.
///
/// # Errors
/// A message if the call fails or times out.
pub async fn ask_to_drain(
    transport: &Arc<dyn Transport>,
    me: &Me,
    (id, peer_addr): (u64, &str),
    drained: bool,
    deadline: Duration,
) -> Result<(), String> {
    let mut client = peers::client(transport, peer_addr);
    let request = wire::PeerDrainRequest {
        route: Some(me.route(id)),
        drained,
    };
    let answer = tokio::time::timeout(deadline, client.drain(request)).await;
    answer
        .map_err(|_| "request timed out")?
        .map_err(|s| s.message().to_owned())?;
    Ok(())
}

/// Asks another member to restart as the cluster's only member, after a majority was lost. The
/// member responds before it restarts.
///
/// # Errors
/// A message if the call fails or times out.
pub async fn ask_to_recover(
    transport: &Arc<dyn Transport>,
    me: &Me,
    (id, peer_addr): (u64, &str),
    deadline: Duration,
) -> Result<(), String> {
    let mut client = peers::client(transport, peer_addr);
    let request = wire::PeerRecoverRequest {
        route: Some(me.route(id)),
    };
    let answer = tokio::time::timeout(deadline, client.recover(request)).await;
    answer
        .map_err(|_| "request timed out")?
        .map_err(|s| s.message().to_owned())?;
    Ok(())
}
