//! Offline operations on a stopped node's data directory: inspect, recover, restore from a backup,
//! and convert from an earlier format.

mod convert;
mod recover;
mod replay;
mod restore;
mod restore_shards;
mod stopped;

pub use convert::convert;
pub(crate) use recover::recover_shard_above_floor;
pub use recover::{recover, recover_shard};
pub(crate) use restore::restore_into;
pub use restore::{Later, Restored, Until, restore};
pub use restore_shards::restore_shard;
pub use stopped::Stopped;
