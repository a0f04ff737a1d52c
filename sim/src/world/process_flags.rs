//! Flags that the simulator sets to kill or pause a simulated process, or to stall its disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The flags of one process. A restart creates new ones.
#[derive(Debug, Clone, Default)]
pub(crate) struct Gate {
    /// Whether the host has lost power.
    dead: Arc<AtomicBool>,
    /// Whether the process has exited by itself.
    aborted: Arc<AtomicBool>,
    /// Whether the process is paused.
    paused: Arc<AtomicBool>,
    /// The log's device is stalled.
    log_stalled: Arc<AtomicBool>,
    /// The whole disk is stalled, while the process keeps running.
    disk_stalled: Arc<AtomicBool>,
}

impl Gate {
    /// Creates the flags for a process. `dead` is set when its host loses power.
    pub(crate) fn of_host(dead: Arc<AtomicBool>) -> Self {
        Gate {
            dead,
            ..Gate::default()
        }
    }

    pub(crate) fn abort(&self) {
        self.aborted.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_aborted(&self) -> bool {
        self.aborted.load(Ordering::Relaxed)
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }

    pub(crate) fn pause(&self, paused: bool) {
        self.paused.store(paused, Ordering::Relaxed);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
    }

    pub(crate) fn stall_log(&self, stalled: bool) {
        self.log_stalled.store(stalled, Ordering::Relaxed);
    }

    pub(crate) fn stall_disk(&self, stalled: bool) {
        self.disk_stalled.store(stalled, Ordering::Relaxed);
    }

    pub(crate) fn is_disk_stalled(&self) -> bool {
        self.disk_stalled.load(Ordering::Relaxed)
    }

    pub(crate) fn is_log_stalled(&self) -> bool {
        self.log_stalled.load(Ordering::Relaxed)
    }

    /// Whether the process has lost power or exited, so that it may send nothing more.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_dead() || self.has_aborted()
    }
}
