//! Applies the subscription's rate limit to requests. The cluster limits only leases, and in total
//! order those pile up behind a slow request.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// Covers the default burst and the network's jitter, so that timely requests do not wait.
const SLACK: Duration = Duration::from_millis(200);

/// A token bucket for each partition.
#[derive(Default)]
pub(super) struct Pacer {
    interval: Duration,
    burst: u32,
    /// When each bucket is full again.
    full_at: BTreeMap<u32, Instant>,
}

impl Pacer {
    /// An `interval` of zero means no limit. A change refills the buckets, as in the cluster.
    pub(super) fn set(&mut self, interval: Duration, burst: u32) {
        if (interval, burst) != (self.interval, self.burst) {
            *self = Self {
                interval,
                burst,
                ..Self::default()
            };
        }
    }

    /// Takes a token, or returns when there will be one.
    pub(super) fn take(&mut self, partition: u32) -> Result<(), Instant> {
        let now = Instant::now();
        let full_at = self.full_at.entry(partition).or_insert(now);
        let allowed = self.interval.saturating_mul(self.burst.saturating_sub(1));
        let wait = (*full_at - now).saturating_sub(allowed.saturating_add(SLACK));
        if !wait.is_zero() {
            return Err(now + wait);
        }
        *full_at = now.max(*full_at) + self.interval;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_partition_has_its_burst_and_then_waits_until_the_limit_changes() {
        let second = Duration::from_secs(1);
        let mut pacer = Pacer::default();
        pacer.set(second, 3);
        let taken = [0, 0, 0, 1, 0].map(|partition| pacer.take(partition).is_ok());
        assert_eq!(taken, [true, true, true, true, false]);
        pacer.set(second, 3);
        assert_eq!(pacer.take(0), Err(Instant::now() + second - SLACK));
        pacer.set(Duration::ZERO, 0);
        assert!((0..100).all(|_| pacer.take(0).is_ok()));
    }
}
