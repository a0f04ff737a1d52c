//! Remembers recent failures, to tell whether a message or the endpoint is at fault.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use quorate_client::SubscriptionOptions;
use reqwest::StatusCode;
use tokio::time::Instant;

const POSTPONED_MAX: usize = 100_000;
/// Maximum consecutive messages that count a failed attempt when it is unclear whether the message
/// or the endpoint is at fault.
const BLAMED_MAX: usize = 5;
/// After this time, one more message may be charged a failed attempt despite `BLAMED_MAX`.
/// Otherwise an ordered subscription would stall forever.
const BLAME_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum backoff for a message that the endpoint keeps refusing while it accepts others.
const BACKOFF_MAX: Duration = Duration::from_secs(20);
/// Minimum spacing between the retries of refused messages. A rate limit may widen it.
const LEASE_INTERVAL: Duration = Duration::from_millis(2);
/// How late a retry may be, while other messages succeed, before its message is forgotten. The
/// message is then assumed to be gone or with another worker.
const OVERDUE: Duration = Duration::from_secs(5);

/// A message's partition and position.
pub(super) type Place = (u32, u64);

/// Retry state of a message that was postponed because the endpoint did not accept it.
#[derive(Clone, Copy, Default)]
pub(super) struct Postponed {
    /// How often the endpoint refused this message while accepting others.
    pub(super) times: u32,
    last: Option<Instant>,
    /// When the message is due to be redelivered.
    due: Option<Instant>,
    /// The endpoint went down without answering this message, so the message may have crashed it.
    pub(super) is_suspect: bool,
}

/// Recent request outcomes. Messages are identified by their `webhook-id`.
#[derive(Default)]
pub(super) struct History {
    /// When the latest successful request was sent.
    success: Option<Instant>,
    postponed: HashMap<String, Postponed>,
    /// For each partition, the highest position that was refused.
    refused: BTreeMap<u32, u64>,
    /// A copy of `refused` from when `postponed` last overflowed and was cleared. Messages up to
    /// these positions may have been refused.
    forgotten: BTreeMap<u32, u64>,
    /// Until this time, previously refused messages are not sent, so that others get a turn.
    pub(super) yield_until: Option<Instant>,
    /// The time between two leases under the subscription's rate limit; zero without a limit.
    pub(super) pace: Duration,
    /// The burst size of the subscription's rate limit.
    burst: usize,
    /// The messages charged a failed attempt since the last successful request, and when.
    blamed: VecDeque<(String, Instant)>,
    /// The last failure that affected the whole endpoint: its HTTP status, and when it ended
    /// (`None` while it lasts). It begins when a message and a probe get the same status, and ends
    /// when a probe gets a different one.
    outage: Option<(StatusCode, Option<Instant>)>,
}

impl History {
    /// Records the subscription's rate limit, which paces retries. A per-tenant limit is ignored,
    /// because one tenant's retries do not use up another's rate.
    pub(super) fn set_rate_limit(&mut self, options: &SubscriptionOptions) {
        let pace = options.rate_period.checked_div(options.rate);
        self.pace = pace
            .filter(|_| options.limit_per.is_empty())
            .unwrap_or_default();
        self.burst = options.burst as usize;
    }

    /// Forgets postponed messages that were not redelivered when due. Each remembered message
    /// widens the spacing of later retries.
    pub(super) fn forget_overdue(&mut self) {
        let success = self.success;
        let is_overdue = |due: Instant| Some(due + OVERDUE) < success;
        self.postponed
            .retain(|_, state| !state.due.is_some_and(is_overdue));
    }

    /// Schedules a refused message's retry after the endpoint's `pause`, and returns the total
    /// delay. Retries are spaced to use at most half of the rate limit and its burst.
    pub(super) fn schedule_retry(&mut self, id: &str, pause: Duration) -> Duration {
        let count = match self.forgotten.is_empty() {
            true => self.postponed.len(),
            false => POSTPONED_MAX,
        };
        let others = count.saturating_sub(1);
        let paced = 2 * self.pace * others.saturating_sub(self.burst / 2) as u32;
        let spacing = paced.max(LEASE_INTERVAL * others as u32);
        let Some(state) = self.postponed.get_mut(id) else {
            return pause + spacing;
        };
        let backoff = Duration::from_secs((1 << state.times.min(9)) - 1).min(BACKOFF_MAX);
        let wait = pause + spacing.max(backoff);
        state.due = Instant::now().checked_add(wait);
        wait
    }

