//! A node's persistent storage: the Raft log, the state and the node's identity.
//!
//! ```text
//! <data directory>/
//!   LOCK             held by the process that uses the directory
//!   identity.a, .b   two copies of the node's identity (identity)
//!   log/             the segment files of the Raft log (log)
//!   state-<shard>/   an LMDB environment: the state machine's rows (state);
//!                    suffixed .1, .2, … after each installed snapshot,
//!                    with a .new sibling while a snapshot is being received
//!   pod              the pod in which the node was last a member, if it runs in one
//!   restoring        marker that exists until a restore completes
//!   aside-<n>/       files set aside from an earlier incarnation; never read or deleted
//! ```
//!
//! Guarantees by module:
//!
//! * [`log`]: a write is reported only after it is synced, and every read verifies the record's
//!   checksum and position. One writer uses group commit.
//! * [`state`]: applying an entry never waits for the disk, and the on-disk state is never ahead of
//!   the on-disk log.
//! * [`backup`]: the state as of one entry, as a byte stream in which any corruption is detected.
//! * [`data_dir`] and [`identity`]: a directory that lost acknowledged data is distinguished from a
//!   new one.
//! * [`watch`]: a missing directory or a nearly full volume is detected even while idle.
//! * [`disk`]: all blocking I/O goes through this module, which the simulator replaces.
//! * [`space`]: free space is tracked, so that a publish is rejected before the disk is full.
//!
//! A failed write or sync is never retried: the log or state stops for good, nothing more is
//! acknowledged, and the process exits. The only exception is a write that hits a full LMDB map or
//! a full disk, because that failure loses no data.
#![warn(missing_docs)]

pub mod backup;
pub mod data_dir;
pub mod disk;
mod error;
#[cfg(fuzzing)]
pub mod fuzzing;
pub mod identity;
pub mod left_out;
pub mod legacy;
pub mod log;
mod map;
mod owner;
mod preallocate;
mod preflight;
pub mod shard_dirs;
pub mod space;
mod space_retry;
pub mod spool;
pub mod state;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub mod watch;

pub use data_dir::DataDir;
pub use error::Error;
pub use space::{FreeSpace, Quota};
pub use watch::Watch;

use std::sync::Arc;

/// Called once when the log or the state hits a fatal error. The default exits the process.
pub type OnFatal = Arc<dyn Fn(&Error) + Send + Sync>;

/// The process's exit code when its data directory has disappeared.
pub const GONE_EXIT_CODE: i32 = 5;

/// The production [`OnFatal`]: logs the error and aborts, since continuing after a failed sync
/// could acknowledge data that is not on disk. If the data directory is gone, it exits with
/// [`GONE_EXIT_CODE`] instead, because a core dump would not help.
pub fn abort_process() -> OnFatal {
    Arc::new(|error| {
        tracing::error!(%error, "storage failed; exiting");
        eprintln!("quorate: storage failed, exiting: {error}");
        match error {
            Error::Gone { .. } => std::process::exit(GONE_EXIT_CODE),
            _ => std::process::abort(),
        }
    })
}
