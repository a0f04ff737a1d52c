//! The system's clock, for what people type and read: `--delay`, and the head of a table; and for traces. No
//! simulation runs this program.

use std::time::{SystemTime, UNIX_EPOCH};

/// What time it is.
#[allow(clippy::disallowed_methods)] // the one place of the command line
pub(super) fn now() -> SystemTime {
    SystemTime::now()
}

/// Milliseconds since 1970.
pub(super) fn now_ms() -> u64 {
    let since = now().duration_since(UNIX_EPOCH);
    since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
}
