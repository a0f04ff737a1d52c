//! What is done to a data directory while no node runs in it: it is read, recovered, or made from a backup.

mod recover;
mod replay;
mod restore;
mod stopped;

pub use recover::recover;
pub(crate) use restore::restore_into;
pub use restore::{Later, Restored, Until, restore};
pub use stopped::Stopped;
