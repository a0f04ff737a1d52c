//! Replica metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_terms::histogram::Meter;

/// Counts entries, snapshots and changes of leadership.
#[derive(Debug)]
pub struct Meters {
    /// How long applying an entry took, in microseconds.
    pub applied: Meter,
    /// Length of the entries that were applied, in bytes.
    pub entries: Meter,
    sent: AtomicU64,
    installed: AtomicU64,
    elections: AtomicU64,
    leader_changes: AtomicU64,
}

impl Default for Meters {
    fn default() -> Self {
        let (sent, installed, elections, leader_changes) = Default::default();
        let applied = Meter::new(8);
        let entries = Meter::new(512);
        Self {
            applied,
            entries,
            sent,
            installed,
            elections,
            leader_changes,
        }
    }
}

impl Meters {
    /// Counts a snapshot delivered to another replica.
    pub(crate) fn count_snapshot_sent(&self) {
        self.sent.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a snapshot installed here.
    pub(crate) fn count_snapshot_installed(&self) {
        self.installed.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts an election started by this replica.
    pub(crate) fn count_election(&self) {
        self.elections.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a change of leader.
    pub(crate) fn count_leader_change(&self) {
        self.leader_changes.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of elections that this replica started, and of leader changes that it saw.
    pub fn leadership(&self) -> (u64, u64) {
        (
            self.elections.load(Ordering::Relaxed),
            self.leader_changes.load(Ordering::Relaxed),
        )
    }

    /// How many snapshots were sent, and how many installed here.
    pub fn snapshots(&self) -> (u64, u64) {
        (
            self.sent.load(Ordering::Relaxed),
            self.installed.load(Ordering::Relaxed),
        )
    }
}
