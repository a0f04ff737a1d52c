//! Validates the ranges of a settle request and matches them to leases.

use quorate_simpoint::{Bug, planted};
use twox_hash::XxHash3_64;

use crate::command::{Outcome, Settings, SettleRange};
use crate::limits::{BACKOFF_MS_MAX, LEASE_MS_MAX, LEASE_MS_MIN, REASON_BYTES_MAX};
use crate::reply::{NotSettled, Problem, Refusal};
use crate::store::{Store, StoreError};
use crate::subs::requeue::RetryTime;
use crate::subs::runs::{self, Run, State};
use crate::tables::SubId;
use crate::tx::Tx;
use crate::versions::OUTBOXES;

/// Consecutive messages that are settled in the same way. Adjacent ranges of a request are merged,
/// so that settling message by message costs no more than settling in ranges.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    pub(crate) first: u64,
    pub(crate) end: u64,
    pub(crate) first_token: u64,
    pub(crate) outcome: Outcome,
    pub(crate) delay_ms: u64,
    /// The index of the failure reason in the request's list of reasons, counted from 1. 0 means no
    /// reason.
    pub(crate) reason: u32,
}

/// The part of a settled range that falls within one stored range of leased messages.
pub(crate) struct Part {
    pub(crate) run: Run,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

impl Range {
    pub(crate) fn parse(range: &SettleRange, reasons: &[String]) -> Result<Self, Refusal> {
        let refused = |field, problem| Err(Refusal::Invalid { field, problem });
        let invalid = |field, problem: &str| refused(field, Problem::from(problem));
        let outcome = match Outcome::try_from(range.outcome) {
            Ok(Outcome::Unspecified) | Err(_) => return invalid("outcome", "unknown value"),
            Ok(outcome) => outcome,
        };
        if range.count == 0 {
            return invalid("count", "must be at least 1");
        }
        let Some(end) = range.first_position.checked_add(range.count.into()) else {
            return invalid("first_position", "is out of range");
        };
        if range.first_token.checked_add(range.count.into()).is_none() {
            return invalid("first_token", "is out of range");
        }
        match outcome {
            Outcome::Ack | Outcome::Park if range.delay_ms != 0 => {
                return invalid("delay_ms", "must be 0 when acknowledging or parking");
            }
            Outcome::Retry | Outcome::Release if range.delay_ms > BACKOFF_MS_MAX => {
                let found = range.delay_ms;
                let limit = BACKOFF_MS_MAX;
                return refused(
                    "delay_ms",
                    Problem::Over {
                        found,
                        limit,
                        unit: "ms",
                    },
                );
            }
            Outcome::Extend if !matches!(range.delay_ms, 0 | LEASE_MS_MIN..=LEASE_MS_MAX) => {
                let found = range.delay_ms;
                let min = LEASE_MS_MIN;
                let max = LEASE_MS_MAX;
                return refused("delay_ms", Problem::NotWithin { found, min, max });
            }
            _ => {}
        }
        let reason = match outcome {
            Outcome::Retry | Outcome::Park => range.reason,
            _ => 0, // other outcomes need no reason
        };
        if reason != 0 {
            if reason == SettleRange::REASON_TOO_LONG {
                return invalid(
                    "reason",
                    &format!("is longer than {REASON_BYTES_MAX} bytes"),
                );
            }
            if reasons.get(reason as usize - 1).is_none() {
                return invalid("reason", "index is outside the list of reasons");
            }
        }
        let first = range.first_position;
        let first_token = range.first_token;
        let delay_ms = range.delay_ms;
        Ok(Self {
            first,
            end,
            first_token,
            outcome,
            delay_ms,
            reason,
        })
    }

    /// Whether settling this range may revoke the leases of later messages, as requeuing does in an
    /// ordered subscription. A request's ranges that may do so are applied last.
    pub(crate) fn may_revoke(&self) -> bool {
        !matches!(self.outcome, Outcome::Ack | Outcome::Extend)
    }

    /// Whether `next` settles the following positions and tokens in the same way.
    pub(crate) fn is_continued_by(&self, next: &Range) -> bool {
        next.first == self.end
            && next.first_token == self.token(self.end)
            && next.outcome == self.outcome
            && next.delay_ms == self.delay_ms
            && next.reason == self.reason
    }

