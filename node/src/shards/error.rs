//! Errors from proposing to or reading from a shard.

/// This node cannot carry out a request at this time. Nothing was done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unavailable {
    /// Another node leads the shard.
    NotLeader {
        /// Its name.
        name: String,
        /// `host:port` of its client API.
        client_addr: String,
    },
    /// No leader is known, or it hears from no majority.
    NoQuorum,
    /// The node is not part of a cluster yet.
    Forming,
    /// The node is about to stop.
    ShuttingDown,
    /// The user who asks, or what it may do, was changed meanwhile.
    AccessChanged,
    /// The namespace is in this other shard.
    WrongShard(u32),
    /// The request needs a client that knows of shards. The namespace, if any, is in this one.
    ClientTooOld(u32),
    /// The request names this partitioned queue, and comes from a client that knows no partitions.
    Partitioned(String),
    /// The request names a partition, and the active format version has none.
    NoPartitions,
    /// There is no such shard.
    UnknownShard(u32),
    /// This other shard, which the request needs, has no leader.
    ShardDown(u32),
    /// The node's copy of the users is older than it may be.
    CatalogueOutdated,
}

/// Why a proposal or a look at the state came to nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardError {
    /// Not here, or not now.
    Unavailable(Unavailable),
    /// It was proposed, and leadership was lost before the answer: it may be carried out, or not.
    Unknown,
    /// A fault of the node.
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
