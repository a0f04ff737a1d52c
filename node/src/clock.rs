//! The wall clock, behind a trait so that tests and the simulator can replace it. This module and `random`
//! are the only ones that read the system's time and randomness.

use std::time::Duration;

/// Tells the time that a leader draws replicated time towards.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since 1970. It may jump: see `shards/proposal/time.rs` for what replicated time makes of
    /// it.
    fn now_ms(&self) -> u64;

    /// By how much it was moved forward on purpose since the node started, in a test that does not want to
    /// wait. Replicated time goes with it at once, as if so much had passed. A real clock never is.
    fn skipped(&self) -> Duration {
        Duration::ZERO
    }
}

/// The system's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[allow(clippy::disallowed_methods)] // the one place
    fn now_ms(&self) -> u64 {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
    }
}
