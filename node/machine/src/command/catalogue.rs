//! The catalogue's records, and the commands that change and copy them.
//!
//! Shard 0 owns the catalogue: users, the [`Layout`] and each [`Placement`]. Every data shard keeps
//! a copy in its own state, because applying a command reads users.

use bytes::Bytes;

use super::{Grant, Quotas, Split, User};

/// The cluster's nodes and data shards.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Layout {
    /// Grows with every change of the layout.
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// The cluster id of shard 0.
    #[prost(bytes = "bytes", tag = "2")]
    pub cluster_id: Bytes,
    /// The format version that every shard is to activate.
    #[prost(uint32, tag = "3")]
    pub version: u32,
    /// Sorted by name.
    #[prost(message, repeated, tag = "4")]
    pub nodes: Vec<NodeEntry>,
    /// Sorted by id.
    #[prost(message, repeated, tag = "5")]
    pub shards: Vec<ShardEntry>,
    /// The highest shard id so far. Ids are not reused.
    #[prost(uint32, tag = "6")]
    pub last_shard: u32,
    /// Whether the balancing of replicas and leaders is paused. Lost and leaving nodes are still
    /// replaced.
    #[prost(bool, tag = "7")]
    pub is_paused: bool,
    /// The number at which shard 0 resumed issuing positions, tokens and ids after its last
    /// recovery or restore. Since version 7.
    #[prost(uint64, tag = "8")]
    pub numbers_from: u64,
    /// The number of voters that the replica planner maintains in shard 0; 0 if it does not manage
    /// that shard. A new cluster stores this before the layout has a revision. Since version 7.
    #[prost(uint32, tag = "9")]
    pub voters: u32,
    /// The latest shard split, which moves namespaces to a new shard. Since version 7.
    #[prost(message, optional, tag = "10")]
    pub split: Option<Split>,
}

/// A node of the cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NodeEntry {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The node id, assigned by shard 0.
    #[prost(uint64, tag = "2")]
    pub id: u64,
    /// The id of its data directory.
    #[prost(bytes = "bytes", tag = "3")]
    pub incarnation: Bytes,
    /// `host:port` for other nodes.
    #[prost(string, tag = "4")]
    pub peer_addr: String,
    /// `host:port` for clients.
    #[prost(string, tag = "5")]
    pub client_addr: String,
    /// Its failure domain; empty if it has none.
    #[prost(string, tag = "6")]
    pub zone: String,
    /// Whether this is a data node, which has no replica of shard 0.
    #[prost(bool, tag = "7")]
    pub is_data_node: bool,
    /// Whether the node's replicas are being moved to other nodes, so that it can be removed.
    #[prost(bool, tag = "8")]
    pub is_leaving: bool,
    /// The oldest format version that it reads.
    #[prost(uint32, tag = "9")]
    pub reads_from: u32,
    /// The newest format version that it reads.
    #[prost(uint32, tag = "10")]
    pub reads_to: u32,
    /// The newest format version that it writes.
    #[prost(uint32, tag = "11")]
    pub writes: u32,
    /// Whether the node is switching roles: from data node to member of shard 0, or the reverse.
    /// Since version 7.
    #[prost(bool, tag = "12")]
    pub changes_role: bool,
}

/// A data shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShardEntry {
    /// The shard's id. Ids start at 1.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// Identifies the shard's Raft group. Empty until the first node in `nodes` has created the
    /// group.
    #[prost(bytes = "bytes", tag = "2")]
    pub cluster_id: Bytes,
    /// Whether the shard's Raft group has formed and may serve requests.
    #[prost(bool, tag = "3")]
    pub is_active: bool,
    /// The nodes that should hold a replica. The shard's leader changes its Raft membership step by
    /// step to match this list.
    #[prost(string, repeated, tag = "4")]
    pub nodes: Vec<String>,
    /// The node that loses its replica in the move under way, if any.
    #[prost(string, tag = "5")]
    pub from: String,
    /// The node that gains a replica in the move under way, if any.
    #[prost(string, tag = "6")]
    pub to: String,
    /// Whether the shard once lost all its replicas and was recreated at an operator's request.
    #[prost(bool, tag = "7")]
    pub was_lost: bool,
    /// The number at which the shard resumed issuing positions, tokens and ids after its last
    /// recovery. A replica whose history has a lower value missed that recovery. Since version 7.
    #[prost(uint64, tag = "8")]
    pub numbers_from: u64,
    /// For a shard that a split has created: how many `Import` commands a replica must have applied
    /// before it serves requests. Since version 7.
    #[prost(uint64, tag = "9")]
    pub imports: u64,
    /// Whether an operator has chosen the nodes of the shard's replicas, so that only repairs move
    /// them. Since version 7.
    #[prost(bool, tag = "10")]
    pub is_pinned: bool,
    /// The node that an operator has chosen as its leader, if any. Since version 7.
    #[prost(string, tag = "11")]
    pub pinned_leader: String,
}

/// A namespace that is stored in a data shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Placement {
    /// The namespace.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Grows with every change.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// Its quotas.
    #[prost(message, required, tag = "3")]
    pub quotas: Quotas,
    /// The shard of each partition. Empty in [`SyncCatalogue`] if the namespace no longer exists.
    #[prost(uint32, repeated, tag = "4")]
    pub shards: Vec<u32>,
    /// Whether the namespace is being deleted. Its shard deletes it only if it is empty.
    /// [`ClosePlacement`] records the result.
    #[prost(bool, tag = "5")]
    pub is_closing: bool,
    /// The last position, lease token and KV version used by an earlier namespace of this name.
    #[prost(message, required, tag = "6")]
    pub floor: Floor,
    /// Whether a split has moved the namespace, so that its rows in other shards are outdated.
    /// Since version 7.
    #[prost(bool, tag = "7")]
    pub was_split: bool,
}

