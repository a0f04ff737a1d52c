//! Rate limits on messages published per namespace and on requests per user. The leader enforces
//! them in memory, so they reset when the leader changes.
//!
//! Uses the generic cell rate algorithm (GCRA, ITU-T I.371). Up to one second of unused allowance
//! can be spent as a burst. A large request may exceed the allowance, and the excess becomes a
//! debt. While that debt is paid off, smaller requests still get a share of the rate.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How much unused allowance can be spent as a burst.
const BURST: Duration = Duration::from_secs(1);
/// Size classes of requests, which keep small requests from starving while a large request's debt
/// is paid off. Each is `(cost, n)`: requests that take up to `cost` at the allowed rate still get
/// `1/n` of that rate. A single message is always in the first class.
const CLASSES: [(Duration, u32); 4] = [
    (Duration::from_millis(100), 2),
    (Duration::from_secs(1), 4),
    (Duration::from_secs(10), 8),
    (Duration::MAX, 8),
];
/// How often a namespace's quota is read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Some publishers send first and pause afterwards. Such a publisher is refused once the rate limit
/// debt exceeds this. The limit is high because some clients do not retry.
const DEBT_MAX: Duration = Duration::from_secs(3600);
/// Replaces `DEBT_MAX` for a very large request: one whose cost (its time at the allowed rate)
/// exceeds the longest pause that its publisher can be given.
const LARGE_DEBT_MAX: Duration = Duration::from_secs(300);
/// Scales the pause of a publisher that sends first and pauses afterwards. Each `PRICE_STEP` of
/// rate limit debt lengthens the pause by the request's cost (its time at the allowed rate).
const PRICE_STEP: Duration = Duration::from_secs(10);
/// Above this many tracked namespaces or users, idle ones are evicted.
const ENTRIES_MAX: usize = 1024;

/// Per-user limits on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UserLimits {
    /// Calls, batches and transactions per second. 0 means unlimited.
    pub requests_per_second: u64,
    /// The maximum number of connections with producers or consumers.
    pub connections_max: u64,
}

/// Tracks the rate limit usage of each namespace and user.
pub struct RateLimiter {
    user: UserLimits,
    namespaces: Mutex<BTreeMap<String, Usage>>,
    users: Mutex<BTreeMap<String, Usage>>,
}

#[derive(Clone, Copy)]
struct Usage {
    per_second: u64,
    refreshed_at: Instant,
    /// The time at which all usage so far is paid off at the allowed rate.
    until: Instant,
    /// When the debt from large requests and from [`Self::take_in_advance`] will be paid off.
    borrowed_until: Instant,
    /// For each of the size [`CLASSES`]: when the class's usage is paid off at its own fraction of
    /// the rate. These times apply only until `borrowed_until`.
    shares_until: [Instant; CLASSES.len()],
    /// When recent calls of [`Self::take_in_advance`] are paid off at half the allowed rate. Calls
    /// that stay within that rate get the shortest pause, so that an old debt does not block small
    /// publishes.
    cheap_until: Instant,
}

impl Usage {
    fn new(per_second: u64, now: Instant) -> Self {
        let until = now.checked_sub(BURST).unwrap_or(now);
        Self {
            per_second,
            refreshed_at: until,
            until,
            borrowed_until: until,
            shares_until: [until; CLASSES.len()],
            cheap_until: until,
        }
    }

    fn cost(&self, amount: u64) -> Duration {
        let micros = (u128::from(amount) * 1_000_000)
            .checked_div(self.per_second.into())
            .unwrap_or(0);
        Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
    }

    /// Consumes `amount`, or returns how long to wait until that is possible.
    fn take(&mut self, amount: u64, now: Instant) -> Result<(), Duration> {
        let cost = self.cost(amount);
        let class = CLASSES.partition_point(|(cost_max, _)| amount > 1 && cost > *cost_max);
        let share_until = &mut self.shares_until[class];
        let is_shared = now < self.borrowed_until;
        let from = if is_shared {
            self.until.min(*share_until)
        } else {
            self.until
        };
        if from > now {
            return Err(from - now);
        }
        self.until = paid_off_at(self.until, cost, now);
        if is_shared || class > 0 {
            // Usage from before the debt does not count against this size class's share.
            let before = if is_shared { *share_until } else { now };
            *share_until = paid_off_at(before, CLASSES[class].1 * cost, now);
            self.borrowed_until = self.until;
        }
        Ok(())
    }

