//! The wall clock, behind a trait so that tests and the simulator can replace it. This module and
//! `random` are the only ones that read the system's time and randomness.

use std::time::Duration;

/// The wall clock towards which a leader slews replicated time.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since 1970. It may jump; `shards/proposal/time.rs` describes how replicated
    /// time handles that.
    fn now_ms(&self) -> u64;

    /// How far a test has advanced this clock since the node started. Replicated time jumps ahead
    /// immediately, as if that much time had passed. Always zero for a real clock.
    fn skipped(&self) -> Duration {
        Duration::ZERO
    }
}

/// The system's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[allow(clippy::disallowed_methods)] // the only reader of system time
    fn now_ms(&self) -> u64 {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
    }
}
