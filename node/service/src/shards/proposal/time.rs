//! Replicated time: the timestamps that the leader writes into log entries.
//!
//! Leases, retries and expiry use replicated time, so one node's wrong clock must not shift it. The
//! rules:
//!
//! * **Under a stable leader**, time follows the leader's monotonic clock and slews towards its
//!   wall clock by at most 10% of elapsed time. A wall clock jump has no immediate effect, and time
//!   never stops.
//! * **A new leader continues** from the last timestamp it applied, plus the monotonic time elapsed
//!   since. Its wall clock is ignored at that point. A timestamp that arrives late counts as at
//!   least the previous one plus 90% of the time elapsed since, which is the slowest that
//!   replicated time can run.
//! * **A leader with no recent timestamp** consults the voters. A timestamp is recent if this
//!   process applied it while the timestamp's term was still current. Without one, time steps
//!   forward to the value that a majority of the voters' clocks have reached. This gives a new
//!   cluster, or one that was down for days, the correct time. The clock of a voter that elected
//!   the leader may be far behind, so the leader checks again when it first hears from each other
//!   voter.
//! * **The leader writes a timestamp** at least every [`STAMP_AGE_MS_MAX`], so that its successor
//!   has a recent one even if the cluster is idle.
//! * **A read uses a time at most [`UNSTAMPED_MS_MAX`] past the last timestamp**, because the next
//!   leader may not know that time has stepped forward. After a larger step, the read waits for a
//!   new timestamp.
//!
//! Consequences:
//!
//! * Nothing expires because the current or the next leader's clock is wrong.
//! * On a leader change, time falls behind by the delay in applying and observing the last
//!   timestamp: [`POLL_INTERVAL`] plus replication latency, or up to 250 ms in a healthy cluster. A
//!   later step to a correct clock is no larger, so no deadline fires more than that early.
//! * If replicated time is wrong because a majority had wrong clocks after a full outage,
//!   correcting it takes ten times the error. Meanwhile it runs at 90% to 110% speed, and deadlines
//!   still follow it. Fixing the clocks and restarting all nodes steps it forward immediately; it
//!   never steps back.
//! * A single slow clock can also make replicated time wrong in this way. That happens if the first
//!   leader needs that node's vote, and never hears from enough other voters. The leader then has
//!   two clocks that differ, and follows the earlier one because that is safer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::{read, split};
use quorate_raft::{AgreedTime, Leadership, Replica};
use quorate_simpoint::{Bug, planted};
use quorate_storage::state::StateReader;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::clock::Clock;
use crate::shards::FIRST;

/// A leader writes a timestamp at least this often.
pub const STAMP_AGE_MS_MAX: u64 = 10_000;
/// The furthest that a read's time may be past the last timestamp. A larger gap means that the
/// leader's time has stepped forward, or that its entries are not committing.
pub const UNSTAMPED_MS_MAX: u64 = 2 * STAMP_AGE_MS_MAX;
/// How long a read waits for a new timestamp after time has stepped forward. The ticker notices a
/// step within a second.
const STAMP_TIMEOUT: Duration = Duration::from_secs(2);
/// Time slews towards the wall clock by at most this fraction (1/n) of the elapsed time.
const SLEW: u64 = 10;
/// How often a replica checks the latest applied timestamp.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The most that replicated time may fall behind at a leader change, as `docs/semantics.md`
/// promises. The promise holds if replication latency plus [`POLL_INTERVAL`] stays within this
/// value.
#[cfg(test)]
const LAG_MS_MAX: u64 = 250;
/// A new leader warns if its clock differs from replicated time by more than this. Replicated time
/// also steps forward only if the voters' clocks are ahead by more than this.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 5_000;

/// A shard's replicated time, as this node would write it into an entry.
pub struct LeaderTime {
    replica: Replica,
    clock: Arc<dyn Clock>,
    leadership: watch::Receiver<Leadership>,
    /// The origin of monotonic time.
    begun: Instant,
    leader_clock: Mutex<LeaderClock>,
    /// Set once the shard can no longer become the target of a split. `is_importing` then returns
    /// false without reading the state.
    is_settled: AtomicBool,
}

