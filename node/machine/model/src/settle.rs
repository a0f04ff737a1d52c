//! Settles leases (ack, retry, release, extend, park) in the reference model.

use quorate_machine::command::{Outcome as To, Settle, SettleRange};
use quorate_machine::effect::Effect;
use quorate_machine::reply::{Left, NotSettled, Outcome, Refusal, Reply, Settled};
use quorate_machine::tables::EventKind;
use twox_hash::XxHash3_64;

use crate::fields;
use crate::naive::{At, Naive, Sub};

/// What a subscription needs from the rest of the state to settle leases.
pub(crate) struct SettleContext {
    /// The consumers that attached with `discards`: a message that they park is discarded instead.
    discarding: Vec<u64>,
    /// Whether the Raft entry has format version 6 or later.
    is_current: bool,
}

impl Naive {
    pub(crate) fn settle_context(&self) -> SettleContext {
        SettleContext {
            discarding: self.discarding_consumers(),
            is_current: self.has_outboxes,
        }
    }

    pub(crate) fn settle(&mut self, command: &Settle) -> Outcome {
        let row = self
            .consumers
            .get(&command.consumer)
            .ok_or(Refusal::UnknownConsumer)?;
        let queue = row.queue;
        let sub = row.sub;
        let now_ms = self.now_ms;
        let mut joined: Vec<SettleRange> = Vec::new();
        let mut refused = Vec::new();
        let mut last_was_valid = false;
        for range in &command.ranges {
            let valid = fields::check_settle_range(range, &command.reasons);
            let is_valid = valid.is_ok();
            match (valid, joined.last_mut()) {
                (Err(refusal), _) => {
                    let SettleRange {
                        first_position,
                        count,
                        first_token,
                        ..
                    } = *range;
                    refused.push(NotSettled {
                        first_position,
                        count,
                        first_token,
                        refusal,
                    });
                }
                (Ok(()), Some(last)) if last_was_valid && can_merge_ranges(last, range) => {
                    last.count += range.count
                }
                (Ok(()), _) => joined.push(*range),
            }
            last_was_valid = is_valid;
        }
        let is_later =
            |range: &SettleRange| matches!(range.outcome(), To::Retry | To::Release | To::Park);
        let mut effects = Vec::new();
        let mut left = Vec::new();
        for later in [false, true] {
            for range in joined.iter().filter(|range| is_later(range) == later) {
                let reason = (range.reason as usize)
                    .checked_sub(1)
                    .and_then(|at| command.reasons.get(at));
                let context = self.settle_context();
                let sub = self.sub_of(queue, sub);
                let held = sub.held_in_range(command.consumer, range, &mut refused);
                let reason = reason.map_or("", String::as_str);
                left.extend(sub.settle_range(range, &held, reason, &context, now_ms, &mut effects));
            }
        }
        let revoked = effects.iter().filter_map(|effect| match effect {
            Effect::Revoked { lease, .. } => Some(*lease),
            _ => None,
        });
        let revoked = revoked.collect();
        self.effects.extend(effects);
        Ok(Reply::Settled(Settled {
            refused,
            left,
            revoked,
        }))
    }
}

fn can_merge_ranges(last: &SettleRange, next: &SettleRange) -> bool {
    // Ranges with different failure reasons can still be merged, unless they are retries or parks.
    // No other outcome uses the reason.
    let has_a_reason = matches!(next.outcome(), To::Retry | To::Park);
    last.first_position + u64::from(last.count) == next.first_position
        && last.first_token + u64::from(last.count) == next.first_token
        && last.outcome == next.outcome
        && last.delay_ms == next.delay_ms
        && (last.reason == next.reason || !has_a_reason)
}

impl Sub {
    /// The positions of a range that the consumer holds under the given tokens. The others are
    /// added to `refused`.
    fn held_in_range(
        &self,
        consumer: u64,
        range: &SettleRange,
        refused: &mut Vec<NotSettled>,
    ) -> Vec<u64> {
        let mut held = Vec::new();
        for (position, token) in (range.first_position..)
            .zip(range.first_token..)
            .take(range.count as usize)
        {
            if self.is_held(consumer, position, token) {
                held.push(position);
                continue;
            }
            let refusal = if self.was_leased(position, token) {
                Refusal::StaleLease
            } else {
                Refusal::NeverLeased
            };
            refused.push(NotSettled {
                first_position: position,
                count: 1,
                first_token: token,
                refusal,
            });
        }
        held
    }

