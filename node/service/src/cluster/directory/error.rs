//! Errors from changing the catalogue or propagating a change.

use crate::shards::ShardId;
use crate::shards::error::{ShardError, Unavailable};

/// Why a catalogue change failed, or has not reached every shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CatalogueError {
    /// Shard 0 did not accept the change.
    Shard(ShardError),
    /// Data shards and data nodes need format version 6.
    NeedsUpgrade,
    /// The change needs this format version.
    NeedsVersion(u32),
    /// There is no such node.
    UnknownNode(String),
    /// There is no such data shard.
    UnknownShard(ShardId),
    /// A node cannot take part in the change.
    Unfit {
        /// The node.
        name: String,
        /// The cause, phrased to follow the node's name, as in "is unreachable".
        problem: String,
    },
    /// The change must be retried later, for the given reason.
    Busy(String),
    /// A revocation is committed, but these shards have not confirmed it.
    Lagging(Vec<ShardId>),
}

impl CatalogueError {
    pub(super) fn unfit(name: &str, problem: impl Into<String>) -> Self {
        Self::Unfit {
            name: name.into(),
            problem: problem.into(),
        }
    }
}

impl From<ShardError> for CatalogueError {
    fn from(e: ShardError) -> Self {
        Self::Shard(e)
    }
}

impl From<Unavailable> for CatalogueError {
    fn from(why: Unavailable) -> Self {
        Self::Shard(why.into())
    }
}

impl From<quorate_machine::store::StoreError> for CatalogueError {
    fn from(e: quorate_machine::store::StoreError) -> Self {
        Self::Shard(e.into())
    }
}
