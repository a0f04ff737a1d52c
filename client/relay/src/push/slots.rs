//! Spaces the retries of refused messages, so that they leave half of the leases to other messages.

use std::collections::HashMap;
use std::time::Duration;

use quorate_client::{Meta, SubscriptionOptions};
use tokio::time::Instant;

/// Interval between leases of refused messages, unless a rate limit requires a longer one.
const LEASE_INTERVAL: Duration = Duration::from_millis(2);
const TENANTS_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Slots {
    /// The time between two leases under the subscription's rate limit.
    pace: Duration,
    /// The header that names a message's tenant, if each has a limit of its own.
    limit_per: String,
    /// The next free slot of the subscription, and of each tenant.
    next: Option<Instant>,
    tenants: HashMap<Vec<u8>, Instant>,
}

impl Slots {
    pub(super) fn set_rate_limit(&mut self, options: &SubscriptionOptions) {
        let pace = options.rate_period.checked_div(options.rate);
        self.pace = pace.unwrap_or_default();
        self.limit_per.clone_from(&options.limit_per);
        let now = Instant::now();
        self.tenants.retain(|_, next| *next > now);
    }

    /// Reserves the next free slot for a message, and returns the time until then.
    pub(super) fn reserve(&mut self, meta: &Meta) -> Duration {
        let now = Instant::now();
        let take = |next: &mut Instant, interval| {
            let slot = now.max(*next);
            *next = slot + interval;
            slot - now
        };
        let mut wait = take(self.next.get_or_insert(now), LEASE_INTERVAL);
        let tenant = meta.header(&self.limit_per).unwrap_or_default();
        if self.tenants.len() < TENANTS_MAX {
            let next = self.tenants.entry(tenant.into()).or_insert(now);
            wait = wait.max(take(next, 2 * self.pace));
        }
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn rate_limited_slots(limit_per: &str) -> Slots {
        let mut options = SubscriptionOptions::default().limit_per(limit_per);
        (options.rate, options.rate_period) = (1, SECOND);
        let mut slots = Slots::default();
        slots.set_rate_limit(&options);
        slots
    }

    fn tenant_meta(name: &'static str) -> Meta {
        Meta {
            headers: vec![("tenant".into(), name.into())],
            ..Meta::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn refused_messages_use_half_of_a_rate_limit() {
        let mut slots = rate_limited_slots("");
        let waits = ["a", "b", "c"].map(|name| slots.reserve(&tenant_meta(name)));
        assert_eq!(waits, [Duration::ZERO, 2 * SECOND, 4 * SECOND]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_waits_only_for_its_own_limit() {
        let mut slots = rate_limited_slots("tenant");
        let waits = ["a", "b", "a"].map(|name| slots.reserve(&tenant_meta(name)));
        assert_eq!(waits, [Duration::ZERO, LEASE_INTERVAL, 2 * SECOND]);
    }

    #[tokio::test(start_paused = true)]
    async fn messages_that_never_return_delay_no_later_one() {
        let mut slots = rate_limited_slots("");
        for _ in 0..30 {
            slots.reserve(&Meta::default());
        }
        tokio::time::advance(60 * SECOND).await;
        assert_eq!(slots.reserve(&Meta::default()), Duration::ZERO);
    }
}