    /// When the messages become ready again after attempt number `attempt` has failed.
    pub(crate) fn retry_time<S: Store>(
        &self,
        tx: &Tx<'_, S>,
        attempt: u32,
        settings: &Settings,
    ) -> RetryTime {
        // A `delay_ms` of 1 stands for no delay, because 0 selects the subscription's backoff. Make
        // messages without a delay ready at once, so that later messages cannot overtake them.
        match self.delay_ms == 1 && tx.version >= OUTBOXES {
            true => RetryTime::Now,
            false => RetryTime::At(
                tx.now_ms
                    .saturating_add(self.backoff_ms(attempt, settings, tx.now_ms)),
            ),
        }
    }

    fn backoff_ms(&self, attempt: u32, settings: &Settings, now_ms: u64) -> u64 {
        if self.delay_ms != 0 {
            return self.delay_ms;
        }
        // Capping the doublings is safe: the shortest initial backoff times 2^30 already exceeds
        // the longest possible backoff.
        let doublings = attempt.saturating_sub(1).min(32);
        let full_ms = settings
            .backoff_first_ms
            .saturating_mul(1 << doublings)
            .min(settings.backoff_last_ms);
        let mut seed = [0; 16];
        seed[..8].copy_from_slice(&self.first_token.to_be_bytes());
        seed[8..].copy_from_slice(&now_ms.to_be_bytes());
        let drawn = XxHash3_64::oneshot(&seed) % 1001;
        // The longest backoff is below 2^32 ms, so this stays far below 2^64.
        full_ms - full_ms * u64::from(settings.jitter_percent.unwrap_or(0)) * drawn / 100_000
    }

    pub(crate) fn token(&self, position: u64) -> u64 {
        self.first_token.wrapping_add(position - self.first)
    }

    /// Matches the range against the consumer's leases. Returns the parts with current tokens, and
    /// the refused parts.
    pub(crate) fn match_leases<S: Store>(
        &self,
        tx: &mut Tx<'_, S>,
        sub: SubId,
        consumer: u64,
    ) -> Result<(Vec<Part>, Vec<NotSettled>), StoreError> {
        let tail = tx.queue(sub.queue)?.next_position;
        let next_token = tx.sub(sub)?.next_token;
        let mut parts = Vec::new();
        let mut refused = Vec::new();
        let mut at = self.first;
        for run in runs::held_by(&tx.rows, sub, consumer, self.first, self.end)? {
            let from = run.first.max(self.first);
            let to = run.end().min(self.end);
            let State::Leased { first_token, .. } = run.state else {
                continue;
            };
            let current = first_token + (from - run.first) == self.token(from);
            if current || planted(Bug::StaleSettleAccepted) {
                self.add_refusals(tail, next_token, at, from, &mut refused);
                parts.push(Part { run, from, to });
                at = to;
            }
        }
        self.add_refusals(tail, next_token, at, self.end, &mut refused);
        Ok((parts, refused))
    }

    /// Adds refusals for the positions `from..to`: each has a stale lease or was never leased.
    fn add_refusals(
        &self,
        tail: u64,
        next_token: u64,
        from: u64,
        to: u64,
        refused: &mut Vec<NotSettled>,
    ) {
        let never = |position: u64| {
            let token = self.token(position);
            position == 0 || position >= tail || token == 0 || token >= next_token
        };
        // The reason for the refusal can change only at these positions.
        let mut cuts = [
            from,
            1,
            tail,
            self.first
                .saturating_add(1u64.saturating_sub(self.first_token)),
            self.first
                .saturating_add(next_token.saturating_sub(self.first_token)),
            to,
        ];
        cuts.sort_unstable();
        for pair in cuts.windows(2) {
            let start = pair[0].max(from);
            let stop = pair[1].min(to);
            if start >= stop {
                continue;
            }
            let refusal = if never(start) {
                Refusal::NeverLeased
            } else {
                Refusal::StaleLease
            };
            push_refusal(refused, start, stop - start, self.token(start), refusal);
        }
    }
}

fn push_refusal(
    refused: &mut Vec<NotSettled>,
    first_position: u64,
    count: u64,
    first_token: u64,
    refusal: Refusal,
) {
    // The count fits in a `u32`: a settle has at most `SETTLE_MESSAGES_MAX` messages.
    let count = count as u32;
    match refused.last_mut() {
        Some(last)
            if last.refusal == refusal
                && last.first_position + u64::from(last.count) == first_position =>
        {
            last.count += count;
        }
        _ => refused.push(NotSettled {
            first_position,
            count,
            first_token,
            refusal,
        }),
    }
}
