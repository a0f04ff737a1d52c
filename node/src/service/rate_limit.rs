//! Rate limits on messages published per namespace and on requests per user. The leader enforces them in
//! memory, so they reset when the leader changes.
//!
//! Uses the generic cell rate algorithm (GCRA, ITU-T I.371). Up to one second of unused allowance can be
//! spent as a burst.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// So much can be caught up on.
const BURST: Duration = Duration::from_secs(1);
/// How often the quota of a namespace is looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Above so many, those are forgotten that have not used anything for a while.
const REMEMBERED: usize = 1024;

/// What a user may have of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UserLimits {
    /// Calls, batches and transactions in a second; 0: as many as it likes.
    pub requests_per_second: u64,
    /// Connections on which it has producers or consumers.
    pub connections_max: u64,
}

/// What has been used.
pub struct RateLimiter {
    user: UserLimits,
    namespaces: Mutex<BTreeMap<String, Used>>,
    users: Mutex<BTreeMap<String, Used>>,
}

#[derive(Clone, Copy)]
struct Used {
    per_second: u64,
    looked_at: Instant,
    /// All that was used is paid for then.
    until: Instant,
    /// The end of the debt that borrowers have made.
    borrowed_until: Instant,
    /// Like `until`, for the half of the rate that the others get meanwhile.
    share_until: Instant,
}

impl Used {
    fn new(per_second: u64, now: Instant) -> Self {
        let until = now.checked_sub(BURST).unwrap_or(now);
        Self { per_second, looked_at: until, until, borrowed_until: until, share_until: until }
    }

    /// Uses so much, or says how long it takes until that is possible.
    fn take(&mut self, amount: u64, now: Instant, debt_max: Duration) -> Result<Duration, Duration> {
        if self.per_second == 0 {
            return Ok(Duration::ZERO);
        }
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        let until = self.until.max(earliest);
        let takes_us = u128::from(amount) * 1_000_000 / u128::from(self.per_second);
        let takes = Duration::from_micros(u64::try_from(takes_us).unwrap_or(u64::MAX));
        if debt_max.is_zero() && now < self.borrowed_until {
            if self.share_until > now {
                return Err(self.share_until.min(until) - now);
            }
            self.share_until = self.share_until.max(earliest) + 2 * takes;
        } else if until > now + debt_max {
            return Err(until - now);
        }
        self.until = until + takes;
        if !debt_max.is_zero() {
            self.borrowed_until = self.until;
        }
        Ok(self.until.saturating_duration_since(now))
    }
}

fn take(
    all: &Mutex<BTreeMap<String, Used>>,
    whose: &str,
    amount: u64,
    per_second: impl FnOnce() -> Option<u64>,
) -> Result<(), Duration> {
    borrow(all, whose, amount, per_second, Duration::ZERO).map(drop)
}

/// Takes the amount unless the debt exceeds `debt_max` already. Either way, it returns the debt.
fn borrow(
    all: &Mutex<BTreeMap<String, Used>>,
    whose: &str,
    amount: u64,
    per_second: impl FnOnce() -> Option<u64>,
    debt_max: Duration,
) -> Result<Duration, Duration> {
    let now = Instant::now();
    let mut all = all.lock();
    let used = match all.get_mut(whose) {
        Some(used) => used,
        None => {
            if all.len() >= REMEMBERED {
                all.retain(|_, used| now < used.until.max(used.looked_at) + BURST);
            }
            all.entry(whose.to_owned()).or_insert_with(|| Used::new(0, now))
        }
    };
    if now >= used.looked_at + LOOK_INTERVAL {
        // A debt that was made at another rate does not count.
        if let Some(changed) = per_second().filter(|rate| *rate != used.per_second) {
            *used = Used::new(changed, now);
        }
        used.looked_at = now;
    }
    used.take(amount, now, debt_max)
}

impl RateLimiter {
    /// Each user may have so much.
    pub fn new(user: UserLimits) -> Self {
        Self { user, namespaces: Mutex::default(), users: Mutex::default() }
    }

    /// What each user may have.
    pub fn user_limits(&self) -> UserLimits {
        self.user
    }

    /// Uses so many messages of a namespace, whose quota is looked at now and then.
    ///
    /// # Errors
    /// How long it takes until that is possible.
    pub fn publish(
        &self,
        namespace: &str,
        messages: u64,
        quota: impl FnOnce() -> Option<u64>,
    ) -> Result<(), Duration> {
        take(&self.namespaces, namespace, messages, quota)
    }

    /// The same for a publisher that pauses afterwards. Returns for how long.
    ///
    /// # Errors
    /// The pause for earlier messages, if it exceeds `pause_max`.
    pub fn publish_ahead(
        &self,
        namespace: &str,
        messages: u64,
        quota: impl FnOnce() -> Option<u64>,
        pause_max: Duration,
    ) -> Result<Duration, Duration> {
        borrow(&self.namespaces, namespace, messages, quota, pause_max)
    }

    /// Uses a request of a user.
    ///
    /// # Errors
    /// How long it takes until that is possible.
    pub fn ask(&self, user: &str) -> Result<(), Duration> {
        match self.user.requests_per_second {
            0 => Ok(()),
            most => take(&self.users, user, 1, || Some(most)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rate_limit_allows_a_one_second_burst_then_a_steady_rate() {
        let all = Mutex::default();
        let mut taken = 0;
        for _ in 0..10_000 {
            if take(&all, "a", 10, || Some(100)).is_ok() {
                taken += 10;
            }
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        // Ten seconds, and the one before that nobody used.
        assert!((1100..=1110).contains(&taken), "{taken}");
        assert!(take(&all, "b", 1_000_000, || Some(100)).is_ok(), "whoever begins may");
        assert!(take(&all, "b", 1, || Some(100)).is_err_and(|wait| wait > Duration::from_secs(9_000)));
        assert!((0..9).all(|_| take(&all, "c", 1_000_000, || Some(0)).is_ok()), "0 is no bound");
    }

    #[tokio::test(start_paused = true)]
    async fn borrowers_leave_half_of_the_rate_to_the_others() {
        let all = Mutex::default();
        let mut taken = [0, 0];
        for _ in 0..20_000 {
            taken[0] += u32::from(borrow(&all, "a", 1, || Some(100), BURST).is_ok());
            taken[1] += u32::from(take(&all, "a", 1, || Some(100)).is_ok());
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert!(taken.iter().all(|count| (1000..=1150).contains(count)), "{taken:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn changing_the_rate_cancels_the_debt() {
        let all = Mutex::default();
        assert!(take(&all, "a", 1000, || Some(1)).is_ok());
        tokio::time::advance(LOOK_INTERVAL).await;
        assert!(take(&all, "a", 1, || Some(1000)).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn rate_limiter_forgets_idle_users() {
        let all = Mutex::default();
        for at in 0..10_000 {
            let _ = take(&all, &at.to_string(), 1, || Some(9));
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        assert!(all.lock().len() <= REMEMBERED, "{}", all.lock().len());
    }
}
