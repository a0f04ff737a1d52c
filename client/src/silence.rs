//! Detects an unresponsive leader and schedules checks for a new one.

use std::time::Duration;

use tokio::time::Instant;

/// A leader that does not respond for this long may be partitioned, so the other nodes are queried.
pub(crate) const SILENCE: Duration = Duration::from_secs(1);
/// How often to query them again, since an election takes some time.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// How often to query them while they name a leader that does not respond at all, so an election is imminent.
pub(crate) const ASK_DURING_ELECTION: Duration = Duration::from_millis(40);

/// Tracks how long the leader of one stream has been silent.
pub(crate) struct Silence {
    doubt_at: Instant,
}

impl Silence {
    pub(crate) fn new() -> Self {
        Self {
            doubt_at: Instant::now() + SILENCE,
        }
    }

    /// Restarts the timer, after a response or the first outstanding request.
    pub(crate) fn broken(&mut self) {
        self.doubt_at = Instant::now() + SILENCE;
    }

    /// Whether to query the other nodes now.
    pub(crate) fn doubts(&mut self) -> bool {
        let now = Instant::now();
        let due = now >= self.doubt_at;
        if due {
            self.doubt_at = now + ASK_AGAIN;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_leader_is_rechecked_after_a_second_and_then_periodically() {
        let mut silence = Silence::new();
        let mut doubts = Vec::new();
        for at_ms in (100..=2000).step_by(100) {
            tokio::time::advance(Duration::from_millis(100)).await;
            if silence.doubts() {
                doubts.push(at_ms);
            }
            if at_ms == 1500 {
                silence.broken();
            }
        }
        assert_eq!(doubts, [1000, 1200, 1400]);
    }
}
