//! Response types for the cluster's load.

use quorate_proto::v1;

use super::PlannedMove;

/// The traffic and size of nodes, shards and namespaces. Traffic is a moving average in bytes per
/// second. Each command counts as its size, plus 64 bytes for each row that it may touch.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for node in client.cluster().load().await?.nodes {
///     println!("{} has {} bytes/s", node.name, node.traffic);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterLoad {
    /// The nodes that are reachable and not leaving.
    pub nodes: Vec<NodeLoad>,
    /// The shards that have a leader.
    pub shards: Vec<ShardLoad>,
    /// The 64 busiest namespaces or partitions, followed by the 64 largest of the rest.
    pub namespaces: Vec<NamespaceLoad>,
    /// The moves that balancing will make if the load stays the same.
    pub moves: Vec<PlannedMove>,
    /// Shard splits that would even out the load. They never start automatically.
    pub splits: Vec<ProposedSplit>,
}

/// A node in a [`ClusterLoad`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeLoad {
    /// Node name.
    pub name: String,
    /// Total traffic of the node's replicas. The traffic of a shard that the node leads counts
    /// three times.
    pub traffic: u64,
    /// The size of its replicas.
    pub bytes: u64,
    /// Whether it has much more traffic than the others.
    pub busy: bool,
    /// Whether its disk is much fuller than the others.
    pub full: bool,
}

/// A shard in a [`ClusterLoad`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardLoad {
    /// Shard id.
    pub id: u32,
    /// The shard's traffic, in bytes per second.
    pub traffic: u64,
    /// The size of one replica.
    pub bytes: u64,
}

/// A namespace or partition in a [`ClusterLoad`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamespaceLoad {
    /// Its name. A partition other than 0 is named like `shop@3`.
    pub name: String,
    /// Its shard.
    pub shard: u32,
    /// The namespace's traffic, in bytes per second.
    pub traffic: u64,
    /// Its size, as the byte quota counts it.
    pub bytes: u64,
    /// Whether this namespace alone would overload any node that leads its shard.
    pub hot: bool,
}

/// A proposed shard split in a [`ClusterLoad`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProposedSplit {
    /// The shard that currently stores the namespaces.
    pub source: u32,
    /// The namespaces to move. Pass them to [`Cluster::split_shard`](crate::Cluster::split_shard).
    pub namespaces: Vec<String>,
    /// Combined traffic of the namespaces that would move.
    pub traffic: u64,
    /// Combined size of the namespaces that would move, in bytes.
    pub bytes: u64,
}

impl ClusterLoad {
    pub(crate) fn from_wire(wire: v1::LoadResponse) -> Self {
        let node = |it: v1::NodeLoad| NodeLoad {
            name: it.name,
            traffic: it.traffic,
            bytes: it.bytes,
            busy: it.busy,
            full: it.full,
        };
        let shard = |v1::ShardLoad { id, traffic, bytes }| ShardLoad { id, traffic, bytes };
        let namespace = |it: v1::NamespaceLoad| NamespaceLoad {
            name: it.name,
            shard: it.shard,
            traffic: it.traffic,
            bytes: it.bytes,
            hot: it.hot,
        };
        let split = |it: v1::ProposedSplit| ProposedSplit {
            source: it.source,
            namespaces: it.namespaces,
            traffic: it.traffic,
            bytes: it.bytes,
        };
        Self {
            nodes: wire.nodes.into_iter().map(node).collect(),
            shards: wire.shards.into_iter().map(shard).collect(),
            namespaces: wire.namespaces.into_iter().map(namespace).collect(),
            moves: wire.moves.into_iter().map(PlannedMove::from_wire).collect(),
            splits: wire.splits.into_iter().map(split).collect(),
        }
    }
}
