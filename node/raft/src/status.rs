//! Peer calls that fetch the status of a node's replicas, drain it of leadership or start its recovery.

use std::sync::Arc;
use std::time::Duration;

use quorate_proto::peer::v1 as wire;

use crate::peers::{self, Me};
use crate::transport::Transport;

/// How a replica is doing.
#[derive(Debug, Clone, Default)]
pub struct ReplicaStatus {
    /// Of which shard.
    pub shard: u32,
    /// Its member id there; 0 if its node's release does not say.
    pub id: u64,
    /// Whether it votes there, as far as it knows.
    pub voter: bool,
    /// How many vote there; 0 if its node's release does not say.
    pub voters: u32,
    /// `leader`, `follower`, `learner` or `candidate`.
    pub role: String,
    /// The term that it is in.
    pub term: u64,
    /// Index of the last entry of its log.
    pub last: u64,
    /// … of the last that it knows to be committed.
    pub committed: u64,
    /// … of the last that it has applied.
    pub applied: u64,
    /// … of the last whose effects are on disk.
    pub flushed: u64,
    /// … of the last that was removed from its log.
    pub purged: u64,
    /// Index at which the digest was taken.
    pub digest_index: u64,
    /// Digest of the state.
    pub digest: Vec<u8>,
    /// Bytes that its disk has free.
    pub disk_free: u64,
    /// Bytes that can still be stored.
    pub room: u64,
    /// Of these, bytes that are kept for what makes room.
    pub reserve: u64,
    /// `ok`, `low`, `short`, `waiting` or `stalled`.
    pub disk: String,
    /// For so long nothing of what waits for the log's disk got there, in milliseconds.
    pub log_stalled_ms: u64,
    /// Others are to lead.
    pub drained: bool,
    /// The node's wall clock, in milliseconds since 1970.
    pub clock_ms: u64,
    /// How often the cluster went on without most of its members.
    pub data_loss_epoch: u64,
    /// Where its positions and tokens continued after the last such loss, or 0.
    pub numbers_from: u64,
    /// Bytes of the file of its state.
    pub state_bytes: u64,
    /// Of these, bytes of free pages, which a compaction gives back to the file system.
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

/// Asks another member for its replica. A member of shard 0, or a data node, lists all its replicas.
///
/// # Errors
/// Why it gave no answer within the deadline, in words.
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

/// Tells another member to let others lead, or that it may lead again. Returns when it does not lead any
/// more, or when nobody took over within [`HAND_OVER_TIMEOUT`](crate::HAND_OVER_TIMEOUT).
///
/// # Errors
/// Why it gave no answer within the deadline, in words.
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

/// Tells another member to go on alone. It answers before it does.
///
/// # Errors
/// Why it gave no answer within the deadline, in words.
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
