//! State store configuration.

use crate::OnFatal;
use crate::map::MapSize;

/// How a state behaves. The defaults are for a real node.
#[derive(Clone)]
pub struct StateOptions {
    /// How big the environment may become.
    pub map: MapSize,
    /// Bytes of rows in memory from which on a flush begins. [`State::ready`](super::State::ready) holds back
    /// at twice that, so that with the overlay being flushed a state takes at most about three times as much.
    pub flush_bytes: u64,
    /// Entries after which a flush begins, however few rows they changed: a start applies them again.
    pub flush_entries: u64,
    /// Bytes of the volume that [`State::free_space`](super::State::room) keeps for what makes room.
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
