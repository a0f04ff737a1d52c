//! Notices when the process was frozen, since a request may have waited in its socket meanwhile.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

const TICK: Duration = Duration::from_millis(500);
/// A gap this long between timer ticks means that the process was paused. Requests read within this
/// time after a pause may have arrived during the pause.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Remembers the latest pause of this process.
pub struct Pauses {
    ticks: Arc<Mutex<Ticks>>,
    _task: AbortOnDropHandle<()>,
}

struct Ticks {
    latest: Instant,
    /// When the latest pause began and ended.
    pause: Option<(Instant, Instant)>,
}

impl Ticks {
    fn record(&mut self, now: Instant) {
        if now - self.latest > PAUSE_MIN {
            // Merge this pause with one that has only just ended, since requests from the earlier
            // pause may still be unread.
            let earlier = self
                .pause
                .filter(|(_, ended)| self.latest - *ended < PAUSE_MIN);
            self.pause = Some((earlier.map_or(self.latest, |(began, _)| began), now));
        }
        self.latest = self.latest.max(now);
    }
}

impl Pauses {
    /// Starts the task that notices pauses. It ends when this is dropped.
    pub fn start() -> Self {
        let ticks = Arc::new(Mutex::new(Ticks {
            latest: Instant::now(),
            pause: None,
        }));
        let own = Arc::clone(&ticks);
        let task = tokio::spawn(async move {
            loop {
                sleep(TICK).await;
                own.lock().record(Instant::now());
            }
        });
        Self {
            ticks,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// How long a pause may have delayed a request that was just read, and that arrived after
    /// `since`.
    pub fn delay_since(&self, since: Instant) -> Duration {
        let now = Instant::now();
        if now - since < PAUSE_MIN {
            return Duration::ZERO;
        }
        let mut ticks = self.ticks.lock();
        ticks.record(now);
        match ticks.pause {
            Some((began, ended)) if now - ended < PAUSE_MIN => ended - began.max(since),
            _ => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_with_little_time_between_them_count_as_one() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut ticks = Ticks {
            latest: start,
            pause: None,
        };
        for ms in [500, 5500, 5510, 7500] {
            ticks.record(at(ms));
        }
        assert_eq!(ticks.pause, Some((at(500), at(7500))));
        for ms in [8000, 8500, 9000, 12_000] {
            ticks.record(at(ms));
        }
        assert_eq!(ticks.pause, Some((at(9000), at(12_000))));
    }
}