impl LeaderTime {
    /// Creates the time source for the replica's shard.
    pub fn new(replica: Replica, clock: Arc<dyn Clock>) -> Self {
        let leadership = replica.leadership();
        let leader_clock = Mutex::new(LeaderClock::default());
        Self {
            replica,
            clock,
            leadership,
            begun: Instant::now(),
            leader_clock,
            is_settled: AtomicBool::new(false),
        }
    }

    /// Whether a split is still copying namespaces into this shard. During the copy, this shard
    /// follows the source shard's time.
    pub(crate) fn is_importing(&self, state: &StateReader<'_>) -> bool {
        if self.replica.me().shard == FIRST || self.is_settled.load(Ordering::Relaxed) {
            return false;
        }
        let is_importing = split::is_importing(state).unwrap_or(true);
        // A split's import begins with the shard's first catalogue. So if the shard has a catalogue
        // and is not importing, it never will import.
        let has_catalogue = read::catalogue_progress(state).is_ok_and(|it| it.complete > 0);
        self.is_settled
            .fetch_or(has_catalogue && !is_importing, Ordering::Relaxed);
        is_importing
    }

    /// Milliseconds since 1970 by replicated time, if an entry were applied now.
    pub fn now_ms(&self) -> u64 {
        let wall_ms = self.clock.now_ms();
        if planted(Bug::TimeGoesBack) {
            return wall_ms;
        }
        let at = self.elapsed();
        let leadership = self.leadership.borrow().clone();
        let seen = self.applied_stamp();
        let mut leader_clock = self.leader_clock.lock();
        leader_clock.observe(seen, leadership.term, at);
        let before = leader_clock.led_term();
        let agreed = || match planted(Bug::OwnClockBelieved) {
            true => AgreedTime {
                wall_ms,
                unheard: 0,
            },
            false => self.replica.agreed_time(),
        };
        let now_ms = leader_clock.time_ms(
            leadership.mine.then_some(leadership.term),
            wall_ms,
            agreed,
            at,
        );
        if before != leader_clock.led_term()
            && !seen.is_importing
            && leadership.mine
            && now_ms.abs_diff(wall_ms) > CLOCK_DIFFERENCE_MS_MAX
        {
            tracing::warn!(
                now_ms,
                wall_ms,
                "the leader's wall clock differs from replicated time; check the clocks on all nodes"
            );
        }
        now_ms
    }

    /// Like [`Self::now_ms`], but `None` if this process does not know the time. It knows the time
    /// if it leads, or has applied a timestamp while that timestamp's term was still current.
    pub fn known_ms(&self) -> Option<u64> {
        let now_ms = self.now_ms();
        let leader_clock = self.leader_clock.lock();
        (leader_clock.knows_time || leader_clock.leading.is_some()).then_some(now_ms)
    }

    /// The best guess of the time, for a request that may have arrived before this node became
    /// leader. If this process does not know the replicated time yet, it uses its wall clock. Its
    /// last applied timestamp may be days old.
    pub fn likely_ms(&self) -> u64 {
        self.known_ms()
            .unwrap_or_else(|| self.now_ms().max(self.clock.now_ms()))
    }

    /// An upper bound on the replicated time at `moment`, based on this leader's current time.
    pub fn not_passed_at(&self, moment: Instant) -> u64 {
        let since_us = micros(moment.elapsed());
        self.now_ms()
            .saturating_sub((since_us - since_us / SLEW) / 1000)
    }

    /// Monotonic time, plus the time that a test has skipped.
    fn elapsed(&self) -> Duration {
        self.begun.elapsed() + self.clock.skipped()
    }

    /// The latest timestamp applied here, or 0 if there was none.
    pub fn last_stamp_ms(&self) -> u64 {
        self.applied_stamp().stamp_ms
    }

