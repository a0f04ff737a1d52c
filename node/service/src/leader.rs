//! Tells the protocol front ends which node leads a shard, so that they can forward requests to it.

use super::Service;
pub use crate::cluster::directory::Host;
use crate::shards::ShardId;

/// A node, identified across clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberId {
    /// The cluster's id.
    pub cluster_id: [u8; 16],
    /// The node's id in that cluster.
    pub node_id: u64,
}

impl Service {
    /// This node's identity; `None` until it is a member.
    pub fn member_id(&self) -> Option<MemberId> {
        let me = self.me().ok()?;
        Some(MemberId {
            cluster_id: me.cluster_id,
            node_id: me.node_id,
        })
    }

    /// Whether this node is serving and does not lead the shard.
    pub fn is_follower(&self, shard: ShardId) -> bool {
        self.is_member()
            && !self.is_stopping()
            && !self.served(shard).is_some_and(|it| it.shard.leads())
    }

    /// Whether this node has a replica of the shard.
    pub fn has_replica(&self, shard: ShardId) -> bool {
        self.served(shard).is_some()
    }

    /// The shard's leader, if it is another node. Waits briefly during an election. If this node
    /// has no replica of the shard, the result may be another node that has one.
    pub async fn other_leader(&self, shard: ShardId) -> Option<Host> {
        if self.is_follower(shard) {
            self.0.directory.find_host(shard).await
        } else {
            None
        }
    }

    /// Returns when this node no longer considers `leader` to be the shard's leader.
    pub async fn leader_replaced(&self, shard: ShardId, leader: &Host) {
        self.0.directory.host_replaced(shard, leader).await;
    }
}
