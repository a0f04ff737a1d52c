//! Pauses replication on a nearly full follower until its leader can learn of the shortage.
//!
//! A completely full follower cannot receive the snapshot that it needs to catch up, so replication
//! must stop before that. The leader stops sending once a heartbeat response reports the shortage.
//! Until then, a fast stream could use up the remaining space, and a new leader has no report at
//! all. The follower therefore pauses the stream itself for a few heartbeats. If the leader keeps
//! sending after that, it needs this follower for its quorum.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;
use quorate_proto::peer::v1 as wire;
use quorate_simpoint::{Bug, planted};

use crate::replica::Replica;

/// Replication requests up to this size are never delayed. They may carry message acknowledgements,
/// and those free disk space.
const SHORT_BYTES: usize = 64 << 10;
/// How long a nearly full follower pauses, in heartbeat intervals. One heartbeat response carries
/// the disk report to the leader; the others allow for delays.
const HEARTBEATS: u64 = 3;

/// Delays the large requests of one replication stream when the disk becomes nearly full.
#[derive(Clone)]
pub(super) struct LowDiskPause {
    replica: Replica,
    was_nearly_full: Arc<AtomicBool>,
    /// The last log index and the size of each admitted request whose entries are not in the log
    /// yet.
    passed: Arc<Mutex<VecDeque<(u64, u64)>>>,
}

impl LowDiskPause {
    pub(super) fn new(replica: Replica) -> Self {
        Self {
            replica,
            was_nearly_full: Arc::default(),
            passed: Arc::default(),
        }
    }

    /// Delays a large request that would leave the disk nearly full, so that the leader can stop
    /// sending.
    pub(super) async fn wait_for_admission(&self, request: &wire::AppendRequest) {
        let bytes = request.encoded_len();
        if bytes <= SHORT_BYTES || planted(Bug::FullFollowerHurries) {
            return;
        }
        let unappended = self.record_admitted(request, bytes as u64);
        let mut then = self.replica.health().report();
        // The disk report ignores requests that are not appended yet. Keep pausing until the report
        // itself shows the shortage, because only then does the leader learn of it.
        let is_reported = then.is_nearly_full(false);
        then.free_bytes = then.free_bytes.saturating_sub(unappended);
        let is_nearly_full = then.is_nearly_full(false);
        if !self.was_nearly_full.swap(is_reported, Ordering::Relaxed) && is_nearly_full {
            let heartbeat_ms = self.replica.settings().heartbeat_ms;
            tokio::time::sleep(Duration::from_millis(HEARTBEATS * heartbeat_ms)).await;
        }
    }

    /// Records an admitted request. Returns the total size of the admitted requests that are not in
    /// the log yet, including this one.
    fn record_admitted(&self, request: &wire::AppendRequest, bytes: u64) -> u64 {
        let appended = self.replica.log().last().map(|id| id.index);
        let last = request
            .entries
            .last()
            .and_then(|entry| entry.id)
            .map_or(0, |id| id.index);
        let mut passed = self.passed.lock();
        passed.retain(|(index, _)| Some(*index) > appended);
        passed.push_back((last, bytes));
        passed.iter().map(|(_, bytes)| bytes).sum()
    }
}
