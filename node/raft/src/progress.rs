//! An inactivity timeout: work may take any amount of time as long as it makes progress.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How often to re-read the timeout, which may change.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Tracks when a task last made progress.
pub struct Progress {
    last: Mutex<Instant>,
    deadline: Box<dyn Fn() -> Duration + Send + Sync>,
}

/// The task made no progress for this long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no progress for {0:?}")]
pub struct Stalled(pub Duration);

impl Progress {
    /// Starts a watchdog that fires after `deadline` without progress.
    pub fn new(deadline: Duration) -> Self {
        Self::with(move || deadline)
    }

    /// Like [`new`](Self::new), with a timeout that may change.
    pub fn with(deadline: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self {
            last: Mutex::new(Instant::now()),
            deadline: Box::new(deadline),
        }
    }

    pub fn record(&self) {
        *self.last.lock() = Instant::now();
    }

    /// Runs `work` until it completes or stalls.
    ///
    /// # Errors
    /// [`Stalled`].
    pub async fn watch<T>(&self, work: impl Future<Output = T>) -> Result<T, Stalled> {
        tokio::pin!(work);
        loop {
            let until = *self.last.lock() + (self.deadline)();
            let next_check = until.min(Instant::now() + CHECK_INTERVAL);
            if let Ok(done) = tokio::time::timeout_at(next_check, &mut work).await {
                return Ok(done);
            }
            let deadline = (self.deadline)();
            if *self.last.lock() + deadline <= Instant::now() {
                return Err(Stalled(deadline));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn watchdog_times_out_only_when_a_task_stops_making_progress() {
        let deadline = Duration::from_secs(30);
        let step = Duration::from_secs(29);
        let progress = Progress::new(deadline);
        let work = async {
            for _ in 0..1000 {
                tokio::time::sleep(step).await;
                progress.record();
            }
        };
        assert_eq!(progress.watch(work).await, Ok(()));
        let began = Instant::now();
        let progress = Progress::new(deadline);
        let work = async {
            tokio::time::sleep(step).await;
            progress.record();
            std::future::pending::<()>().await;
        };
        assert_eq!(progress.watch(work).await, Err(Stalled(deadline)));
        assert_eq!(began.elapsed(), step + deadline);
    }

    #[tokio::test(start_paused = true)]
    async fn shortening_the_watchdog_timeout_takes_effect_immediately() {
        let long = Duration::from_secs(60);
        let short = Duration::from_secs(5);
        let began = Instant::now();
        let is_short = move || began.elapsed() >= Duration::from_secs(20);
        let progress = Progress::with(move || if is_short() { short } else { long });
        assert_eq!(
            progress.watch(std::future::pending::<()>()).await,
            Err(Stalled(short))
        );
        assert_eq!(began.elapsed(), Duration::from_secs(20));
    }
}
