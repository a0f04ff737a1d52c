//! Errors that prevent a node from starting.

use std::io;

use quorate_raft::{FormationError, Refused};

use crate::config::Invalid;

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting cannot be used.
    #[error(transparent)]
    Config(#[from] Invalid),
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] quorate_storage::Error),
    /// An address cannot be listened on.
    #[error(
        "cannot listen on {addr} for {what}: {source}; choose another address, or stop the process that uses it"
    )]
    Listen {
        /// The address.
        addr: String,
        /// `clients`, `peers` or `health`.
        what: &'static str,
        /// What the system said.
        source: io::Error,
    },
    /// There is neither data nor anybody to ask.
    #[error(
        "the data directory is not initialized: use --bootstrap to create a cluster, or --join to join one"
    )]
    NoCluster,
    /// The data cannot be used, and was set aside as asked.
    #[error("{problem} The data was moved to {aside}; restart the node to rejoin as a new member")]
    SetAside {
        /// What is wrong with it.
        problem: String,
        /// Where it is now.
        aside: String,
    },
    /// The data directory belongs to a node of another name.
    #[error("the data directory belongs to node {found:?}, not {name:?}")]
    OtherName {
        /// Whose it is.
        found: String,
        /// This node.
        name: String,
    },
    /// A data node has no replica of shard 0.
    #[error(
        "this is a data node, which has no replica of shard 0; choose a data shard with --shard"
    )]
    DataNode,
    /// The cluster did not form.
    #[error(transparent)]
    Formation(#[from] FormationError),
    /// The cluster does not take this node in.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// Replication cannot go on.
    #[error(transparent)]
    Raft(#[from] quorate_raft::Error),
    /// A backup cannot be fetched, or does not go with what else was given.
    #[error("{0}")]
    Restore(String),
    /// A service cannot be built.
    #[error("failed to start the client API: {0}")]
    Service(String),
}
