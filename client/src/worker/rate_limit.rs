//! Rate limiter for handler starts.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::Error;

const SECOND: Duration = Duration::from_secs(1);
/// Maximum configurable rate, in handler starts per second.
const RATE_MAX: u32 = 1_000_000;
/// How much unused allowance may be spent as a burst. Bursts are needed because timers have only
/// millisecond resolution.
const BURST: Duration = Duration::from_millis(100);

/// Spaces out handler starts with the generic cell rate algorithm (GCRA): each start advances the
/// time of the next.
pub(super) struct RateLimiter {
    /// Interval between starts; `None` means unlimited.
    every: Option<Duration>,
    next: Mutex<Instant>,
}

impl RateLimiter {
    pub(super) fn new(per_second: Option<u32>) -> Result<Self, Error> {
        if per_second.is_some_and(|rate| !(1..=RATE_MAX).contains(&rate)) {
            return Err(Error::Config(format!(
                "rate_limit must be 1 to {RATE_MAX} per second"
            )));
        }
        Ok(Self {
            every: per_second.map(|rate| SECOND / rate),
            next: Mutex::new(Instant::now()),
        })
    }

    /// Whether the next handler may start now.
    pub(super) fn is_due(&self) -> bool {
        self.every.is_none() || *self.next.lock() <= Instant::now()
    }

    /// Returns when the next handler may start.
    pub(super) async fn wait(&self) {
        while !self.is_due() {
            let next = *self.next.lock();
            tokio::time::sleep_until(next).await;
        }
    }

    /// Takes the next token. Returns the time at which it is due; `None` without a limit.
    pub(super) fn take_token(&self) -> Option<Instant> {
        let every = self.every?;
        let mut next = self.next.lock();
        let due = Instant::now()
            .checked_sub(BURST)
            .map_or(*next, |earliest| earliest.max(*next));
        *next = due + every;
        Some(due)
    }

    /// Takes the next token, and waits until it is due. This gives reruns priority over new
    /// messages.
    pub(super) async fn acquire(&self) {
        if let Some(due) = self.take_token().filter(|due| *due > Instant::now()) {
            tokio::time::sleep_until(due).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn handlers_are_started_no_faster_than_the_rate_limit() {
        for rate in [1, 7, 1000, 50_000] {
            let pace = RateLimiter::new(Some(rate)).unwrap();
            let begun = Instant::now();
            tokio::time::sleep(5 * SECOND).await;
            let mut within = 0;
            let start = Instant::now();
            while start.elapsed() < 2 * SECOND {
                pace.wait().await;
                pace.take_token();
                within += 1;
            }
            let most = 2 * rate + rate / 10 + 2;
            assert!(
                (2 * rate..=most).contains(&within),
                "{within} at {rate} since {:?}",
                begun.elapsed()
            );
        }
        assert!(RateLimiter::new(Some(0)).is_err() && RateLimiter::new(None).is_ok());
    }
}
