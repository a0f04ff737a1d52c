//! Detects an unresponsive leader and schedules checks for a new one.

use std::time::Duration;

use tokio::time::Instant;

/// A leader that does not respond for this long may be cut off from the network, so the client asks
/// the other nodes who leads.
pub(crate) const SILENCE: Duration = Duration::from_secs(1);
/// How often to ask the other nodes again about a silent leader, since an election takes some time.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How often to ask the other nodes for the leader while an election is imminent. That is the case
/// when the leader that they name does not respond at all.
pub(crate) const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(40);

/// Tracks how long the leader of one stream has been silent.
pub(crate) struct Silence {
    check_at: Instant,
}

impl Silence {
    pub(crate) fn new() -> Self {
        Self {
            check_at: Instant::now() + SILENCE,
        }
    }

    /// Restarts the timer, after a response or the first outstanding request.
    pub(crate) fn reset(&mut self) {
        self.check_at = Instant::now() + SILENCE;
    }

    /// Whether to query the other nodes now. If so, also schedules the next check.
    pub(crate) fn is_check_due(&mut self) -> bool {
        let now = Instant::now();
        let due = now >= self.check_at;
        if due {
            self.check_at = now + RECHECK_INTERVAL;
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
            if silence.is_check_due() {
                doubts.push(at_ms);
            }
            if at_ms == 1500 {
                silence.reset();
            }
        }
        assert_eq!(doubts, [1000, 1200, 1400]);
    }
}
