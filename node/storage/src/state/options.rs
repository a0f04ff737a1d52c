//! State store configuration.

use crate::OnFatal;
use crate::map::MapSize;

/// The state's settings. The defaults suit a production node.
#[derive(Clone)]
pub struct StateOptions {
    /// The size limits of the LMDB environment.
    pub map: MapSize,
    /// The size of unflushed rows that triggers a flush. [`State::ready`](super::State::ready)
    /// blocks at twice that, so memory use stays within about three times as much, including the
    /// overlay being flushed.
    pub flush_bytes: u64,
    /// The number of entries that triggers a flush, however few rows they changed, since startup
    /// replays all unflushed entries.
    pub flush_entries: u64,
    /// The bytes of the volume that [`State::room`](super::State::room) reserves for operations
    /// that free space.
    pub reserve_bytes: u64,
    /// Called once when the state must stop.
    pub on_fatal: OnFatal,
}

impl Default for StateOptions {
    fn default() -> Self {
        StateOptions {
            map: MapSize::default(),
            flush_bytes: 32 << 20,
            flush_entries: 256,
            reserve_bytes: 256 << 20,
            on_fatal: crate::abort_process(),
        }
    }
}
