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
    /// The format version that every shard should make its active version.
    #[prost(uint32, tag = "3")]
    pub version: u32,
    /// The cluster's nodes, sorted by name.
    #[prost(message, repeated, tag = "4")]
    pub nodes: Vec<NodeEntry>,
    /// The data shards, sorted by id.
    #[prost(message, repeated, tag = "5")]
    pub shards: Vec<ShardEntry>,
    /// The highest shard id so far. Ids are not reused.
    #[prost(uint32, tag = "6")]
    pub last_shard: u32,
    /// Whether the balancing of replicas and leaders is paused. Lost and leaving nodes are still
    /// replaced.
    #[prost(bool, tag = "7")]
    pub is_paused: bool,
    /// After a recovery or restore of shard 0: the lowest position, lease token or id that it may
    /// issue. This is above any number that the lost log entries issued. Since version 7.
    #[prost(uint64, tag = "8")]
    pub numbers_from: u64,
    /// The number of Raft voters that automatic replica placement maintains in shard 0. 0 means
    /// that shard 0's voters are not managed. A new cluster stores this value at once, while
    /// `revision` is still 0. Since version 7.
    #[prost(uint32, tag = "9")]
    pub voters: u32,
    /// The latest shard split, which moves namespaces to a new shard. Since version 7.
    #[prost(message, optional, tag = "10")]
    pub split: Option<Split>,
}

/// A node of the cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NodeEntry {
    /// The node's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The node id, assigned by shard 0.
    #[prost(uint64, tag = "2")]
    pub id: u64,
    /// The id of the node's data directory.
    #[prost(bytes = "bytes", tag = "3")]
    pub incarnation: Bytes,
    /// The `host:port` at which other nodes reach this node.
    #[prost(string, tag = "4")]
    pub peer_addr: String,
    /// The `host:port` at which clients reach this node.
    #[prost(string, tag = "5")]
    pub client_addr: String,
    /// The node's failure domain, such as a rack. Empty if it has none.
    #[prost(string, tag = "6")]
    pub zone: String,
    /// Whether this is a data node, which has no replica of shard 0.
    #[prost(bool, tag = "7")]
    pub is_data_node: bool,
    /// Whether the node's replicas are being moved to other nodes, so that it can be removed.
    #[prost(bool, tag = "8")]
    pub is_leaving: bool,
    /// The oldest format version that the node can read.
    #[prost(uint32, tag = "9")]
    pub reads_from: u32,
    /// The newest format version that the node can read.
    #[prost(uint32, tag = "10")]
    pub reads_to: u32,
    /// The newest format version that the node can write.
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
    /// While one of the shard's replicas is being moved: the node that it leaves. Otherwise empty.
    #[prost(string, tag = "5")]
    pub from: String,
    /// While one of the shard's replicas is being moved: the node that receives it. Otherwise
    /// empty.
    #[prost(string, tag = "6")]
    pub to: String,
    /// Whether the shard once lost all its replicas and was recreated at an operator's request.
    #[prost(bool, tag = "7")]
    pub was_lost: bool,
    /// After a recovery of the shard: the lowest position, lease token or id that it may issue. A
    /// replica that stores a lower minimum has missed that recovery. Since version 7.
    #[prost(uint64, tag = "8")]
    pub numbers_from: u64,
    /// For a shard that a split has created: how many `Import` commands a replica must have applied
    /// before it serves requests. Since version 7.
    #[prost(uint64, tag = "9")]
    pub imports: u64,
    /// Whether an operator has chosen the nodes for the shard's replicas. If so, a replica moves
    /// only to repair the shard. Since version 7.
    #[prost(bool, tag = "10")]
    pub is_pinned: bool,
    /// The node that an operator has chosen as the shard's leader. Empty if none. Since version 7.
    #[prost(string, tag = "11")]
    pub pinned_leader: String,
}

/// The catalogue's record of a namespace that is stored in data shards: where it is, and its
/// quotas.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Placement {
    /// The namespace's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Grows with every change of this placement.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The namespace's quotas.
    #[prost(message, required, tag = "3")]
    pub quotas: Quotas,
    /// The id of the shard that stores each of the namespace's partitions. In [`SyncCatalogue`], an
    /// empty list means that the namespace was deleted.
    #[prost(uint32, repeated, tag = "4")]
    pub shards: Vec<u32>,
    /// Whether the namespace is being deleted. The namespace's shard deletes it only if the
    /// namespace is empty. [`ClosePlacement`] then records whether it was deleted.
    #[prost(bool, tag = "5")]
    pub is_closing: bool,
    /// The last position, lease token and KV version used by a deleted namespace of the same name.
    /// The new namespace continues above these numbers.
    #[prost(message, required, tag = "6")]
    pub floor: Floor,
    /// Whether a shard split has moved the namespace. If so, any of its data that remains in other
    /// shards is outdated. Since version 7.
    #[prost(bool, tag = "7")]
    pub was_split: bool,
}

