//! Reads the system clock, for time options such as `--delay`, timestamps in output, and trace
//! spans. Direct access is safe here because this program never runs in the simulator.

use std::time::{SystemTime, UNIX_EPOCH};

/// The current wall-clock time.
#[allow(clippy::disallowed_methods)] // the CLI's only read of the system clock
pub(super) fn now() -> SystemTime {
    SystemTime::now()
}

/// Milliseconds since 1970.
pub(super) fn now_ms() -> u64 {
    let since = now().duration_since(UNIX_EPOCH);
    since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
}
