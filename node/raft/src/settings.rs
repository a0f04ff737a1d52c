//! Replica configuration.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use crate::error::Error;
use crate::peers::{PEER_MESSAGE_BYTES_MAX, READ_ENTRIES_MAX};

/// The assumed write rate of a volume that is slow but still working.
const SLOW_BYTES_PER_SECOND: u64 = 32 << 20;

/// A replica's timeouts and size limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The heartbeat interval, in milliseconds.
    pub heartbeat_ms: u64,
    /// The shortest election timeout, in milliseconds. The timeout starts when the leader's lease
    /// expires, so a follower campaigns after at least `election_ms_max + election_ms_min` of
    /// silence.
    pub election_ms_min: u64,
    /// How long the leader's lease lasts, in milliseconds. A leader that stops responding is
    /// replaced within twice this time.
    pub election_ms_max: u64,
    /// The log's size limit, in bytes. A larger log is purged to about half the limit, but keeps
    /// entries that queued messages still need; see `retention.rs`.
    pub log_bytes_max: u64,
    /// How often to check the log's size.
    pub retention_interval: Duration,
    /// A snapshot transfer has no overall deadline, but is aborted after this long without
    /// progress.
    pub snapshot_stall: Duration,
    /// The snapshot rate limit; 0 means unlimited.
    pub snapshot_bytes_per_second: u64,
    /// The largest message that a peer accepts, in bytes. Only tests lower it.
    pub peer_message_bytes_max: usize,
    /// A log is stalled if pending writes make no progress for this long, and its node then gives
    /// up leadership. With a full write buffer, the node gives up leadership after a tenth of this
    /// time.
    pub log_stall_after: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_ms_min: 400,
            election_ms_max: 800, // a silent leader is replaced after 1.2 to 1.6 s
            log_bytes_max: 512 * 1024 * 1024,
            retention_interval: Duration::from_secs(1),
            snapshot_stall: Duration::from_secs(60),
            snapshot_bytes_per_second: 0,
            peer_message_bytes_max: PEER_MESSAGE_BYTES_MAX,
            log_stall_after: Duration::from_secs(5),
        }
    }
}

impl Settings {
    /// A disk report expires after this long.
    pub(crate) fn report_ttl(&self) -> Duration {
        Duration::from_millis(2 * self.election_ms_max)
    }

    /// How long a leader may be unable to reach a majority before it ends its clients' streams. By
    /// then, the other members have had several chances to elect a new leader.
    pub(crate) fn cut_off_after(&self) -> Duration {
        Duration::from_millis(6 * self.election_ms_max)
    }

    /// How long a log with a full write buffer may make no progress before it counts as blocked.
    /// The time grows with `writing_bytes`, the size of the write in progress, by as much as a slow
    /// volume needs for that write.
    pub(crate) fn log_blocked_after(&self, writing_bytes: u64) -> Duration {
        self.log_stall_after / 10
            + Duration::from_millis(writing_bytes * 1000 / SLOW_BYTES_PER_SECOND)
    }

    /// How long a node must have led before it hands over because of a blocked log. Otherwise
    /// leadership would keep rotating when all disks are slow.
    pub(crate) fn min_leadership_time(&self) -> Duration {
        self.log_stall_after
    }

    /// The openraft configuration. See docs/adr/001-openraft-alpha.md for the rationale.
    pub(crate) fn config(&self) -> Result<Arc<Config>, Error> {
        let config = Config {
            cluster_name: "quorate".into(),
            heartbeat_interval: self.heartbeat_ms,
            election_timeout_min: self.election_ms_min,
            election_timeout_max: self.election_ms_max,
            enable_pre_vote: Some(true),
            quorum_loss_probe_interval: Some(2 * self.election_ms_max),
            // Snapshots and purges are triggered by size in bytes; see `retention.rs`.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            // A follower gets a snapshot only if the entries that it needs are purged.
            replication_lag_threshold: u64::MAX,
            allow_log_reversion: Some(false),
            max_payload_entries: READ_ENTRIES_MAX,
            // Do not restore leadership after a restart. A restarted leader would campaign at once,
            // even if it is drained or its disk is full.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        Ok(Arc::new(
            config
                .validate()
                .map_err(|e| Error::Settings(e.to_string()))?,
        ))
    }
}
