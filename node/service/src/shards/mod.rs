//! Shards. A shard is one Raft group plus the tasks that run on its leader.

pub mod delivery;
pub mod error;
pub mod intercept;
pub mod proposal;
mod shard;
mod throttle;
mod traffic;

pub use shard::Shard;
pub use throttle::Throttle;
pub(crate) use throttle::Throttled;
pub use traffic::Traffic;

/// A shard's id.
pub type ShardId = u32;

/// The shard that every cluster has. It owns the catalogue; the others are data shards.
pub const FIRST: ShardId = 0;
