//! Response types for the cluster's nodes and shards.

use quorate_proto::v1;

/// Where the cluster's replicas and leaders are, as seen by one node.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for shard in client.cluster().layout().await?.shards {
///     println!("shard {} is on {}", shard.id, shard.nodes.join(", "));
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Layout {
    /// All nodes, sorted by name.
    pub nodes: Vec<NodeInfo>,
    /// All shards, starting with shard 0.
    pub shards: Vec<ShardInfo>,
    /// Whether balancing is paused.
    pub paused: bool,
    /// The target number of voters in shard 0, if one is set.
    pub voters: Option<u32>,
    /// Planned moves, in the order they would run once the current moves have finished.
    pub planned: Vec<PlannedMove>,
    /// The latest split, if there was one.
    pub split: Option<SplitInfo>,
}

/// A move of namespaces to a new shard, in a [`Layout`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SplitInfo {
    /// The shard that gives up the namespaces.
    pub source: u32,
    /// The new shard.
    pub target: u32,
    /// The namespaces and partitions being moved. Lists only those in which the user has a
    /// permission.
    pub namespaces: Vec<String>,
    /// The progress of the split.
    pub state: SplitState,
    /// Why the split was cancelled or has failed; otherwise empty.
    pub reason: String,
    /// The size of the moving namespaces when the split began.
    pub bytes: u64,
    /// The disk space that a replica of the new shard uses.
    pub target_bytes: u64,
}

/// The progress of a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SplitState {
    /// The new shard is forming.
    Forming,
    /// The namespaces are being copied, and are still served by the source.
    Copying,
    /// The split is being cancelled, and the source shard has yet to confirm that it keeps the
    /// namespaces.
    Cancelling,
    /// The new shard serves the namespaces.
    Done,
    /// The source has kept the namespaces, and the new shard is deleted.
    Failed,
}

impl SplitInfo {
    /// Whether the split has neither completed nor failed yet.
    pub fn is_running(&self) -> bool {
        !matches!(self.state, SplitState::Done | SplitState::Failed)
    }

    fn from_wire(wire: v1::SplitInfo) -> Self {
        let state = match wire.state() {
            v1::SplitState::Forming => SplitState::Forming,
            v1::SplitState::Copying | v1::SplitState::Unspecified => SplitState::Copying,
            v1::SplitState::Cancelling => SplitState::Cancelling,
            v1::SplitState::Done => SplitState::Done,
            v1::SplitState::Failed => SplitState::Failed,
        };
        Self {
            source: wire.source,
            target: wire.target,
            namespaces: wire.namespaces,
            state,
            reason: wire.reason,
            bytes: wire.bytes,
            target_bytes: wire.target_bytes,
        }
    }
}

/// A node in a [`Layout`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeInfo {
    /// Node name.
    pub name: String,
    /// Address of the client API, as `host:port`.
    pub client_addr: String,
    /// Its failure domain, if it has one.
    pub zone: Option<String>,
    /// Whether it has no replica of shard 0.
    pub data_node: bool,
    /// Whether its replicas are being moved away.
    pub leaving: bool,
    /// Whether it responded.
    pub reachable: bool,
}

/// A shard in a [`Layout`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardInfo {
    /// Shard id.
    pub id: u32,
    /// False while the shard is being formed.
    pub active: bool,
    /// The nodes assigned a replica.
    pub nodes: Vec<String>,
    /// The leader, if a reachable node leads the shard.
    pub leader: Option<String>,
    /// The shard's namespaces. Lists only those in which the user has a permission. Empty for shard
    /// 0.
    pub namespaces: Vec<String>,
    /// The node that loses its replica in the move under way.
    pub from: Option<String>,
    /// The node that gains a replica in the move under way.
    pub to: Option<String>,
    /// Log entries that the new replica still lacks.
    pub lag_entries: u64,
    /// Size of the leader's state file.
    pub state_bytes: u64,
    /// How many more voters can fail; negative if the shard has no quorum.
    pub tolerance: i32,
    /// Why a required replica move is blocked.
    pub blocked: Option<String>,
    /// The reachable nodes that have a replica, even if that replica has been replaced.
    pub replicas: Vec<String>,
    /// Whether the shard is excluded from replica balancing. Moving a replica by hand sets this.
    pub pinned: bool,
    /// The node that an operator has chosen to lead the shard, if any.
    pub pinned_leader: Option<String>,
}

/// A step of balancing in a [`Layout`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlannedMove {
    /// Shard id.
    pub shard: u32,
    /// The node that loses the replica or the leadership; `None` if the shard grows.
    pub from: Option<String>,
    /// The node that gains the replica or the leadership; `None` if the shard shrinks.
    pub to: Option<String>,
    /// Whether only the leadership moves.
    pub leadership: bool,
}

impl ShardInfo {
    /// Whether a move is under way.
    pub fn is_moving(&self) -> bool {
        self.from.is_some() || self.to.is_some()
    }

    /// Whether the node holds a replica or is assigned one.
    pub fn uses(&self, node: &str) -> bool {
        self.nodes.iter().chain(&self.from).any(|name| name == node)
    }
}

fn non_empty(name: String) -> Option<String> {
    Some(name).filter(|name| !name.is_empty())
}

impl PlannedMove {
    pub(super) fn from_wire(wire: v1::PlannedMove) -> Self {
        Self {
            shard: wire.shard,
            from: non_empty(wire.from),
            to: non_empty(wire.to),
            leadership: wire.leadership,
        }
    }
}

impl Layout {
    pub(crate) fn from_wire(wire: v1::ShardsResponse) -> Self {
        let node = |v1::NodeInfo {
                        name,
                        client_addr,
                        zone,
                        data_node,
                        leaving,
                        reachable,
                    }| NodeInfo {
            name,
            client_addr,
            zone: non_empty(zone),
            data_node,
            leaving,
            reachable,
        };
        let shard = |it: v1::ShardInfo| ShardInfo {
            replicas: it.replicas,
            id: it.id,
            active: it.active,
            nodes: it.nodes,
            leader: non_empty(it.leader),
            namespaces: it.namespaces,
            from: non_empty(it.from),
            to: non_empty(it.to),
            lag_entries: it.lag_entries,
            state_bytes: it.state_bytes,
            tolerance: it.tolerance,
            blocked: non_empty(it.blocked),
            pinned: it.pinned,
            pinned_leader: non_empty(it.pinned_leader),
        };
        Self {
            nodes: wire.nodes.into_iter().map(node).collect(),
            shards: wire.shards.into_iter().map(shard).collect(),
            paused: wire.paused,
            split: wire.split.map(SplitInfo::from_wire),
            voters: Some(wire.voters).filter(|count| *count > 0),
            planned: wire
                .planned
                .into_iter()
                .map(PlannedMove::from_wire)
                .collect(),
        }
    }
}