    /// Consumes `amount` in advance, and returns how long the publisher must pause afterwards.
    /// Fails with the existing debt if that is too high.
    fn take_in_advance(
        &mut self,
        amount: u64,
        now: Instant,
        pause_max: Duration,
    ) -> Result<Duration, Duration> {
        let cost = self.cost(amount);
        let debt = self.until.saturating_duration_since(now);
        if debt
            > if cost > pause_max {
                LARGE_DEBT_MAX
            } else {
                DEBT_MAX
            }
        {
            return Err(debt);
        }
        self.until = paid_off_at(self.until, cost, now);
        self.borrowed_until = self.until;
        // The publisher pauses for the cost of its own request times `price`. The price rises with
        // the debt, until all such publishers together stay within the rate.
        let mut price = 1 + (debt.as_secs() / PRICE_STEP.as_secs()) as u32;
        let cheap_until = paid_off_at(self.cheap_until, 2 * cost, now);
        if cheap_until <= now {
            self.cheap_until = cheap_until;
            price = 1;
        }
        Ok(cost
            .saturating_mul(price)
            .min(self.until.saturating_duration_since(now))
            .min(pause_max))
    }
}

fn paid_off_at(before: Instant, cost: Duration, now: Instant) -> Instant {
    before.max(now.checked_sub(BURST).unwrap_or(now)) + cost
}

fn take(
    all: &Mutex<BTreeMap<String, Usage>>,
    key: &str,
    amount: u64,
    per_second: impl FnOnce() -> Option<u64>,
) -> Result<(), Duration> {
    update_usage(all, key, per_second, |usage, now| usage.take(amount, now))
}

fn update_usage<T>(
    all: &Mutex<BTreeMap<String, Usage>>,
    key: &str,
    per_second: impl FnOnce() -> Option<u64>,
    change: impl FnOnce(&mut Usage, Instant) -> T,
) -> T {
    let now = Instant::now();
    let mut all = all.lock();
    let usage = match all.get_mut(key) {
        Some(usage) => usage,
        None => {
            if all.len() >= ENTRIES_MAX {
                all.retain(|_, usage| now < usage.until.max(usage.refreshed_at) + BURST);
            }
            all.entry(key.to_owned())
                .or_insert_with(|| Usage::new(0, now))
        }
    };
    if now >= usage.refreshed_at + REFRESH_INTERVAL {
        // A rate change cancels the debt.
        if let Some(changed) = per_second().filter(|rate| *rate != usage.per_second) {
            *usage = Usage::new(changed, now);
        }
        usage.refreshed_at = now;
    }
    change(usage, now)
}

impl RateLimiter {
    /// Creates a limiter with these per-user limits.
    pub fn new(user: UserLimits) -> Self {
        Self {
            user,
            namespaces: Mutex::default(),
            users: Mutex::default(),
        }
    }

    /// The per-user limits.
    pub fn user_limits(&self) -> UserLimits {
        self.user
    }

    /// Charges messages to a namespace. `quota` is called periodically to refresh its rate.
    ///
    /// # Errors
    /// How long to wait before retrying.
    pub fn publish(
        &self,
        namespace: &str,
        messages: u64,
        quota: impl FnOnce() -> Option<u64>,
    ) -> Result<(), Duration> {
        take(&self.namespaces, namespace, messages, quota)
    }

    /// Like [`Self::publish`], for a publisher that sends first and pauses afterwards. Returns how
    /// long it must pause.
    ///
    /// # Errors
    /// Returns the rate limit debt if it is too high. The debt can grow because no pause is longer
    /// than `pause_max`.
    pub fn publish_ahead(
        &self,
        namespace: &str,
        messages: u64,
        quota: impl FnOnce() -> Option<u64>,
        pause_max: Duration,
    ) -> Result<Duration, Duration> {
        update_usage(&self.namespaces, namespace, quota, |usage, now| {
            usage.take_in_advance(messages, now, pause_max)
        })
    }