    /// Whether a lease with this position and token may ever have existed. Past leases are not
    /// recorded exactly.
    fn was_leased(&self, position: u64, token: u64) -> bool {
        (1..=self.before + self.rows.len() as u64).contains(&position)
            && (1..=self.last_token).contains(&token)
    }

    /// Settles the messages in `held`, which are the part of `range` that the consumer holds.
    /// Returns the messages that were retried or released, but were not requeued.
    pub(crate) fn settle_range(
        &mut self,
        range: &SettleRange,
        held: &[u64],
        reason: &str,
        context: &SettleContext,
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) -> Vec<Left> {
        let mut back = Vec::new();
        let mut left = Vec::new();
        let (reason, stack) = reason
            .split_once('\0')
            .filter(|_| context.is_current)
            .unwrap_or((reason, ""));
        for position in held {
            match range.outcome() {
                To::Unspecified | To::Extend => {}
                To::Ack => self.trace(*position, EventKind::Acknowledged, ""),
                To::Release => self.trace(*position, EventKind::Released, ""),
                To::Retry => self.trace(*position, EventKind::Failed, reason),
                To::Park => self.trace(*position, EventKind::Parked, reason),
            }
            if self.is_workflow && range.outcome() == To::Release && range.delay_ms == 1 {
                let row = self.row_mut(*position);
                row.leases = row.leases.min(2).saturating_sub(1);
            }
            let disposition = match range.outcome() {
                To::Unspecified => panic!("such a range is refused"),
                To::Ack => {
                    self.row_mut(*position).at = At::Done;
                    self.counts.acknowledged += 1;
                    continue;
                }
                To::Extend => {
                    let length_ms = if range.delay_ms == 0 {
                        self.settings.lease_ms
                    } else {
                        range.delay_ms
                    };
                    if let At::Leased { deadline_ms, .. } = &mut self.row_mut(*position).at {
                        *deadline_ms = now_ms.saturating_add(length_ms);
                    }
                    continue;
                }
                To::Release if range.delay_ms > 0 => self.requeue(
                    *position,
                    At::Retrying {
                        at_ms: now_ms.saturating_add(range.delay_ms),
                    },
                    now_ms,
                ),
                To::Release => self.requeue(*position, At::Ready, now_ms),
                To::Retry if range.delay_ms == 1 && context.is_current => {
                    self.record_failure(*position, reason, stack, now_ms);
                    self.fail(*position, At::Ready, now_ms)
                }
                To::Retry => {
                    self.record_failure(*position, reason, stack, now_ms);
                    let delay_ms = match range.delay_ms {
                        0 => self.backoff_ms(*position, range.first_token, now_ms),
                        given => given,
                    };
                    self.fail(
                        *position,
                        At::Retrying {
                            at_ms: now_ms.saturating_add(delay_ms),
                        },
                        now_ms,
                    )
                }
                To::Park => {
                    self.record_failure(*position, reason, stack, now_ms);
                    let at = self.row(*position).at;
                    let discarding = &context.discarding;
                    let discards =
                        matches!(at, At::Leased { consumer, .. } if discarding.contains(&consumer));
                    self.park_on_demand(*position, discards)
                }
            };
            if disposition.revokes_later_leases() {
                back.push(*position);
            }
            if let (To::Retry | To::Release, Some(how)) = (range.outcome(), disposition.left_how())
            {
                left.push(Left {
                    first_position: *position,
                    count: 1,
                    how,
                });
            }
        }
        self.revoke_leases_ordered_after(&back, now_ms, effects);
        left
    }

    /// How long a message waits after its failed attempt.
    fn backoff_ms(&self, position: u64, first_token: u64, now_ms: u64) -> u64 {
        let mut backoff_ms = self.settings.backoff_first_ms;
        for _ in 1..self.row(position).attempt {
            if backoff_ms >= self.settings.backoff_last_ms {
                break;
            }
            backoff_ms *= 2;
        }
        backoff_ms = backoff_ms.min(self.settings.backoff_last_ms);
        let drawn_from = [first_token.to_be_bytes(), now_ms.to_be_bytes()].concat();
        let h = XxHash3_64::oneshot(&drawn_from);
        let jitter_percent = u64::from(self.settings.jitter_percent.unwrap_or(20));
        backoff_ms - backoff_ms * jitter_percent * (h % 1001) / 100_000
    }
}
