//! Settles leases: acknowledges, extends, retries, releases or parks messages.
//!
//! Acknowledgements and extensions are applied first, then the other outcomes, each in request
//! order. Adjacent contiguous ranges count as one. Requeuing a message revokes the leases ordered
//! after it, so later ranges that refer to those leases find them stale.

use quorate_simpoint::{Bug, planted};
use quorate_terms::workflows::UNOPENED_DELAY_MS;

use super::ranges::{Part, Range};
use crate::command::{ForwardOn, OnExhausted, Outcome, Settings, Settle};
use crate::effect::Effect;
use crate::error::Done;
use crate::reply::{Left, NotSettled, Refusal, Reply, Settled};
use crate::store::{Store, StoreError};
use crate::subs::complete::Why;
use crate::subs::park::Behind;
use crate::subs::park::park;
use crate::subs::requeue::{Failed, complete_leased, fail, requeue_or_expire, revoke_behind};
use crate::subs::runs::{self, Run, State};
use crate::subs::{failures, forward, trace};
use crate::tables::{EventKind, SubId};
use crate::tx::Tx;

pub(crate) fn settle<S: Store>(tx: &mut Tx<'_, S>, command: &Settle) -> Done {
    let sub = tx
        .sub_of(command.consumer)?
        .ok_or(Refusal::UnknownConsumer)?;

    let mut ranges: Vec<Result<Range, NotSettled>> = Vec::with_capacity(command.ranges.len());
    for given in &command.ranges {
        let first_position = given.first_position;
        let count = given.count;
        let first_token = given.first_token;
        let range = Range::parse(given, &command.reasons);
        let range = range.map_err(|refusal| NotSettled {
            first_position,
            count,
            first_token,
            refusal,
        });
        match (&range, ranges.last_mut()) {
            (Ok(range), Some(Ok(last))) if last.is_continued_by(range) => last.end = range.end,
            _ => ranges.push(range),
        }
    }
    let mut left = Vec::new();
    let before = tx.effects.len();
    let mut refused: Vec<Vec<NotSettled>> = vec![Vec::new(); ranges.len()];
    for may_revoke in [false, true] {
        for (range, refused) in ranges.iter().zip(&mut refused) {
            match range {
                Ok(range) if range.may_revoke() == may_revoke => {
                    *refused = apply_range(
                        tx,
                        sub,
                        command.consumer,
                        range,
                        &command.reasons,
                        &mut left,
                    )?;
                }
                Ok(_) => {}
                Err(invalid) => *refused = vec![invalid.clone()],
            }
        }
    }
    tx.mark_for_assignment(sub);
    let revoked = tx.effects[before..]
        .iter()
        .filter_map(|effect| match effect {
            Effect::Revoked { lease, .. } => Some(*lease),
            _ => None,
        });
    Ok(Reply::Settled(Settled {
        refused: refused.concat(),
        left,
        revoked: revoked.collect(),
    }))
}

/// Settles one range of leases, and returns the parts that were refused. A message that should be
/// requeued may be parked, discarded or expired instead. Such messages are added to `left`.
pub(crate) fn apply_range<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    consumer: u64,
    range: &Range,
    reasons: &[String],
    left: &mut Vec<Left>,
) -> Result<Vec<NotSettled>, StoreError> {
    let (parts, refused) = range.match_leases(tx, sub, consumer)?;
    let reason = reasons
        .get((range.reason as usize).wrapping_sub(1))
        .map_or("", String::as_str);
    let settings = tx.sub(sub)?.settings;
    let mut behind = Behind::default();
    for Part { run, from, to } in &parts {
        if range.outcome == Outcome::Extend {
            let part = runs::remove_range(tx, sub, run, *from, *to)?;
            let longer = with_extended_lease(part, range.delay_ms, &settings, tx.now_ms);
            runs::write(
                tx,
                sub,
                if planted(Bug::ExtendIgnored) {
                    &part
                } else {
                    &longer
                },
            )?;
            continue;
        }
        let mut part = runs::take(tx, sub, run, *from, *to)?;
        trace::record(
            tx,
            sub,
            &part,
            trace_event_kind(range.outcome),
            failures::split_stack_trace(tx.version, reason).0,
        )?;
        match range.outcome {
            Outcome::Ack => {
                tx.sub(sub)?.counts.acknowledged += part.count;
                complete_leased(tx, sub, &part, Why::Acknowledged)?;
            }
            Outcome::Release => {
                let attempt = part.attempt + u32::from(planted(Bug::AttemptCountedOnRelease));
                let state = match range.delay_ms {
                    0 => State::Ready,
                    delay_ms => State::Retrying {
                        at_ms: tx.now_ms.saturating_add(delay_ms),
                    },
                };
                if range.delay_ms == UNOPENED_DELAY_MS && tx.sub(sub)?.is_workflow {
                    part.leases = part.leases.saturating_sub(1);
                }
                requeue_or_expire(tx, sub, Run { attempt, ..part }, state, &mut behind)?;
            }
            Outcome::Retry => {
                let again = range.retry_time(tx, part.attempt, &settings);
                fail(tx, sub, part, Failed { again, reason }, &mut behind)?;
            }
            Outcome::Park => {
                tx.sub(sub)?.counts.failed += part.count;
                failures::record(tx, sub, &mut part, reason)?;
                forward::schedule_copies(tx, sub, &part, ForwardOn::Parked)?;
                if forward::removes_parked(tx, sub, consumer)? && !planted(Bug::DeadLetterStays) {
                    complete_leased(tx, sub, &part, Why::Discarded)?;
                    continue;
                }
                let whole_key = settings.on_exhausted() == OnExhausted::ParkKey;
                park(tx, sub, part, whole_key, &mut behind)?;
            }
            Outcome::Unspecified | Outcome::Extend => {}
        }
    }
    revoke_behind(tx, sub, consumer, &behind, false)?;
    left.append(&mut behind.left);
    Ok(refused)
}

fn trace_event_kind(outcome: Outcome) -> EventKind {
    match outcome {
        Outcome::Ack => EventKind::Acknowledged,
        Outcome::Release => EventKind::Released,
        Outcome::Retry => EventKind::Failed,
        Outcome::Park => EventKind::Parked,
        Outcome::Unspecified | Outcome::Extend => EventKind::Unspecified,
    }
}

fn with_extended_lease(part: Run, delay_ms: u64, settings: &Settings, now_ms: u64) -> Run {
    let length_ms = if delay_ms == 0 {
        settings.lease_ms
    } else {
        delay_ms
    };
    match part.state {
        State::Leased {
            consumer,
            first_token,
            ..
        } => {
            let deadline_ms = now_ms.saturating_add(length_ms);
            Run {
                state: State::Leased {
                    consumer,
                    first_token,
                    deadline_ms,
                },
                ..part
            }
        }
        _ => part,
    }
}