/// The last position, lease token and KV version that a deleted namespace used. A new namespace of
/// the same name continues above them, so that none is reused.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Floor {
    /// The last position that was used.
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// The last lease token.
    #[prost(uint64, tag = "2")]
    pub token: u64,
    /// The last version in the key-value store.
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

/// A user, as shard 0 stores it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UserCopy {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its id.
    #[prost(uint64, tag = "2")]
    pub id: u64,
    /// Its revision.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    /// The user's record. Absent in [`SyncCatalogue`] if the user was deleted.
    #[prost(message, optional, tag = "4")]
    pub user: Option<User>,
}

/// Records which user inherited a deleted user's topology (exchanges and bindings).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct HeirCopy {
    /// The deleted user.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The id of the user who performed the deletion, and so inherits the exchanges and bindings.
    #[prost(uint64, tag = "2")]
    pub heir: u64,
    /// The deleted user's last grants.
    #[prost(message, repeated, tag = "3")]
    pub grants: Vec<Grant>,
}

/// Replaces the layout of shard 0. The first such command creates the catalogue.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PutLayout {
    /// The new layout. The command is refused unless this has the same revision as the current
    /// layout.
    #[prost(message, required, tag = "1")]
    pub layout: Layout,
}

/// Creates a namespace in a data shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PlaceNamespace {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its quotas.
    #[prost(message, required, tag = "2")]
    pub quotas: Quotas,
    /// The shard that will store the namespace. It must be active.
    #[prost(uint32, tag = "3")]
    pub shard: u32,
}

/// Completes or abandons the deletion of a namespace in a data shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ClosePlacement {
    /// The namespace.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The revision of the placement that began the deletion.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The last position, lease token and KV version that the namespace used. Absent if the
    /// namespace was not empty and so is not deleted.
    #[prost(message, optional, tag = "3")]
    pub ended_at: Option<Floor>,
}

/// One step that brings a copy of the catalogue closer to a newer revision.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SyncCatalogue {
    /// The shard that applies this step. Shard 0 accepts the command only during recovery.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// The target revision. Refused if the copy has already started syncing to a newer revision.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The number of steps that the copy has applied. Any other value is refused, since the changes
    /// were computed for the copy's state after exactly that many steps.
    #[prost(uint64, tag = "3")]
    pub step: u64,
    /// The users that are out of date in the copy.
    #[prost(message, repeated, tag = "4")]
    pub users: Vec<UserCopy>,
    /// The heir records that are out of date in the copy.
    #[prost(message, repeated, tag = "5")]
    pub heirs: Vec<HeirCopy>,
    /// The placements that are out of date in the copy.
    #[prost(message, repeated, tag = "6")]
    pub placements: Vec<Placement>,
    /// The new layout. Present only in the last step, which completes the copy.
    #[prost(message, optional, tag = "7")]
    pub layout: Option<Layout>,
    /// See [`Layout::numbers_from`]. New namespaces and sessions start their numbering here,
    /// because they may also have existed in the lost history.
    #[prost(uint64, tag = "8")]
    pub numbers_from: u64,
}

impl SyncCatalogue {
    /// The number of records that this step changes.
    pub fn records(&self) -> usize {
        self.users.len() + self.heirs.len() + self.placements.len()
    }
}

impl Layout {
    /// The shard split that is under way, if any.
    pub fn open_split(&self) -> Option<&Split> {
        self.split.as_ref().filter(|split| split.is_open())
    }

    /// Whether this shard is the target of the split that is under way.
    pub fn is_split_target(&self, id: u32) -> bool {
        self.open_split().is_some_and(|split| split.target == id)
    }

    /// The node of that name.
    pub fn node(&self, name: &str) -> Option<&NodeEntry> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// The data shard with that id.
    pub fn shard(&self, id: u32) -> Option<&ShardEntry> {
        self.shards.iter().find(|shard| shard.id == id)
    }

    /// Like [`Self::shard`], but mutable.
    pub fn shard_mut(&mut self, id: u32) -> Option<&mut ShardEntry> {
        self.shards.iter_mut().find(|shard| shard.id == id)
    }

    /// Adds a node, or replaces the node with the same name.
    pub fn put_node(&mut self, node: NodeEntry) {
        match self
            .nodes
            .binary_search_by(|known| known.name.cmp(&node.name))
        {
            Ok(at) => self.nodes[at] = node,
            Err(at) => self.nodes.insert(at, node),
        }
    }
}

impl ShardEntry {
    /// Whether the node should hold a replica.
    pub fn wants(&self, node: &str) -> bool {
        self.nodes.iter().any(|name| name == node)
    }

    /// Whether the node should hold a replica, or still holds one that is being moved away.
    pub fn uses(&self, node: &str) -> bool {
        self.wants(node) || self.from == node
    }

    /// Whether one of the shard's replicas is being moved to another node.
    pub fn is_moving(&self) -> bool {
        !self.from.is_empty() || !self.to.is_empty()
    }

    /// Whether the shard has ever been active. Such a shard is never deleted.
    pub fn has_served(&self) -> bool {
        self.is_active || self.was_lost
    }
}
