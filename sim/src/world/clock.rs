//! A host's simulated wall clock, with an offset and a drift rate that faults can change.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use crate::interpose::EPOCH_S;

/// A host's wall clock.
#[derive(Debug, Default)]
pub(crate) struct HostClock {
    elapsed_ms: AtomicU64,
    skipped_ms: AtomicU64,
    offset_ms: AtomicI64,
    /// The drift rate, in parts per million.
    drift_ppm: AtomicI64,
    /// When the drift was last folded into the offset.
    drift_since_ms: AtomicU64,
}

impl HostClock {
    pub(super) fn advance(&self, elapsed: Duration) {
        self.elapsed_ms
            .store(elapsed.as_millis() as u64, Ordering::Relaxed);
    }

    /// Advances the wall clock and replicated time, but not the timers.
    pub(crate) fn skip(&self, time: Duration) {
        self.skipped_ms
            .fetch_add(time.as_millis() as u64, Ordering::Relaxed);
    }

    /// Sets the offset from true time.
    pub(crate) fn set_offset(&self, offset_ms: i64) {
        self.offset_ms.store(offset_ms, Ordering::Relaxed);
        self.drift_since_ms
            .store(self.elapsed_ms.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// The current offset from true time, including drift.
    pub(crate) fn offset_ms(&self) -> i64 {
        self.offset_ms.load(Ordering::Relaxed) + self.accumulated_drift_ms()
    }

    /// Sets the drift rate in parts per million, and keeps the drift accumulated so far.
    pub(crate) fn set_drift(&self, drift_ppm: i64) {
        self.set_offset(self.offset_ms());
        self.drift_ppm.store(drift_ppm, Ordering::Relaxed);
    }

    fn accumulated_drift_ms(&self) -> i64 {
        let since = self.drift_since_ms.load(Ordering::Relaxed);
        let elapsed = self
            .elapsed_ms
            .load(Ordering::Relaxed)
            .saturating_sub(since);
        (i128::from(elapsed) * i128::from(self.drift_ppm.load(Ordering::Relaxed)) / 1_000_000)
            as i64
    }

    /// Milliseconds since 1970, according to this clock.
    pub(crate) fn now_ms(&self) -> u64 {
        let elapsed =
            self.elapsed_ms.load(Ordering::Relaxed) + self.skipped_ms.load(Ordering::Relaxed);
        (EPOCH_S * 1000 + elapsed).saturating_add_signed(self.offset_ms())
    }
}

/// Adapts a [`HostClock`] to the node's clock trait.
pub(super) struct NodeClock(pub(super) std::sync::Arc<HostClock>);

impl quorate_node::clock::Clock for NodeClock {
    fn now_ms(&self) -> u64 {
        self.0.now_ms()
    }

    fn skipped(&self) -> Duration {
        Duration::from_millis(self.0.skipped_ms.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_drift_changes_the_clock_rate_without_a_jump() {
        let clock = HostClock::default();
        let at = |seconds| clock.advance(Duration::from_secs(seconds));
        clock.set_offset(-500);
        clock.set_drift(10_000);
        at(100);
        assert_eq!(clock.offset_ms(), 500);
        let before = clock.now_ms();
        clock.set_drift(-10_000);
        assert_eq!(clock.now_ms(), before);
        at(200);
        assert_eq!(clock.offset_ms(), -500);
        assert_eq!(clock.now_ms(), EPOCH_S * 1000 + 199_500);
        clock.set_drift(0);
        at(1000);
        assert_eq!(clock.offset_ms(), -500);
    }
}
