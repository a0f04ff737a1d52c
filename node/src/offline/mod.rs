//! Offline operations on a stopped node's data directory: inspect, recover, and restore from a backup.

mod recover;
mod replay;
mod restore;
mod stopped;

pub use recover::recover;
pub(crate) use restore::restore_into;
pub use restore::{Later, Restored, Until, restore};
pub use stopped::Stopped;
