//! Applies the subscription's rate limit to HTTP requests, if the subscription has `total` order.
//! The cluster limits only the rate of leases. In `total` order, leased messages pile up behind a
//! slow request, and would then be sent in a burst.

use std::time::Duration;

use quorate_client::SubscriptionOptions;
use tokio::time::Instant;

/// How early a request may be sent. It covers the default burst and network jitter, so that
/// requests within the rate do not wait.
const SLACK: Duration = Duration::from_millis(200);

/// A token bucket.
#[derive(Default)]
pub(super) struct Pacer {
    options: SubscriptionOptions,
    /// When the bucket is full again.
    full_at: Option<Instant>,
}

impl Pacer {
    /// Sets the rate limit. Any change refills the token bucket, as it does in the cluster.
    pub(super) fn set_rate_limit(&mut self, options: Option<&SubscriptionOptions>) {
        let options = options.cloned().unwrap_or_default();
        if options != self.options {
            self.options = options;
            self.full_at = None;
        }
    }

    /// Takes a token, or returns when there will be one.
    pub(super) fn take_token(&mut self) -> Result<(), Instant> {
        let Some(interval) = self.options.rate_period.checked_div(self.options.rate) else {
            return Ok(());
        };
        let now = Instant::now();
        let full_at = self.full_at.map_or(now, |at| at.max(now));
        let allowed = interval.saturating_mul(self.options.burst.saturating_sub(1));
        let wait = (full_at - now).saturating_sub(allowed.saturating_add(SLACK));
        if !wait.is_zero() {
            return Err(now + wait);
        }
        self.full_at = Some(full_at + interval);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_wait_after_the_burst_until_an_option_changes() {
        let second = Duration::from_secs(1);
        let mut options = SubscriptionOptions::default();
        options.rate = 1;
        options.rate_period = second;
        options.burst = 3;
        let mut pacer = Pacer::default();
        pacer.set_rate_limit(Some(&options));
        assert!((0..3).all(|_| pacer.take_token().is_ok()));
        pacer.set_rate_limit(Some(&options));
        assert_eq!(pacer.take_token(), Err(Instant::now() + second - SLACK));
        options.max_concurrency = 2;
        pacer.set_rate_limit(Some(&options));
        assert!(pacer.take_token().is_ok());
        pacer.set_rate_limit(None);
        assert!((0..100).all(|_| pacer.take_token().is_ok()));
    }
}