    /// Records that the endpoint's handler answered a request sent at `sent`. Earlier failures then
    /// no longer count towards `BLAMED_MAX`.
    pub(super) fn record_verdict(&mut self, sent: Instant) {
        self.blamed.retain(|(_, at)| *at > sent);
    }

    pub(super) fn record_success(&mut self, sent: Instant) {
        self.success = self.success.max(Some(sent));
        self.record_verdict(sent);
        if self.postponed.is_empty() {
            self.refused.clear();
            self.forgotten.clear();
        }
    }

    pub(super) fn take_postponed(&mut self, id: &str) -> Postponed {
        self.postponed.remove(id).unwrap_or_default()
    }

    /// Puts back the state of a message that was not sent.
    pub(super) fn restore(&mut self, id: String, state: Postponed) {
        if state.last.is_some() {
            self.postponed.insert(id, state);
        }
    }

    pub(super) fn postpone(&mut self, id: String, place: Place, times: u32, is_suspect: bool) {
        if self.postponed.len() >= POSTPONED_MAX {
            self.postponed.clear();
            self.forgotten.clone_from(&self.refused);
        }
        let (partition, position) = place;
        let highest = self.refused.entry(partition).or_default();
        *highest = position.max(*highest);
        let last = Some(Instant::now());
        self.postponed.insert(
            id,
            Postponed {
                times,
                last,
                due: last,
                is_suspect,
            },
        );
    }

    /// Whether the message may have been refused since the last success.
    pub(super) fn was_refused_before(&self, id: &str, place: Place) -> bool {
        let (partition, position) = place;
        match self.postponed.get(id) {
            Some(state) => !self.others_succeeded_since(*state),
            None => self.forgotten.get(&partition) >= Some(&position),
        }
    }

    /// Returns how long to postpone a previously refused message without sending it. Returns `None`
    /// unless other messages currently have precedence (see `yield_until`).
    pub(super) fn yield_delay(&mut self, id: &str, place: Place) -> Option<Duration> {
        let left = self.yield_until?.checked_duration_since(Instant::now())?;
        (!left.is_zero() && self.was_refused_before(id, place))
            .then(|| self.schedule_retry(id, left.min(BACKOFF_MAX)))
    }

    /// Whether any request has succeeded that was sent after this postponed message was last
    /// refused.
    pub(super) fn others_succeeded_since(&self, state: Postponed) -> bool {
        state.last.is_some() && state.last < self.success
    }

    /// Whether the endpoint was answering every request with `status` at the time `sent`. `probed`
    /// is the status of a probe made just now.
    pub(super) fn is_outage(
        &mut self,
        status: StatusCode,
        probed: Option<StatusCode>,
        sent: Instant,
    ) -> bool {
        if probed == Some(status) {
            self.outage = Some((status, None));
            return true;
        }
        let same = self.outage.as_mut().filter(|(known, _)| *known == status);
        same.is_some_and(|(_, ended)| sent < *ended.get_or_insert_with(Instant::now))
    }

