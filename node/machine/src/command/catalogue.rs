//! The catalogue's records, and the commands that change and copy them.
//!
//! Shard 0 owns the catalogue: users, the [`Layout`] and each [`Placement`]. Every data shard keeps
//! a copy in its own state, because applying a command reads users.

use bytes::Bytes;

use super::{Grant, Quotas, User};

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
    /// Replicas and leaders are not balanced. Lost and leaving nodes are still replaced.
    #[prost(bool, tag = "7")]
    pub is_paused: bool,
    /// Where the numbers of shard 0 continued after its last recovery or restore. Since version 7.
    #[prost(uint64, tag = "8")]
    pub numbers_from: u64,
}

/// A node of the cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NodeEntry {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The id that shard 0 gave it.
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
    /// It has no replica of shard 0.
    #[prost(bool, tag = "7")]
    pub is_data_node: bool,
    /// Its replicas are moved to other nodes, so that it can be removed.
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
}

/// A data shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShardEntry {
    /// From 1.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// Identifies its Raft group. Empty until the first of `nodes` has founded one.
    #[prost(bytes = "bytes", tag = "2")]
    pub cluster_id: Bytes,
    /// It has formed, and may serve requests.
    #[prost(bool, tag = "3")]
    pub is_active: bool,
    /// The nodes that are to hold a replica. The shard's leader moves its membership towards them.
    #[prost(string, repeated, tag = "4")]
    pub nodes: Vec<String>,
    /// The node that loses its replica in the move under way, if any.
    #[prost(string, tag = "5")]
    pub from: String,
    /// The node that gains one, if any.
    #[prost(string, tag = "6")]
    pub to: String,
    /// It once lost all its replicas, and was recreated at an operator's request.
    #[prost(bool, tag = "7")]
    pub was_lost: bool,
    /// Where its numbers continued after its last recovery. A history with a lower value lacks that
    /// recovery. Since version 7.
    #[prost(uint64, tag = "8")]
    pub numbers_from: u64,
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
    /// Its shard deletes it if it is empty. [`ClosePlacement`] records the result.
    #[prost(bool, tag = "5")]
    pub is_closing: bool,
    /// Where an earlier namespace of this name ended.
    #[prost(message, required, tag = "6")]
    pub floor: Floor,
}

/// The numbers at which a namespace continues, so that it reuses none of an earlier one with its
/// name.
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
    /// Absent in [`SyncCatalogue`]: the user was deleted.
    #[prost(message, optional, tag = "4")]
    pub user: Option<User>,
}

/// Who took over the topology of a deleted user.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct HeirCopy {
    /// The deleted user.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The user who deleted it.
    #[prost(uint64, tag = "2")]
    pub heir: u64,
    /// The deleted user's last grants.
    #[prost(message, repeated, tag = "3")]
    pub grants: Vec<Grant>,
}

/// Replaces the layout of shard 0. The first one starts the catalogue.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PutLayout {
    /// Refused unless its revision is that of the current layout.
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
    /// An active shard.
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
    /// Where the namespace ended. Absent: it was not empty, and stays.
    #[prost(message, optional, tag = "3")]
    pub ended_at: Option<Floor>,
}

/// One step that brings a copy of the catalogue closer to a newer revision.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SyncCatalogue {
    /// The shard that applies it. Shard 0 accepts it only during recovery.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// The target revision. Refused if the copy has already begun a newer one.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The number of steps that the copy has applied. Any other value is refused, since the changes
    /// were computed for that state.
    #[prost(uint64, tag = "3")]
    pub step: u64,
    /// The users that differ.
    #[prost(message, repeated, tag = "4")]
    pub users: Vec<UserCopy>,
    /// The heirs that differ.
    #[prost(message, repeated, tag = "5")]
    pub heirs: Vec<HeirCopy>,
    /// The placements that differ.
    #[prost(message, repeated, tag = "6")]
    pub placements: Vec<Placement>,
    /// Present in the last step, which completes the copy.
    #[prost(message, optional, tag = "7")]
    pub layout: Option<Layout>,
    /// See [`Layout::numbers_from`]. New namespaces and sessions start there, because the lost
    /// history may have had them too.
    #[prost(uint64, tag = "8")]
    pub numbers_from: u64,
}

impl SyncCatalogue {
    /// The number of records that it changes.
    pub fn records(&self) -> usize {
        self.users.len() + self.heirs.len() + self.placements.len()
    }
}

impl Layout {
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

    /// Adds a node, or replaces the one of its name.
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
    /// Whether the node is to hold a replica.
    pub fn wants(&self, node: &str) -> bool {
        self.nodes.iter().any(|name| name == node)
    }

    /// Whether the node is to hold a replica, or has not given its replica up yet.
    pub fn uses(&self, node: &str) -> bool {
        self.wants(node) || self.from == node
    }

    /// Whether a move is under way.
    pub fn is_moving(&self) -> bool {
        !self.from.is_empty() || !self.to.is_empty()
    }

    /// Whether it has ever been active. Such a shard is never deleted.
    pub fn has_served(&self) -> bool {
        self.is_active || self.was_lost
    }
}
