//! Rate-limits background work.

use std::time::Duration;

use quorate_terms::limits::RATE_MIN;
use tokio::time::Instant;

/// How much lost time a task may make up by running faster than the rate, for example after a timer
/// fired late.
const SLACK: Duration = Duration::from_millis(50);

/// Limits a task to a number of bytes per second.
pub struct Throttle {
    bytes_per_second: u64,
    paid_until: Instant,
}

impl Throttle {
    /// Creates a throttle. A rate of 0 means unlimited. Any other rate below [`RATE_MIN`] is raised
    /// to it.
    pub fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second,
            paid_until: Instant::now(),
        }
    }

    /// Sleeps for the time that `bytes` take at the throttle's rate.
    pub async fn pass(&mut self, bytes: u64) {
        if self.bytes_per_second == 0 {
            return;
        }
        let unused = self.paid_until.elapsed().saturating_sub(SLACK);
        let nanos = bytes.saturating_mul(1_000_000_000) / self.bytes_per_second.max(RATE_MIN);
        self.paid_until += unused + Duration::from_nanos(nanos);
        if self.paid_until > Instant::now() {
            tokio::time::sleep_until(self.paid_until).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn throttle_holds_its_rate_and_allows_no_burst_after_idling() {
        let mut throttle = Throttle::new(1_000_000);
        for expected_ms in [1000, 950] {
            let began = Instant::now();
            for _ in 0..4000 {
                throttle.pass(250).await;
            }
            assert!(
                began.elapsed().as_millis().abs_diff(expected_ms) <= 2,
                "{:?}",
                began.elapsed()
            );
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
    }
}
