//! How a consumer's sessions wake its supervisor.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use tokio::sync::Notify;

/// Notifies the supervisor of changes in load or partition count.
#[derive(Debug, Default)]
pub(super) struct Signal {
    notify: Notify,
    /// Whether load changes wake the supervisor. Load matters only while the partitions together
    /// may lease more than the consumer's credit.
    watches_load: AtomicBool,
    /// A partition count that a session has learned; 0 if none.
    raised: AtomicU32,
}

impl Signal {
    pub(super) fn watch_load(&self, watches: bool) {
        self.watches_load.store(watches, Ordering::Relaxed);
        self.load_changed();
    }

    pub(super) fn load_changed(&self) {
        if self.watches_load.load(Ordering::Relaxed) {
            self.notify.notify_one();
        }
    }

    pub(super) fn wake(&self) {
        self.notify.notify_one();
    }

    pub(super) fn report_partition_count(&self, partitions: u32) {
        self.raised.store(partitions, Ordering::Relaxed);
        self.notify.notify_one();
    }

    /// Waits for a change in load or partition count. Returns the new partition count, if a session
    /// reported one.
    pub(super) async fn wait_for_change(&self) -> Option<u32> {
        self.notify.notified().await;
        Some(self.raised.swap(0, Ordering::Relaxed)).filter(|partitions| *partitions > 0)
    }
}