/// The last position, lease token and KV version that a deleted namespace used. A new namespace of
/// the same name continues above them, so that none is reused.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Floor {
    /// The last message position that the deleted namespace used.
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// The last lease token that the deleted namespace used.
    #[prost(uint64, tag = "2")]
    pub token: u64,
    /// The last KV key version that the deleted namespace used.
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

/// A user, as copied from shard 0 to the other shards.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UserCopy {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The user's id.
    #[prost(uint64, tag = "2")]
    pub id: u64,
    /// The user's revision, which grows with every change.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    /// The user's record. Absent in [`SyncCatalogue`] if the user was deleted.
    #[prost(message, optional, tag = "4")]
    pub user: Option<User>,
}

/// Records which user inherited a deleted user's topology (exchanges and bindings).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct HeirCopy {
    /// The id of the deleted user.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The id of the user who performed the deletion, and so inherits the exchanges and bindings.
    #[prost(uint64, tag = "2")]
    pub heir: u64,
    /// The deleted user's last grants.
    #[prost(message, repeated, tag = "3")]
    pub grants: Vec<Grant>,
}

/// Replaces the layout (the cluster's nodes and data shards) in the catalogue in shard 0. The first
/// such command creates the catalogue.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PutLayout {
    /// The new layout. Its `revision` must equal that of the current layout, or the command is
    /// refused.
    #[prost(message, required, tag = "1")]
    pub layout: Layout,
}

/// Creates a namespace in a data shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PlaceNamespace {
    /// The namespace's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The namespace's quotas.
    #[prost(message, required, tag = "2")]
    pub quotas: Quotas,
    /// The shard that will store the namespace. It must be active.
    #[prost(uint32, tag = "3")]
    pub shard: u32,
}

/// Completes or abandons the deletion of a namespace in a data shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ClosePlacement {
    /// The namespace's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The revision that the namespace's `Placement` had when it was marked for deletion.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The last position, lease token and KV version that the namespace used. Absent if the
    /// deletion is abandoned because the namespace was not empty.
    #[prost(message, optional, tag = "3")]
    pub ended_at: Option<Floor>,
}

/// Brings a shard's copy of the catalogue (cluster metadata) closer to a newer revision. A large
/// update takes several of these commands, called steps.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SyncCatalogue {
    /// The shard whose copy of the catalogue is updated. Shard 0 accepts the command only while it
    /// recovers from a data loss.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// The catalogue revision to update to. Refused if the shard has already started syncing to a
    /// newer one.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// How many `SyncCatalogue` commands the shard has applied so far. The changes were computed
    /// for exactly that state, so the command is refused if the shard's count differs.
    #[prost(uint64, tag = "3")]
    pub step: u64,
    /// The users that are out of date in the shard's copy of the catalogue.
    #[prost(message, repeated, tag = "4")]
    pub users: Vec<UserCopy>,
    /// The inheritance records that are out of date in the shard's copy of the catalogue. Each says
    /// who inherited a deleted user's exchanges and bindings.
    #[prost(message, repeated, tag = "5")]
    pub heirs: Vec<HeirCopy>,
    /// The namespace placements that are out of date in the shard's copy of the catalogue.
    #[prost(message, repeated, tag = "6")]
    pub placements: Vec<Placement>,
    /// The cluster's new list of nodes and shards. Present only in the last command of an update.
    #[prost(message, optional, tag = "7")]
    pub layout: Option<Layout>,
    /// After a data loss in shard 0, new namespaces and sessions start numbering here, because the
    /// lost history may have used lower numbers. See [`Layout::numbers_from`].
    #[prost(uint64, tag = "8")]
    pub numbers_from: u64,
}

impl SyncCatalogue {
    /// The number of catalogue records that this command changes.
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

    /// The data shard with that id, for modification.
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
    /// Whether the node should hold a replica of this shard.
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
