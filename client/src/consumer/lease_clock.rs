//! Estimates lease deadlines on the local clock, never later than the cluster's deadline.
//!
//! Each frame carries the server time (`now_ms`) and the lease time remaining at that moment. The
//! frame's arrival time is no guide, because the frame may have been buffered for as long as either
//! side was paused or cut off from the network. A request/response pair gives a safe bound: when
//! the request was sent, the server time had not yet reached the response's `now_ms`, whatever the
//! network delay.
//!
//! From then on, server time runs at 0.9 to 1.1 times the local rate (the leader adjusts it toward
//! the wall clock by at most 10%). A deadline `d` after `now_ms` is therefore reached no sooner
//! than `d * 10 / 11` after the request was sent. A consumer that has had no response for one lease
//! duration fetches the server time with an empty settle, which writes no log entry. The estimated
//! deadline is thus early by less than a fifth of a lease.

use std::time::Duration;

use tokio::time::Instant;

/// Bounds on a lease's deadline, on the local clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseDeadline {
    /// The server does not expire the lease before this time.
    pub(super) early: Instant,
    /// By this time the server has expired the lease, unless it was extended or settled.
    pub(super) late: Instant,
}

impl LeaseDeadline {
    /// Estimates the deadline of a lease extension that was sent at `asked`. The lease ends
    /// `length` after the server applies the request. That moment is unknown, so `late` is accurate
    /// only if the response is fast.
    pub(super) fn extended(asked: Instant, length: Duration) -> Self {
        Self {
            early: asked + min_local_duration(length),
            late: asked + max_local_duration(length),
        }
    }

    pub(super) fn is_expired(&self, now: Instant) -> bool {
        self.early <= now
    }
}

/// A sample of the cluster time, taken from one request and its response.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseClock {
    /// When the request was sent.
    asked: Instant,
    /// When the response was read.
    received_at: Instant,
    /// The server time at some point between `asked` and `received_at`, in Unix milliseconds.
    now_ms: u64,
}

impl LeaseClock {
    pub(super) fn new(asked: Instant, now_ms: u64) -> Self {
        Self {
            asked,
            received_at: Instant::now(),
            now_ms,
        }
    }

    /// Estimates when the server time reaches `deadline_ms`.
    fn estimate_deadline(&self, deadline_ms: u64) -> LeaseDeadline {
        let ahead = Duration::from_millis(deadline_ms.saturating_sub(self.now_ms));
        LeaseDeadline {
            early: self.asked + min_local_duration(ahead),
            late: self.received_at + max_local_duration(ahead),
        }
    }

    /// Estimates a lease's deadline from a frame received at `read`. The frame says that `left_ms`
    /// remained at server time `now_ms`. The estimate never exceeds what the frame says, even if
    /// the server time has jumped forward.
    pub(super) fn deadline_from_frame(
        &self,
        now_ms: u64,
        left_ms: u64,
        read: Instant,
    ) -> LeaseDeadline {
        let estimated = self.estimate_deadline(now_ms.saturating_add(left_ms));
        let left = Duration::from_millis(left_ms);
        LeaseDeadline {
            early: estimated.early.min(read + min_local_duration(left)),
            late: estimated.late.min(read + max_local_duration(left)),
        }
    }

    /// Whether to keep this clock sample instead of `later`. True if a slow response made `later`
    /// less precise. False if `later` shows that the server time has jumped forward.
    pub(super) fn is_more_precise_than(&self, later: &Self) -> bool {
        let reached = self.estimate_deadline(later.now_ms).early;
        later.asked < reached && reached <= later.received_at
    }

    /// The current server time, slightly underestimated.
    pub(super) fn now_ms(&self) -> u64 {
        self.now_ms.saturating_add(
            u64::try_from(self.received_at.elapsed().as_millis()).unwrap_or(u64::MAX),
        )
    }

    /// Time since the request was sent.
    pub(super) fn age(&self) -> Duration {
        self.asked.elapsed()
    }
}

/// The shortest local duration for `time` on the server's clock, which runs at most 10% fast.
fn min_local_duration(time: Duration) -> Duration {
    time - time / 11
}

/// The longest local duration for `time` on the server's clock, which runs at most 10% slow.
fn max_local_duration(time: Duration) -> Duration {
    time + time / 9
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// For any delays and server clock rate, the estimate errs early, and not by much.
    #[tokio::test(start_paused = true)]
    async fn early_and_late_lease_deadline_estimates_enclose_the_server_deadline() {
        for (there_ms, back_ms, idle_ms) in
            [(0, 0, 0), (1, 2, 30_000), (900, 5, 0), (5, 20_000, 7000)]
        {
            for permille in [900, 1000, 1100] {
                let asked = Instant::now();
                let server_ms =
                    |at: Instant| 5_000_000 + (at - asked).as_millis() as u64 * permille / 1000;
                tokio::time::advance(Duration::from_millis(there_ms)).await;
                let now_ms = server_ms(Instant::now());
                tokio::time::advance(Duration::from_millis(back_ms)).await;
                let lease_clock = LeaseClock::new(asked, now_ms);
                tokio::time::advance(Duration::from_millis(idle_ms)).await;
                let deadline_ms = server_ms(Instant::now()) + 30_000;
                let due = lease_clock.estimate_deadline(deadline_ms);
                assert!(
                    server_ms(due.early) <= deadline_ms,
                    "{there_ms} {back_ms} {idle_ms} {permille}"
                );
                assert!(
                    server_ms(due.late) + 1 >= deadline_ms,
                    "{there_ms} {back_ms} {idle_ms} {permille}"
                );
                let lost = Instant::now() + 30 * SECOND - due.early;
                let most = 12 * SECOND + Duration::from_millis(there_ms + back_ms);
                assert!(
                    lost <= most,
                    "{lost:?} of {there_ms} {back_ms} {idle_ms} {permille}"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn faster_or_much_newer_server_clock_sample_is_preferred() {
        let begun = Instant::now();
        tokio::time::advance(100 * SECOND).await;
        let quick = LeaseClock::new(begun + 10 * SECOND, 10_000);
        let slow = LeaseClock::new(begun + 11 * SECOND, 15_000);
        assert!(quick.is_more_precise_than(&slow));
        let younger = LeaseClock::new(begun + 90 * SECOND, 90_010);
        assert!(!quick.is_more_precise_than(&younger));
    }

    #[tokio::test(start_paused = true)]
    async fn server_clock_jump_does_not_lengthen_a_lease() {
        const DAY_MS: u64 = 86_400_000;
        let before = LeaseClock::new(Instant::now(), 9);
        tokio::time::advance(SECOND).await;
        let now = Instant::now();
        let due = before.deadline_from_frame(DAY_MS, 1000, now);
        assert!(
            due.is_expired(now + SECOND) && !due.is_expired(now) && due.late < now + 2 * SECOND,
            "{due:?}"
        );
        assert!(!before.is_more_precise_than(&LeaseClock::new(now, DAY_MS)));
    }

    #[tokio::test(start_paused = true)]
    async fn deadline_in_the_past_is_already_expired() {
        let lease_clock = LeaseClock::new(Instant::now(), 5000);
        assert!(
            lease_clock
                .estimate_deadline(5000)
                .is_expired(Instant::now())
                && lease_clock.estimate_deadline(0).is_expired(Instant::now())
        );
        assert!(
            !lease_clock
                .estimate_deadline(5100)
                .is_expired(Instant::now())
        );
    }
}