    /// Charges one request to a user.
    ///
    /// # Errors
    /// How long to wait before retrying.
    pub fn ask(&self, user: &str) -> Result<(), Duration> {
        match self.user.requests_per_second {
            0 => Ok(()),
            rate => take(&self.users, user, 1, || Some(rate)),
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
        // Ten seconds of allowance, plus the initial one-second burst.
        assert!((1100..=1110).contains(&taken), "{taken}");
        assert!(
            take(&all, "b", 1_000_000, || Some(100)).is_ok(),
            "a request of any size passes when there is no debt"
        );
        assert!(
            take(&all, "b", 10_000, || Some(100))
                .is_err_and(|wait| wait > Duration::from_secs(9_000))
        );
        assert!(
            (0..9).all(|_| take(&all, "c", 1_000_000, || Some(0)).is_ok()),
            "0 is no bound"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn large_and_small_requests_share_the_rate() {
        for batch in [5, 1000] {
            let began = Instant::now();
            let mut usage = Usage::new(10, began);
            let mut large = 0;
            let mut small = 0;
            for step in 0..199_000 {
                let now = began + step * Duration::from_millis(10);
                large += usage.take(batch, now).map_or(0, |()| batch);
                match usage.take(1, now) {
                    Ok(()) => small += 1,
                    Err(wait) => assert!(wait <= Duration::from_millis(200), "{wait:?}"),
                }
            }
            let half = 9900..=10_100;
            assert!(half.contains(&large), "{large} in batches of {batch}");
            assert!(half.contains(&small), "{small} beside batches of {batch}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_of_all_sizes_keep_a_share_and_together_the_rate() {
        let began = Instant::now();
        let mut usage = Usage::new(100, began);
        let mut taken = [(5000, 0), (500, 0), (50, 0), (5, 0)];
        for step in 0..400_000 {
            let now = began + step * Duration::from_millis(10);
            for (batch, sum) in &mut taken {
                *sum += usage.take(*batch, now).map_or(0, |()| *batch);
            }
        }
        let eighths = taken.map(|(_, sum)| (sum as f64 / 50_000.0).round());
        assert_eq!(eighths, [1.0, 1.0, 2.0, 4.0], "{taken:?}");
    }

    const PAUSE_MAX: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn others_keep_half_of_the_rate_until_a_debt_is_paid() {
        let began = Instant::now();
        let mut usage = Usage::new(10, began);
        assert_eq!(usage.take_in_advance(400, began, PAUSE_MAX), Ok(PAUSE_MAX));
        let waits = (0..10_000).map(|step| {
            usage
                .take(1, began + step * Duration::from_millis(10))
                .err()
        });
        assert!(
            waits
                .flatten()
                .all(|wait| wait <= Duration::from_millis(200))
        );
        assert!(
            usage.until <= began + Duration::from_secs(101),
            "the debt is paid"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn bulk_borrower_is_refused_while_a_small_one_pauses_briefly() {
        let now = Instant::now();
        let mut usage = Usage::new(100, now);
        assert_eq!(
            (0..9)
                .filter(|_| usage.take_in_advance(10_000, now, PAUSE_MAX).is_ok())
                .count(),
            4
        );
        assert_eq!(
            usage.take_in_advance(1, now, PAUSE_MAX),
            Ok(Duration::from_millis(10))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn many_borrowers_that_pause_keep_the_rate_without_a_refusal() {
        let began = Instant::now();
        let mut usage = Usage::new(100, began);
        let mut turns = [began; 20];
        for _ in 0..100_000 {
            turns.sort_unstable();
            turns[0] += usage
                .take_in_advance(10, turns[0], PAUSE_MAX)
                .expect("it is taken");
        }
        assert!((9500..=10_000).contains(&(turns[0] - began).as_secs()));
    }

    #[tokio::test(start_paused = true)]
    async fn changing_the_rate_cancels_the_debt() {
        let all = Mutex::default();
        assert!(take(&all, "a", 1000, || Some(1)).is_ok());
        tokio::time::advance(REFRESH_INTERVAL).await;
        assert!(take(&all, "a", 1, || Some(1000)).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn rate_limiter_forgets_idle_users() {
        let all = Mutex::default();
        for at in 0..10_000 {
            let _ = take(&all, &at.to_string(), 1, || Some(9));
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        assert!(all.lock().len() <= ENTRIES_MAX, "{}", all.lock().len());
    }
}
