//! Tells a follower's edges which member leads, so that they can forward requests to it.

use super::Service;
use crate::shards::{FIRST, Shard};

/// A member, identified across clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberId {
    /// Its cluster.
    pub cluster_id: [u8; 16],
    /// Its id there.
    pub node_id: u64,
}

/// Another member, which leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// Which member it is.
    pub id: MemberId,
    /// `host:port` for other members.
    pub peer_addr: String,
    /// `host:port` for clients.
    pub client_addr: String,
}

impl Service {
    /// This node, once it is a member.
    pub fn member_id(&self) -> Option<MemberId> {
        let (me, _) = self.member().ok()?;
        Some(MemberId { cluster_id: me.cluster_id, node_id: me.node_id })
    }

    /// Whether this node is serving and does not lead.
    pub fn is_follower(&self) -> bool {
        self.followed().is_some()
    }

    /// The leader, if it is another member. Waits briefly during an election.
    pub async fn other_leader(&self) -> Option<Leader> {
        let (shard, me) = (self.followed()?, self.member_id()?);
        shard.await_leader().await.err()?;
        let node_id = shard.leadership.borrow().leader.filter(|id| *id != me.node_id)?;
        let member = shard.replica.members().into_iter().find(|member| member.id == node_id)?;
        let id = MemberId { node_id, ..me };
        Some(Leader { id, peer_addr: member.peer_addr, client_addr: member.client_addr })
    }

    /// Returns when this node no longer takes `leader` for the leader.
    pub async fn leader_replaced(&self, leader: &Leader) {
        if let Some(shard) = self.0.shards.get(FIRST)
            && shard.leadership.clone().wait_for(|now| now.leader != Some(leader.id.node_id)).await.is_ok()
        {
            return;
        }
        // The replica has stopped.
        std::future::pending().await
    }

    fn followed(&self) -> Option<&Shard> {
        self.0.shards.get(FIRST).filter(|shard| !shard.leadership.borrow().mine && !self.is_stopping())
    }
}
