//! The parts of a node's configuration that the cluster layer uses.

use std::time::Duration;

/// A node holds at most this many replicas.
pub const REPLICAS_PER_NODE_MAX: usize = 64;

/// Settings for shard placement. `zone` and `catalogue_max_age` apply per node. For the other
/// settings, the values on shard 0's leader apply to the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sharding {
    /// This node's failure domain; empty if it has none.
    pub zone: String,
    /// Nodes that join when shard 0 has this many members become data nodes. 0 means no limit.
    pub voters_max: usize,
    /// Whether a new cluster keeps a fixed number of voters in shard 0; see [`Self::first_voters`].
    pub keeps_voters: bool,
    /// The number of voters in each data shard: 3 or 5.
    pub replicas: usize,
    /// A node that is silent for this long has its replicas replaced.
    pub replace_after: Duration,
    /// The planner moves load off a node once it has had too much traffic or data for this long.
    pub balance_after: Duration,
    /// Once the cluster has this many data shards per node, new namespaces go into existing shards.
    pub shards_per_node: usize,
    /// Data shards refuse requests when shard 0 has not confirmed this node's catalogue for this
    /// long.
    pub catalogue_max_age: Option<Duration>,
}

impl Default for Sharding {
    fn default() -> Self {
        Self {
            zone: String::new(),
            voters_max: 0,
            keeps_voters: false,
            replicas: 3,
            replace_after: Duration::from_secs(15 * 60),
            balance_after: Duration::from_secs(10 * 60),
            shards_per_node: 4,
            catalogue_max_age: None,
        }
    }
}

impl Sharding {
    /// The time over which traffic is averaged.
    pub fn traffic_window(&self) -> Duration {
        self.balance_after / 20
    }

    /// The number of voters that a new cluster keeps, if it is formed from this many nodes.
    pub fn first_voters(&self, nodes: usize) -> Option<usize> {
        self.keeps_voters.then_some(match self.voters_max {
            0 if nodes >= 5 => 5,
            0 => 3,
            given => given,
        })
    }

    /// The target number of voters in shard 0: the larger of the `stored` target and `voters_max`.
    /// Returns 0 if no target is stored.
    pub fn voters(&self, stored: u32) -> u32 {
        let given = u32::try_from(self.voters_max).unwrap_or(u32::MAX);
        if stored == 0 { 0 } else { stored.max(given) }
    }
}

/// Splits `host:port`.
pub fn split_addr(addr: &str) -> Option<(&str, u16)> {
    let (host, port) = addr.rsplit_once(':')?;
    if host.is_empty() {
        None
    } else {
        Some((host, port.parse().ok()?))
    }
}
