//! The proposer's queue, batch size and timeout limits.

use std::time::Duration;

/// The proposer's limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The capacity of the command queue. Submitting waits while it is full.
    pub waiting_commands_max: usize,
    /// The maximum entry size, in bytes. An entry with a single command may exceed it.
    pub entry_bytes: usize,
    /// The maximum number of commands in one entry.
    pub entry_commands_max: usize,
    /// The maximum number of entries in flight.
    pub entries_in_flight_max: usize,
    /// A command without a result after this long has an unknown outcome.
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