    /// Returns whether to charge this message a failed attempt. False once so many have failed that
    /// the endpoint is the likely cause.
    pub(super) fn try_blame_message(&mut self, id: &str) -> bool {
        if self.blamed.iter().any(|(other, _)| other == id) {
            return true;
        }
        if self
            .blamed
            .back()
            .is_some_and(|(_, at)| at.elapsed() >= BLAME_INTERVAL)
        {
            self.blamed.pop_front();
        }
        let has_space = self.blamed.len() < BLAMED_MAX;
        self.blamed
            .extend(has_space.then(|| (id.into(), Instant::now())));
        has_space
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn five_messages_in_a_row_are_blamed_and_then_one_a_minute() {
        let mut history = History::default();
        let mut blamed = |ids: &str| {
            ids.matches(|id: char| history.try_blame_message(&id.to_string()))
                .count()
        };
        assert_eq!(blamed("abcdefga"), 6);
        tokio::time::advance(BLAME_INTERVAL).await;
        assert_eq!(blamed("fgh"), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_success_from_before_an_outage_allows_no_more_blame() {
        let mut history = History::default();
        let early = Instant::now();
        tokio::time::advance(OVERDUE).await;
        assert!(
            ["a", "b", "c", "d", "e"]
                .iter()
                .all(|id| history.try_blame_message(id))
        );
        history.record_success(early);
        assert!(!history.try_blame_message("f"));
        history.record_success(Instant::now());
        assert!(history.try_blame_message("f"));
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_covers_only_the_requests_that_were_sent_before_it_ended() {
        let mut history = History::default();
        let status = StatusCode::NOT_FOUND;
        let other = Some(StatusCode::OK);
        let early = Instant::now();
        assert!(!history.is_outage(status, other, early));
        assert!(history.is_outage(status, Some(status), early));
        tokio::time::advance(OVERDUE).await;
        assert!(history.is_outage(status, other, early));
        assert!(!history.is_outage(status, other, Instant::now()));
    }

    #[tokio::test(start_paused = true)]
    async fn any_number_of_refused_messages_yield_to_a_new_one_until_its_turn_ends() {
        let mut history = History::default();
        let count = POSTPONED_MAX as u64 + 10;
        for position in 1..=count {
            history.postpone(position.to_string(), (3, position), 1, false);
        }
        history.yield_until = Some(Instant::now() + BACKOFF_MAX);
        let mut yields = |position: u64| {
            let wait = history.yield_delay(&position.to_string(), (3, position));
            wait.is_some()
        };
        assert_eq!([1, count, count + 1].map(&mut yields), [true, true, false]);
        tokio::time::advance(BACKOFF_MAX).await;
        assert_eq!([1, count].map(yields), [false, false]);
    }

    /// A history with 31 refused messages, under a rate limit of one message per second.
    fn rate_limited_history(burst: u32, limit_per: &str) -> History {
        let mut options = SubscriptionOptions::default().limit_per(limit_per);
        options.rate = 1;
        options.rate_period = Duration::from_secs(1);
        options.burst = burst;
        let mut history = History::default();
        history.set_rate_limit(&options);
        (0..31).for_each(|nth| history.postpone(nth.to_string(), (0, nth), 0, false));
        history
    }

    #[tokio::test(start_paused = true)]
    async fn refused_messages_use_half_of_a_shared_rate_limit_and_its_burst() {
        let seconds = [(1, ""), (40, ""), (1000, ""), (1, "tenant")].map(|(burst, limit_per)| {
            let wait = rate_limited_history(burst, limit_per).schedule_retry("0", Duration::ZERO);
            wait.as_secs()
        });
        assert_eq!(seconds, [60, 20, 0, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn messages_that_never_come_back_delay_no_later_retry() {
        let mut history = rate_limited_history(1, "");
        tokio::time::advance(2 * OVERDUE).await;
        history.forget_overdue();
        assert_eq!(history.postponed.len(), 31, "nothing has succeeded");
        history.record_success(Instant::now());
        history.forget_overdue();
        assert_eq!(
            history.schedule_retry("new", Duration::ZERO),
            Duration::ZERO
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_request_that_began_after_a_refusal_singles_its_message_out() {
        let mut history = History::default();
        let early = Instant::now();
        tokio::time::advance(Duration::from_secs(1)).await;
        history.postpone("a".into(), (0, 1), 1, false);
        let state = history.take_postponed("a");
        tokio::time::advance(Duration::from_secs(1)).await;
        history.record_success(early);
        assert!(!history.others_succeeded_since(state));
        history.record_success(Instant::now());
        assert!(history.others_succeeded_since(state));
    }
}
