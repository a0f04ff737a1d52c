//! Pauses replication on a nearly full follower until its leader can learn of the shortage.
//!
//! The leader stops sending when the disk report arrives with the next heartbeat. Until then a fast stream
//! could use up the remaining space, and a new leader has no report at all. A completely full follower cannot
//! receive the snapshot that it needs to catch up, so it pauses once. If the stream is still open afterwards,
//! the leader has the report and needs this follower.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_simpoint::{Bug, planted};

use crate::replica::Replica;

/// A request up to this length never waits: settles make room.
const SHORT_BYTES: usize = 64 << 10;
/// A request waits for so many heartbeats. One of them brings the report; the others allow for delays.
const HEARTBEATS: u64 = 3;

/// Of one stream.
#[derive(Clone)]
pub(super) struct LowDiskPause {
    replica: Replica,
    was_nearly_full: Arc<AtomicBool>,
}

impl LowDiskPause {
    pub(super) fn new(replica: Replica) -> Self {
        Self { replica, was_nearly_full: Arc::default() }
    }

    /// Returns when a request of so many bytes may be taken.
    pub(super) async fn pass(&self, bytes: usize) {
        if bytes <= SHORT_BYTES || planted(Bug::FullFollowerHurries) {
            return;
        }
        let mut then = self.replica.health().report();
        then.free_bytes = then.free_bytes.saturating_sub(bytes as u64);
        let is_nearly_full = then.is_nearly_full(false);
        if !self.was_nearly_full.swap(is_nearly_full, Ordering::Relaxed) && is_nearly_full {
            let heartbeat_ms = self.replica.settings().heartbeat_ms;
            tokio::time::sleep(Duration::from_millis(HEARTBEATS * heartbeat_ms)).await;
        }
    }
}
