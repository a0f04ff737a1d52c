//! Errors that prevent a node from starting.

use std::io;

use quorate_raft::{FormationError, Refused};

use crate::config::Invalid;

/// Why a node failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] Invalid),
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] quorate_storage::Error),
    /// An address could not be bound.
    #[error(
        "cannot listen on {addr} for {what}: {source}; choose another address, or stop the process that uses it"
    )]
    Listen {
        /// The address.
        addr: String,
        /// The port's purpose, such as `clients`, `peers` or `HTTP`.
        what: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
    /// The directory has no data, and there is no cluster to create or join.
    #[error(
        "the data directory is not initialized: use --bootstrap to create a cluster, or --join to join one"
    )]
    NoCluster,
    /// The data is unusable, and was set aside because of `--rejoin`.
    #[error("{problem} The data was moved to {aside}; restart the node to rejoin as a new member")]
    SetAside {
        /// What is wrong with the data.
        problem: String,
        /// The directory that the data was moved to.
        aside: String,
    },
    /// The data directory belongs to a node of another name.
    #[error("the data directory belongs to node {found:?}, not {name:?}")]
    OtherName {
        /// The name in the directory.
        found: String,
        /// The configured name.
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
    /// The cluster rejected this node's join request.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// Raft failed.
    #[error(transparent)]
    Raft(#[from] quorate_raft::Error),
    /// A backup could not be fetched, or conflicts with the other arguments.
    #[error("{0}")]
    Restore(String),
    /// A gRPC service could not be built.
    #[error("failed to start the client API: {0}")]
    Service(String),
}