    /// Returns once the last timestamp is recent, or the wait for the next one has timed out.
    pub async fn stamped(&self) {
        while self.now_ms().saturating_sub(self.last_stamp_ms()) > UNSTAMPED_MS_MAX
            && self.leader_clock.lock().awaits_stamp(self.elapsed())
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Tracks the leader's timestamps for as long as the replica runs.
    pub async fn follow(&self) {
        loop {
            let seen = self.applied_stamp();
            let term = self.leadership.borrow().term;
            self.leader_clock.lock().observe(seen, term, self.elapsed());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn applied_stamp(&self) -> AppliedStamp {
        let state = self.replica.state().read();
        // If the state is unreadable, the node is about to stop. Using 0 until then is safe,
        // because 0 is older than any timestamp.
        let stamp_ms = read::now_ms(&state).unwrap_or_default();
        AppliedStamp {
            stamp_ms,
            term: state.applied().last.map_or(0, |id| id.term),
            is_importing: self.is_importing(&state),
        }
    }
}

/// The timestamp and term that a replica has last applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct AppliedStamp {
    /// The latest timestamp.
    stamp_ms: u64,
    /// The term of the last entry.
    term: u64,
    /// Whether the timestamp was imported from a split's source shard. It may then be earlier than
    /// the previous one.
    is_importing: bool,
}

/// The rules for replicated time, as a state machine that reads no clock itself.
#[derive(Debug, Default)]
struct LeaderClock {
    /// The latest applied timestamp, and when it was first seen.
    stamp_ms: u64,
    seen_at: Duration,
    /// A lower bound on replicated time, and when it was computed.
    floor_us: u64,
    floor_at: Duration,
    /// `term` is the term of the last applied entry. `stamp_before_ms` is the latest timestamp when
    /// that term was first seen, so any later timestamp belongs to that term.
    term: u64,
    stamp_before_ms: u64,
    /// Whether this process knows the time, because it has applied a timestamp while that
    /// timestamp's term was still current.
    knows_time: bool,
    leading: Option<Leading>,
    /// When reads began to wait for the next timestamp.
    awaited_at: Option<Duration>,
}

/// The replicated time that this node keeps while it leads.
#[derive(Debug)]
struct Leading {
    term: u64,
    now_us: u64,
    at: Duration,
    /// The number of voters that have not reported their clocks yet. Their reports may still step
    /// the time forward.
    unheard: usize,
}

impl LeaderClock {
    /// Records the latest applied timestamp, `seen`, at the monotonic time `at`. `term` is the
    /// current Raft term.
    fn observe(&mut self, seen: AppliedStamp, term: u64, at: Duration) {
        if seen.is_importing {
            // A split is importing into this shard, so continue from the source shard's time, as a
            // new leader of that shard would.
            self.leading = None;
            if seen.stamp_ms != self.stamp_ms {
                self.stamp_ms = 0;
                self.floor_us = 0;
            }
        }
        if seen.stamp_ms > self.stamp_ms {
            self.floor_us = self
                .lower_bound_us(at)
                .max(seen.stamp_ms.saturating_mul(1000));
            self.floor_at = at;
            self.stamp_ms = seen.stamp_ms;
            self.seen_at = at;
            self.awaited_at = None;
        }
        if seen.term > self.term {
            self.term = seen.term;
            self.stamp_before_ms = seen.stamp_ms;
        } else if seen.term == term && seen.stamp_ms > self.stamp_before_ms {
            self.knows_time = true;
        }
    }

    /// The replicated time at the monotonic time `at`. `leads_in` is the term in which this node
    /// leads, if it does. `agreed` returns the time that a majority of the voters' clocks have
    /// reached.
    fn time_ms(
        &mut self,
        leads_in: Option<u64>,
        wall_ms: u64,
        agreed: impl FnOnce() -> AgreedTime,
        at: Duration,
    ) -> u64 {
        let wall_us = wall_ms.saturating_mul(1000);
        let extrapolated_us = self.extrapolated_us(at);
        let Some(term) = leads_in else {
            self.leading = None;
            return extrapolated_us / 1000;
        };
        let leading = match self.leading.take().filter(|leading| leading.term == term) {
            Some(leading) if leading.unheard > 0 => leading
                .advanced_to(wall_us, at)
                .stepped_to_agreed_time(agreed()),
            Some(leading) => leading.advanced_to(wall_us, at),
            None if self.knows_time => Leading {
                term,
                now_us: extrapolated_us,
                at,
                unheard: 0,
            },
            None => {
                let AgreedTime { wall_ms, unheard } = agreed();
                Leading {
                    term,
                    now_us: extrapolated_us.max(wall_ms.saturating_mul(1000)),
                    at,
                    unheard,
                }
            }
        };
        // Never fall behind the last applied timestamp. A former leader's entry may be applied here
        // only after this node became leader.
        let now_us = leading.now_us.max(self.stamp_ms.saturating_mul(1000));
        self.leading = Some(Leading { now_us, ..leading });
        now_us / 1000
    }

    /// The time extrapolated from the last timestamp.
    fn extrapolated_us(&self, at: Duration) -> u64 {
        let passed = micros(at.saturating_sub(self.seen_at));
        self.stamp_ms
            .saturating_mul(1000)
            .saturating_add(passed)
            .max(self.lower_bound_us(at))
    }

    /// A lower bound on replicated time. It is extrapolated from the timestamp that arrived with
    /// the least delay, at the slowest rate at which replicated time can run.
    fn lower_bound_us(&self, at: Duration) -> u64 {
        let passed = micros(at.saturating_sub(self.floor_at));
        self.floor_us.saturating_add(passed - passed / SLEW)
    }

    /// Whether a read should keep waiting for a new timestamp. All reads share one
    /// [`STAMP_TIMEOUT`]. Once it has expired, reads no longer wait, so a cluster that cannot write
    /// does not delay each of them.
    fn awaits_stamp(&mut self, at: Duration) -> bool {
        at.saturating_sub(*self.awaited_at.get_or_insert(at)) < STAMP_TIMEOUT
    }

    fn led_term(&self) -> Option<u64> {
        self.leading.as_ref().map(|leading| leading.term)
    }
}

impl Leading {
    /// Steps the time forward to the time that a majority of the voters' clocks have reached, if
    /// another voter has just reported and that time is far ahead. A small difference is left to
    /// slewing, because a step ends leases early.
    fn stepped_to_agreed_time(self, AgreedTime { wall_ms, unheard }: AgreedTime) -> Self {
        let steps =
            unheard < self.unheard && wall_ms > self.now_us / 1000 + CLOCK_DIFFERENCE_MS_MAX;
        let now_us = if steps {
            wall_ms.saturating_mul(1000)
        } else {
            self.now_us
        };
        Self {
            now_us,
            unheard: unheard.min(self.unheard),
            ..self
        }
    }

    /// Advances the time to the monotonic time `at`, and slews it towards the wall clock `wall_us`.
    fn advanced_to(self, wall_us: u64, at: Duration) -> Self {
        let passed = micros(at.saturating_sub(self.at));
        if passed < 1000 {
            return self; // accumulate short intervals, or frequent calls would slew less
        }
        let steady = self.now_us.saturating_add(passed);
        let max_slew_us = passed / SLEW;
        let now_us = wall_us.clamp(
            steady.saturating_sub(max_slew_us),
            steady.saturating_add(max_slew_us),
        );
        Self { now_us, at, ..self }
    }
}

fn micros(d: Duration) -> u64 {
    u64::try_from(d.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const DAY: u64 = 24 * HOUR;
    /// An arbitrary time in the cluster's past.
    const THEN: u64 = 1_700_000_000_000;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    impl LeaderClock {
        /// The replicated time, assuming that all voters' clocks show `wall_ms`.
        fn now_ms(&mut self, leads_in: Option<u64>, wall_ms: u64, at: Duration) -> u64 {
            self.time_ms(
                leads_in,
                wall_ms,
                || AgreedTime {
                    wall_ms,
                    unheard: 0,
                },
                at,
            )
        }
    }

    #[test]
    fn initial_leader_adopts_the_majority_time_only_when_a_voter_first_reports_its_clock() {
        let mut leader_clock = LeaderClock::default();
        let mut with = |wall_ms, unheard| {
            leader_clock.time_ms(
                Some(1),
                THEN + 365 * DAY,
                || AgreedTime { wall_ms, unheard },
                s(1),
            )
        };
        assert_eq!(with(THEN - DAY, 2), THEN - DAY);
        assert_eq!(with(THEN + DAY, 2), THEN - DAY, "clocks that jump");
        assert_eq!(with(THEN, 1), THEN);
        assert_eq!(with(THEN + 500, 0), THEN);
    }

    /// A follower in term 1 that applied the timestamp `THEN` ten seconds after it started.
    fn follower() -> LeaderClock {
        let mut leader_clock = LeaderClock::default();
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: THEN - 10_000,
                term: 1,
                is_importing: false,
            },
            1,
            s(0),
        );
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: THEN,
                term: 1,
                is_importing: false,
            },
            1,
            s(10),
        );
        leader_clock
    }

    #[test]
    fn new_leader_continues_cluster_time_regardless_of_its_wall_clock() {
        for wall_ms in [0, THEN - DAY, THEN, THEN + HOUR, u64::MAX] {
            let mut leader_clock = follower();
            assert_eq!(
                leader_clock.now_ms(Some(2), wall_ms, s(13)),
                THEN + 3000,
                "the gap has passed, too"
            );
        }
    }

    #[test]
    fn cluster_time_slews_towards_the_leader_clock_without_jumps_or_stalls() {
        let run = |wall_ms: &dyn Fn(u64) -> u64| {
            let mut leader_clock = follower();
            leader_clock.now_ms(Some(2), wall_ms(0), s(10));
            let mut now = THEN;
            for tick in 1..=10_000 {
                let at = s(10) + Duration::from_millis(tick * 10);
                let next = leader_clock.now_ms(Some(2), wall_ms(tick * 10), at);
                assert!((9..=11).contains(&(next - now)), "{now} to {next}");
                now = next;
            }
            now - THEN
        };
        assert_eq!(run(&|passed| THEN + passed), 100_000);
        assert_eq!(run(&|passed| THEN + passed + HOUR), 110_000);
        assert_eq!(run(&|_| 0), 90_000);
        assert_eq!(
            run(&|passed| THEN + passed + 2000),
            102_000,
            "it gets there and stays"
        );
        let there_and_back = |passed: u64| {
            if passed < 50_000 {
                THEN + DAY
            } else {
                THEN + passed
            }
        };
        assert!(run(&there_and_back).abs_diff(100_000) <= 10);
    }

    #[test]
    fn clock_slew_rate_does_not_depend_on_how_often_the_clock_is_read() {
        let mut leader_clock = follower();
        leader_clock.now_ms(Some(2), THEN + HOUR, s(10));
        for micros in 1..=1_000_000 {
            leader_clock.now_ms(Some(2), THEN + HOUR, s(10) + Duration::from_micros(micros));
        }
        assert_eq!(
            leader_clock.now_ms(Some(2), THEN + HOUR, s(11)),
            THEN + 1100
        );
    }

    #[test]
    fn first_leader_after_an_outage_or_bootstrap_adopts_its_wall_clock() {
        let mut leader_clock = LeaderClock::default();
        assert_eq!(leader_clock.now_ms(Some(1), THEN, s(1)), THEN);
        // Entries from before the outage are applied along with the new leader's first entry, and
        // say nothing about the current time.
        let mut leader_clock = LeaderClock::default();
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: THEN - 1000,
                term: 4,
                is_importing: false,
            },
            5,
            s(0),
        );
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: THEN,
                term: 4,
                is_importing: false,
            },
            6,
            s(1),
        );
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: THEN,
                term: 6,
                is_importing: false,
            },
            6,
            s(2),
        );
        assert_eq!(
            leader_clock.now_ms(Some(6), THEN + 3 * DAY, s(2)),
            THEN + 3 * DAY
        );
        // A clock that is behind is not followed: replicated time does not go back.
        let mut leader_clock = LeaderClock::default();
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: THEN,
                term: 4,
                is_importing: false,
            },
            5,
            s(0),
        );
        assert_eq!(leader_clock.now_ms(Some(5), THEN - DAY, s(2)), THEN + 2000);
    }

    #[test]
    fn reelected_leader_does_not_jump_to_its_wall_clock() {
        let mut leader_clock = LeaderClock::default();
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: 0,
                term: 1,
                is_importing: false,
            },
            1,
            s(0),
        );
        assert_eq!(leader_clock.now_ms(Some(1), THEN, s(1)), THEN);
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: THEN,
                term: 1,
                is_importing: false,
            },
            1,
            s(1),
        );
        assert_eq!(leader_clock.now_ms(None, THEN + DAY, s(2)), THEN + 1000);
        assert_eq!(leader_clock.now_ms(Some(3), THEN + DAY, s(4)), THEN + 3000);
    }

    #[test]
    fn leader_clock_jumps_forward_to_a_future_timestamp_written_by_a_previous_leader() {
        let mut leader_clock = follower();
        assert_eq!(leader_clock.now_ms(Some(2), THEN, s(10)), THEN);
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: THEN + 5000,
                term: 1,
                is_importing: false,
            },
            2,
            s(11),
        );
        assert_eq!(leader_clock.now_ms(Some(2), THEN, s(11)), THEN + 5000);
        assert_eq!(leader_clock.now_ms(Some(2), THEN, s(12)), THEN + 5900);
    }

    /// Simulates a leader whose time runs at `percent`, which writes occasional timestamps and then
    /// fails. A follower receives them late, checks them every [`POLL_INTERVAL`], and takes over.
    /// Returns how far the new leader's time is ahead of the former leader's, and the time since
    /// the last timestamp, in milliseconds.
    fn change_of_leaders(percent: u64, draw: &mut impl FnMut(u64) -> u64) -> (i64, u64) {
        let by_leader = |at_ms: u64| THEN + at_ms * percent / 100;
        let late_ms = 200;
        let mut stamps = Vec::new();
        let mut at_ms = 0;
        let silent_ms = 20_000 + draw(20_000);
        while at_ms < silent_ms {
            stamps.push((at_ms, at_ms + draw(late_ms)));
            let longest_ms = if draw(2) == 0 { 50 } else { STAMP_AGE_MS_MAX };
            at_ms += 1 + draw(longest_ms);
        }
        let last_ms = stamps.last().unwrap().0;
        let mut leader_clock = LeaderClock::default();
        let now_ms = silent_ms + late_ms + 1200 + draw(400);
        for look_ms in (0..now_ms).step_by(usize::try_from(POLL_INTERVAL.as_millis()).unwrap()) {
            let applied = stamps
                .iter()
                .filter(|(_, applied_ms)| *applied_ms <= look_ms);
            let stamp_ms = applied
                .map(|(at_ms, _)| by_leader(*at_ms))
                .max()
                .unwrap_or_default();
            leader_clock.observe(
                AppliedStamp {
                    stamp_ms,
                    term: 1,
                    is_importing: false,
                },
                1,
                Duration::from_millis(look_ms),
            );
        }
        let found = leader_clock.now_ms(Some(2), by_leader(now_ms), Duration::from_millis(now_ms));
        (found as i64 - by_leader(now_ms) as i64, now_ms - last_ms)
    }

    #[test]
    fn leader_change_sets_time_back_by_at_most_250_ms() {
        let mut state = 7u64;
        let mut draw = |below: u64| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % below
        };
        let mut worst = 0;
        for _ in 0..300 {
            let (ahead, _) = change_of_leaders(100, &mut draw);
            assert!((-(LAG_MS_MAX as i64)..=0).contains(&ahead), "{ahead}");
            worst = worst.min(ahead);
            for percent in [90, 110] {
                let (ahead, since_last) = change_of_leaders(percent, &mut draw);
                let drawn = (since_last / SLEW + 1) as i64;
                assert!(
                    (-drawn - LAG_MS_MAX as i64..=drawn).contains(&ahead),
                    "{percent}: {ahead} of {drawn}"
                );
            }
        }
        assert!(worst < -100, "the worst case is met: {worst}");
    }

    #[test]
    fn entry_applied_late_does_not_set_cluster_time_back_to_its_timestamp() {
        let mut leader_clock = follower();
        // This timestamp was written after one second but applied after five: its leader was cut
        // off, and another node led in between.
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: THEN + 1000,
                term: 1,
                is_importing: false,
            },
            1,
            s(15),
        );
        assert_eq!(leader_clock.now_ms(Some(2), THEN, s(15)), THEN + 4500);
    }

    #[test]
    fn reads_stop_waiting_for_an_overdue_timestamp_entry_after_one_timeout() {
        let mut leader_clock = follower();
        assert_eq!(
            [40, 41, 42, 90].map(|at| leader_clock.awaits_stamp(s(at))),
            [true, true, false, false]
        );
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: THEN + HOUR,
                term: 1,
                is_importing: false,
            },
            1,
            s(91),
        );
        assert!(
            leader_clock.awaits_stamp(s(200)),
            "the next one is waited for again"
        );
    }

    #[test]
    fn extreme_clock_values_are_tolerated() {
        let mut leader_clock = LeaderClock::default();
        leader_clock.observe(
            AppliedStamp {
                stamp_ms: u64::MAX,
                term: u64::MAX,
                is_importing: false,
            },
            0,
            s(5),
        );
        leader_clock.now_ms(Some(1), u64::MAX, s(1));
        leader_clock.now_ms(Some(1), 0, Duration::MAX);
        leader_clock.now_ms(None, 0, s(0));
    }
}
