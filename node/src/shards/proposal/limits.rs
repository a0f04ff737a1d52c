//! The proposer's queue, batch size and timeout limits.

use std::time::Duration;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Commands that wait for an entry; more are not taken until there is room.
    pub waiting_commands_max: usize,
    /// An entry is closed before it is longer than this, in bytes; one with a single command may be.
    pub entry_bytes: usize,
    /// Commands in one entry.
    pub entry_commands_max: usize,
    /// Entries under way at once.
    pub entries_in_flight_max: usize,
    /// An entry without an answer for this long counts as unknown.
    pub answer_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            waiting_commands_max: 1024,
            entry_bytes: 512 * 1024,
            entry_commands_max: 1024,
            entries_in_flight_max: 8,
            answer_timeout: Duration::from_secs(10),
        }
    }
}
