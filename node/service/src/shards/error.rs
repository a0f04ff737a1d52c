//! Errors from proposing to or reading from a shard.

/// Why this node cannot serve a request at the moment. The request had no effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unavailable {
    /// Another node leads the shard.
    NotLeader {
        /// Its name.
        name: String,
        /// `host:port` of its client API.
        client_addr: String,
    },
    /// No leader is known, or the leader cannot reach a majority.
    NoQuorum,
    /// A split is handing the namespace over to another shard.
    Moving,
    /// A queue's schema or routes changed after the request's bodies were validated.
    RuleChanged,
    /// The node is not part of a cluster yet.
    Forming,
    /// The node is about to stop.
    ShuttingDown,
    /// The caller's user or permissions changed during the request.
    AccessChanged,
    /// The namespace is in a different shard, whose id is given.
    WrongShard(u32),
    /// The request needs a client with shard support. The namespace, if any, is in this shard.
    ClientTooOld(u32),
    /// The request names this partitioned queue, but the client has no partition support.
    Partitioned(String),
    /// The request names a partition, but the active format version does not support partitions.
    NoPartitions,
    /// There is no such shard.
    UnknownShard(u32),
    /// The request also needs the given shard, which has no leader.
    ShardDown(u32),
    /// The node's copy of the catalogue, and so of the users, exceeds its maximum age.
    CatalogueOutdated,
}

/// Why a proposal or a read failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardError {
    /// This node cannot serve the request at the moment.
    Unavailable(Unavailable),
    /// The command was proposed, but its outcome is unknown, as after a loss of leadership.
    Unknown,
    /// An internal error of the node.
    Internal(String),
}

impl From<Unavailable> for ShardError {
    fn from(why: Unavailable) -> Self {
        Self::Unavailable(why)
    }
}

impl From<quorate_machine::store::StoreError> for ShardError {
    fn from(e: quorate_machine::store::StoreError) -> Self {
        Self::Internal(e.to_string())
    }
}
