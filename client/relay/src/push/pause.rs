//! Pauses all deliveries while the endpoint is unavailable.

use std::time::Duration;

use tokio::time::Instant;

const FIRST: Duration = Duration::from_millis(100);
pub(super) const LONGEST: Duration = Duration::from_secs(2);

pub(super) struct Pause {
    /// When the last pause began.
    since: Option<Instant>,
    until: Instant,
    next: Duration,
}

impl Pause {
    pub(super) fn new() -> Self {
        Self {
            since: None,
            until: Instant::now(),
            next: FIRST,
        }
    }

    pub(super) fn until(&self) -> Option<Instant> {
        Some(self.until).filter(|until| *until > Instant::now())
    }

    /// Starts a pause, because a request sent at `sent` found the endpoint unavailable. Concurrent
    /// failures start only one pause.
    pub(super) fn begin(&mut self, sent: Instant, retry_after: Option<Duration>) {
        let now = Instant::now();
        if self.since.is_none_or(|since| since < sent) {
            self.since = Some(now);
            self.until = self
                .until
                .max(now + retry_after.unwrap_or(self.next).max(FIRST));
            self.next = LONGEST.min(2 * self.next);
        }
        self.until = self.until.max(now + retry_after.unwrap_or_default());
    }

    /// Resets the backoff, once the endpoint's handler has responded.
    pub(super) fn reset(&mut self) {
        self.next = FIRST;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_doubles_once_per_round_and_retry_after_extends_it() {
        let mut pause = Pause::new();
        let mut lengths = Vec::new();
        for _ in 0..7 {
            let sent = Instant::now();
            (0..16).for_each(|_| pause.begin(sent, None));
            let until = pause.until().unwrap();
            lengths.push((until - sent).as_millis());
            tokio::time::sleep_until(until).await;
        }
        assert_eq!(lengths, [100, 200, 400, 800, 1600, 2000, 2000]);
        pause.reset();
        let sent = Instant::now();
        pause.begin(sent, None);
        assert_eq!(pause.until(), Some(sent + FIRST));
        pause.begin(sent, Some(Duration::from_secs(60)));
        assert_eq!(pause.until(), Some(sent + Duration::from_secs(60)));
    }
}
