//! Counters and histograms that are updated on the request path.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_terms::histogram::{Histogram, Meter};

use crate::error::reason::Reason;

/// Microseconds per second: meters record microseconds and are exported in seconds.
pub(super) const MICROS_PER_SECOND: f64 = 1e6;

/// Counts what a node does for its clients.
#[derive(Debug)]
pub struct Meters {
    took: Meter,
    waited: Meter,
    messages: AtomicU64,
    refused: Mutex<BTreeMap<Reason, u64>>,
    refused_calls: Mutex<BTreeMap<String, u64>>,
    failed_logins: AtomicU64,
    forwarded: AtomicU64,
    unroutable: AtomicU64,
    scheduled: AtomicU64,
    backup_ms: AtomicU64,
    backup_interval_s: AtomicU64,
    failed_backups: AtomicU64,
}

impl Default for Meters {
    fn default() -> Self {
        Self {
            took: Meter::new(250),
            waited: Meter::new(1000),
            messages: AtomicU64::default(),
            refused: Mutex::default(),
            refused_calls: Mutex::default(),
            failed_logins: AtomicU64::default(),
            forwarded: AtomicU64::default(),
            unroutable: AtomicU64::default(),
            scheduled: AtomicU64::default(),
            backup_ms: AtomicU64::default(),
            backup_interval_s: AtomicU64::default(),
            failed_backups: AtomicU64::default(),
        }
    }
}

impl Meters {
    /// Records a confirmed batch.
    pub fn published(&self, messages: u32, took: Duration) {
        self.took
            .note(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
        self.messages.fetch_add(messages.into(), Ordering::Relaxed);
    }

    /// Records the first delivery of messages, `waited_ms` after they were published.
    pub fn handed_out(&self, messages: u64, waited_ms: u64) {
        self.waited
            .note_many(waited_ms.saturating_mul(1000), messages);
    }

    /// Counts a rejected batch.
    pub fn refused(&self, reason: Reason) {
        *self.refused.lock().entry(reason).or_default() += 1;
    }

    /// Counts a rejected call or stream open.
    pub fn refused_call(&self, reason: &str) {
        let mut refused = self.refused_calls.lock();
        match refused.get_mut(reason) {
            Some(count) => *count += 1,
            None => drop(refused.insert(reason.to_owned(), 1)),
        }
    }

    /// Counts an authentication attempt with invalid credentials.
    pub fn failed_login(&self) {
        self.failed_logins.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts messages for which exchanges found no queue.
    pub fn add_unroutable(&self, messages: u64) {
        self.unroutable.fetch_add(messages, Ordering::Relaxed);
    }

    pub(super) fn unroutable(&self) -> u64 {
        self.unroutable.load(Ordering::Relaxed)
    }

    /// Counts a call that was forwarded to the leader.
    pub fn forwarded_call(&self) {
        self.forwarded.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a message that a schedule published.
    pub fn scheduled(&self) {
        self.scheduled.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the start time of the latest scheduled backup, in milliseconds since 1970.
    pub fn set_backup(&self, time_ms: u64) {
        self.backup_ms.store(time_ms, Ordering::Relaxed);
    }

    /// Records the interval of scheduled backups, so that alerts can tell when a backup is overdue.
    pub fn set_backup_interval(&self, every: Duration) {
        self.backup_interval_s
            .store(every.as_secs(), Ordering::Relaxed);
    }

    pub(super) fn backup_interval(&self) -> Duration {
        Duration::from_secs(self.backup_interval_s.load(Ordering::Relaxed))
    }

    /// Counts a failed scheduled backup.
    pub fn failed_backup(&self) {
        self.failed_backups.fetch_add(1, Ordering::Relaxed);
    }

    /// The start time of the latest scheduled backup, and the number of failed ones.
    pub(super) fn backup_stats(&self) -> (u64, u64) {
        (
            self.backup_ms.load(Ordering::Relaxed),
            self.failed_backups.load(Ordering::Relaxed),
        )
    }

    /// The number of messages that schedules have published.
    pub(super) fn scheduled_messages(&self) -> u64 {
        self.scheduled.load(Ordering::Relaxed)
    }

    pub(super) fn published_messages(&self) -> u64 {
        self.messages.load(Ordering::Relaxed)
    }

    pub(super) fn failed_logins(&self) -> u64 {
        self.failed_logins.load(Ordering::Relaxed)
    }

    pub(super) fn forwarded_calls(&self) -> u64 {
        self.forwarded.load(Ordering::Relaxed)
    }

    pub(super) fn refusals(&self) -> BTreeMap<Reason, u64> {
        self.refused.lock().clone()
    }

    pub(super) fn refused_calls(&self) -> BTreeMap<String, u64> {
        self.refused_calls.lock().clone()
    }

    /// The publish latency (arrival to receipt) and the delivery latency (publish to first
    /// delivery).
    pub(super) fn latency_histograms(&self) -> (Histogram, Histogram) {
        (
            self.took.spread(MICROS_PER_SECOND),
            self.waited.spread(MICROS_PER_SECOND),
        )
    }
}
