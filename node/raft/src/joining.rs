//! Joins a new node to an existing cluster.
//!
//! The node retries its join request until the leader adds it as a non-voter with a fresh id. It
//! then persists its identity and replicates the log, and the leader promotes it to a voter when it
//! has caught up. If a permanently lost member has the same name, the new node replaces it in the
//! same step.
//!
//! The request is idempotent: the leader recognizes the node by its incarnation, the unique id of
//! its data directory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_machine::Versions;
use quorate_proto::peer::v1 as wire;
use tonic::Code;

use crate::peers;
use crate::transport::Transport;
use crate::types::versions_to_wire;

/// The pause between two rounds of join requests.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The timeout of a join request: long enough for the leader to verify the new node and commit two
/// entries before it responds.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// A node that has no cluster yet.
pub struct Joiner {
    /// The node's name.
    pub name: String,
    /// The unique id of its data directory.
    pub incarnation: [u8; 16],
    /// `host:port` where the members reach its peer API.
    pub peer_addr: String,
    /// `host:port` of its client API.
    pub client_addr: String,
    /// The format versions that its build reads and writes.
    pub versions: Versions,
    /// Opens connections.
    pub transport: Arc<dyn Transport>,
    /// The number and Raft group id of the data shard to join; `None` to join the cluster itself.
    pub shard: Option<(u32, Bytes)>,
}

/// The identity assigned to a new member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TakenIn {
    /// The cluster.
    pub cluster_id: [u8; 16],
    /// The new member's id.
    pub node_id: u64,
    /// The index of a membership entry that includes the new member.
    pub joined_at: u64,
}

/// The cluster rejected the join request, and retrying would not help.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the cluster rejected the join request of {name}: {why}")]
pub struct Refused {
    /// This node.
    pub name: String,
    /// The leader's reason.
    pub why: String,
}

impl Joiner {
    /// Sends join requests to the peer addresses in `seeds`, following redirects to the leader,
    /// until this node is a member. Retries forever, because waiting for a quorum is not an error.
    ///
    /// # Errors
    /// [`Refused`].
    pub async fn join(&self, seeds: &[String]) -> Result<TakenIn, Refused> {
        // The last error from each address, so that it is logged only once.
        let mut logged = BTreeMap::new();
        loop {
            let mut to_ask: VecDeque<String> = seeds.iter().cloned().collect();
            let mut hints = seeds.len();
            while let Some(addr) = to_ask.pop_front() {
                match self.request_join(&addr).await {
                    Ok(answer) if answer.node_id != 0 => {
                        let cluster_id = answer.cluster_id.as_ref().try_into();
                        let bad = |_| {
                            self.refusal_error("the returned cluster id is not 16 bytes".into())
                        };
                        let cluster_id = cluster_id.map_err(bad)?;
                        let wire::JoinResponse {
                            node_id, joined_at, ..
                        } = answer;
                        return Ok(TakenIn {
                            cluster_id,
                            node_id,
                            joined_at,
                        });
                    }
                    Ok(answer) if !answer.leader_addr.is_empty() && hints > 0 => {
                        hints -= 1;
                        to_ask.push_front(answer.leader_addr);
                    }
                    Ok(_) => {}
                    Err(status) if status.code() == Code::FailedPrecondition => {
                        return Err(self.refusal_error(status.message().to_owned()));
                    }
                    Err(status) => {
                        let why = status.message().to_owned();
                        if logged.get(&addr) != Some(&why) {
                            tracing::info!(
                                shard = self.shard.as_ref().map(|it| it.0),
                                "not a member yet: {addr}: {why}"
                            );
                            logged.insert(addr, why);
                        }
                    }
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn request_join(&self, addr: &str) -> Result<wire::JoinResponse, tonic::Status> {
        let (shard, cluster_id) = self.shard.clone().unwrap_or_default();
        let request = wire::JoinRequest {
            shard,
            cluster_id,
            name: self.name.clone(),
            incarnation: Bytes::copy_from_slice(&self.incarnation),
            peer_addr: self.peer_addr.clone(),
            client_addr: self.client_addr.clone(),
            versions: Some(versions_to_wire(self.versions)),
        };
        let mut client = peers::client(&self.transport, addr);
        match tokio::time::timeout(JOIN_TIMEOUT, client.join(request)).await {
            Ok(answer) => Ok(answer?.into_inner()),
            Err(_) => Err(tonic::Status::deadline_exceeded("request timed out")),
        }
    }

    fn refusal_error(&self, why: String) -> Refused {
        Refused {
            name: self.name.clone(),
            why,
        }
    }
}
