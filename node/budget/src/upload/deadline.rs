//! How slowly a message may arrive while space is scarce.

use std::time::Duration;

use tokio::time::Instant;

/// An upload may fall this far behind [`BYTES_PER_SECOND_MIN`].
const LAG_MAX: Duration = Duration::from_secs(10);
const BYTES_PER_SECOND_MIN: u32 = 256 << 10;

/// When a slow upload becomes overdue.
#[derive(Clone, Copy)]
pub struct Deadline(pub(super) Instant);

impl Deadline {
    /// The deadline of an upload that begins now.
    pub fn start() -> Self {
        Self(Instant::now() + LAG_MAX)
    }

    /// Moves it for bytes that have arrived. A fast start earns no time for a later stall.
    pub fn extend(&mut self, bytes: usize) {
        let earned = Duration::from_secs(bytes as u64) / BYTES_PER_SECOND_MIN;
        self.0 = (self.0 + earned).min(Self::start().0);
    }

    /// Moves it for the time since `began`, in which the node has read nothing.
    pub fn excuse(&mut self, began: Instant) {
        self.0 += began.elapsed();
    }
}
