//! What operators do to a cluster while it has faults.

use super::{Ending, Layout};

/// An operator's action. It is scheduled like a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Action {
    /// Deletes a queue that workflows publish to, and creates it again.
    Recreate,
    /// Raises the partition count of the queue that workflows publish to.
    Raise,
    /// Stops consuming one partition of the queue that workflows publish to, so that it fills up.
    Stall,
    /// Moves a replica to another node.
    MoveReplica,
    /// Stops a majority of one data shard's nodes.
    StopShard,
    /// Creates one more namespace in a new data shard.
    AddShard,
    /// Moves namespaces or partitions to a new shard, and sometimes cancels that.
    Split,
}

impl Action {
    pub(crate) const ALL: [Self; 7] = [
        Self::Recreate,
        Self::Raise,
        Self::Stall,
        Self::MoveReplica,
        Self::StopShard,
        Self::AddShard,
        Self::Split,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Recreate => "recreate",
            Self::Raise => "raise",
            Self::Stall => "stall",
            Self::MoveReplica => "move-replica",
            Self::StopShard => "stop-shard",
            Self::AddShard => "add-shard",
            Self::Split => "split",
        }
    }

    /// Whether this action is possible in the layout.
    pub(super) fn fits(self, layout: &Layout) -> bool {
        match self {
            Self::Recreate | Self::Stall => layout.has_flows,
            Self::Raise => layout.has_flows && layout.partitions > 0,
            Self::MoveReplica | Self::StopShard | Self::AddShard => layout.is_sharded(),
            // Allow splits only if the end-of-run scenario is `Calm` or `Full`. The other scenarios
            // rely on partitions staying in their shards.
            Self::Split => {
                layout.is_sharded() && matches!(layout.ending, Ending::Calm | Ending::Full)
            }
        }
    }
}
