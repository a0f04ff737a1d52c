//! Advances the clock past periods in which a test cluster only waits for timers.

use std::io;
use std::time::Duration;

use quorate_machine::limits::DELAY_MS_MAX;
use quorate_machine::read;
use tokio::time::{Instant, sleep};

use crate::nodes::{Nodes, leases};

const POLL: Duration = Duration::from_millis(5);
/// How long a test's workers get to take a message before the clock is advanced.
const IDLE: Duration = Duration::from_millis(100);
/// The clock never skips to a timer that is further away than this. A workflow run that waits
/// without a timeout has a timer with the longest possible delay, and this limit excludes it.
const SKIP_MS_MAX: u64 = DELAY_MS_MAX / 2;

impl Nodes {
    /// The time to which the clock may skip: when the next waiting workflow run or retry is due. If
    /// a delayed message is due before that, its time is used instead. `None` if no run or retry is
    /// waiting, or while a message is leased or being relayed.
    fn idle_until_ms(&self) -> Option<u64> {
        let mut next_ms = None;
        let mut delayed_ms = u64::MAX;
        for (_, shard) in self.leaders() {
            let state = shard.state().read();
            let is_relaying = read::outboxes(&state, None)
                .ok()?
                .iter()
                .any(|outbox| outbox.messages > 0);
            if is_relaying || !leases(&state).is_empty() {
                return None;
            }
            next_ms = next_ms
                .into_iter()
                .chain(read::next_retry(&state).ok()?)
                .min();
            delayed_ms = delayed_ms.min(read::next_delayed(&state).ok()?.unwrap_or(u64::MAX));
        }
        let next_ms = next_ms.filter(|next_ms| next_ms.saturating_sub(self.now_ms()) < SKIP_MS_MAX);
        Some(next_ms?.min(delayed_ms))
    }

    /// Waits until the cluster has been idle for the duration `idle`: no worker has held a message,
    /// and `may_skip` has stayed true. Returns the time left until the next waiting workflow run or
    /// retry is due.
    pub async fn await_idle(&self, idle: Duration, may_skip: impl Fn() -> bool) -> Duration {
        let mut seen = (None, Instant::now());
        loop {
            sleep(POLL).await;
            match self
                .idle_until_ms()
                .filter(|until_ms| *until_ms > self.now_ms() && may_skip())
            {
                until_ms if until_ms != seen.0 => seen = (until_ms, Instant::now()),
                Some(until_ms) if seen.1.elapsed() >= idle => {
                    return Duration::from_millis(until_ms.saturating_sub(self.now_ms()));
                }
                _ => {}
            }
        }
    }

    /// Runs `work`, and advances the clock whenever the cluster only waits for a timer. If `work`
    /// finishes while the clock is being advanced, the advance is completed first.
    pub async fn skipping_time<T>(&self, work: impl Future<Output = T>) -> io::Result<T> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                wait = self.await_idle(IDLE, || true) => self.advance(wait).await?,
            }
        }
    }
}
