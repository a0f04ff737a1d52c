//! A wall clock that tests can advance.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_node::clock::{Clock, SystemClock};

/// The system clock, plus the time that a test has skipped.
#[derive(Debug, Default)]
pub(crate) struct SkippableClock {
    skipped_ms: AtomicU64,
}

impl SkippableClock {
    pub(crate) fn skip(&self, by: Duration) {
        self.skipped_ms.fetch_add(
            u64::try_from(by.as_millis()).unwrap_or(u64::MAX),
            Ordering::Relaxed,
        );
    }
}

impl Clock for SkippableClock {
    fn now_ms(&self) -> u64 {
        SystemClock
            .now_ms()
            .saturating_add(self.skipped_ms.load(Ordering::Relaxed))
    }

    fn skipped(&self) -> Duration {
        Duration::from_millis(self.skipped_ms.load(Ordering::Relaxed))
    }
}
