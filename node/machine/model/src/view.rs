//! Normalizes the responses of the machine and the reference model for comparison. Ranges are
//! expanded into single messages, because how messages are grouped into ranges is an implementation
//! detail.

use quorate_machine::effect::{Effect, Lease};
use quorate_machine::read::{Peeked, Stat, State, TraceEvent};
use quorate_machine::reply::{LeftHow, Outcome, PositionRun, Refusal, Reply};

use crate::event::Event;
use crate::naive::{At, Naive, Queue, Row, Sub};

/// Reduces a trace event to the fields that the model tracks.
pub(crate) fn normalize_event(position: u64, given: &TraceEvent) -> Event {
    let TraceEvent {
        kind,
        consumer,
        token,
        attempt,
        reason,
        ..
    } = given.clone();
    Event {
        position,
        kind,
        consumer,
        token,
        attempt,
        reason,
    }
}

/// Formats a refusal without its human-readable text, which the model does not reproduce.
fn format_refusal(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Invalid { field, .. } => format!("invalid {field}"),
        other => format!("{other:?}"),
    }
}

/// Formats a response, with ranges expanded into single messages.
pub fn reply(outcome: &Outcome) -> String {
    match outcome {
        Err(given) => format_refusal(given),
        Ok(Reply::Published { positions }) => format!("at {:?}", expand_positions(positions)),
        Ok(Reply::Relaying { positions, transit }) => {
            format!("at {:?}, {transit:?}", expand_positions(positions))
        }
        Ok(Reply::Relayed {
            next,
            blocked,
            onward,
        }) => {
            format!(
                "relayed up to {next}, blocked {:?}, onward {onward:?}",
                blocked.as_deref().map(format_refusal)
            )
        }
        Ok(Reply::Transacted(done)) => {
            let published: Vec<_> = done
                .published
                .iter()
                .map(|placed| {
                    (
                        placed.nth,
                        &placed.queue,
                        expand_positions(&placed.positions),
                    )
                })
                .collect();
            format!(
                "at {published:?}, versions {:?}, duplicate {}, skipped {:?}, deferred {}, {:?}, {:?}",
                done.versions,
                done.duplicate,
                [&done.unroutable, &done.rejected],
                done.fan_out != 0,
                done.transit,
                done.journaled,
            )
        }
        Ok(Reply::Attached(attached)) => {
            let leases: Vec<Lease> = attached.leases.iter().flat_map(singles).collect();
            format!(
                "{:?} {leases:?}",
                quorate_machine::reply::Attached {
                    leases: Vec::new(),
                    ..attached.clone()
                }
            )
        }
        Ok(Reply::Settled(settled)) => {
            let mut refused: Vec<(u64, u64, String)> = Vec::new();
            for part in &settled.refused {
                let positions = (part.first_position..).take(part.count.max(1) as usize);
                refused.extend(positions.map(|position| {
                    let token = part
                        .first_token
                        .wrapping_add(position - part.first_position);
                    (position, token, format_refusal(&part.refusal))
                }));
            }
            refused.sort();
            let mut left: Vec<(u64, LeftHow)> = Vec::new();
            for part in &settled.left {
                left.extend(
                    (part.first_position..)
                        .take(part.count as usize)
                        .map(|at| (at, part.how)),
                );
            }
            left.sort();
            let mut revoked: Vec<Lease> = settled.revoked.iter().flat_map(singles).collect();
            revoked.sort();
            format!("refused {refused:?}, left {left:?}, revoked {revoked:?}")
        }
        Ok(other) => format!("{other:?}"),
    }
}

/// Expands ranges of published positions into single positions, each with its duplicate flag.
fn expand_positions(runs: &[PositionRun]) -> Vec<(u64, bool)> {
    let each = |run: &PositionRun| {
        let PositionRun {
            first_position: first,
            count,
            duplicate,
        } = *run;
        // Messages relayed to another partition all report position 0, so do not count up from it.
        (0..u64::from(count)).map(move |nth| (if first == 0 { 0 } else { first + nth }, duplicate))
    };
    runs.iter().flat_map(each).collect()
}

/// Splits a lease on a range of messages into one lease per message.
pub fn singles(lease: &Lease) -> Vec<Lease> {
    let single = |at: u32| Lease {
        first_position: lease.first_position + u64::from(at),
        count: 1,
        first_token: lease.first_token + u64::from(at),
        ..*lease
    };
    (0..lease.count).map(single).collect()
}

/// Normalizes effects for comparison: splits ranges into single messages, and sorts them. The lease
/// tokens still show the order of assignment.
pub fn effects(effects: &[Effect]) -> Vec<Effect> {
    let mut each: Vec<Effect> = Vec::new();
    for effect in effects {
        match effect {
            Effect::Assigned { consumer, lease } => {
                each.extend(singles(lease).into_iter().map(|lease| Effect::Assigned {
                    consumer: *consumer,
                    lease,
                }));
            }
            Effect::Revoked {
                consumer,
                lease,
                is_removed,
            } => {
                each.extend(singles(lease).into_iter().map(|lease| Effect::Revoked {
                    is_removed: *is_removed,
                    consumer: *consumer,
                    lease,
                }));
            }
            Effect::Attached { .. } | Effect::Ended { .. } | Effect::KvChanged { .. } => {
                each.push(*effect)
            }
            // Ignore these effects: they only wake a reader, which then reads the state.
            Effect::StatusChanged { .. } | Effect::InTransit | Effect::Moved => {}
        }
    }
    each.sort();
    each
}

/// Computes a subscription's statistics by counting its messages in each state.
pub fn stat(queue: &Queue, sub: &Sub, naive: &Naive) -> Stat {
    let count = |state: State| sub.open().filter(|row| state_of(sub, row) == state).count() as u64;
    let left = || {
        sub.open()
            .filter(|row| !matches!(row.at, At::Done | At::Unseen))
    };
    let message = |row: &Row| queue.message(row.position);
    Stat {
        length: left().count() as u64,
        ready: count(State::Ready),
        leased: count(State::Leased),
        delayed: count(State::Delayed),
        retrying: count(State::Retrying),
        parked: count(State::Parked),
        bytes: left().map(|row| message(row).bytes.len() as u64).sum(),
        first_position: left().next().map_or(0, |row| row.position),
        last_position: queue.next_position() - 1,
        published: queue.before
            + queue
                .messages
                .iter()
                .filter(|message| !message.is_lost)
                .count() as u64,
        oldest_age_ms: left()
            .next()
            .map_or(0, |row| naive.now_ms - message(row).published_at_ms),
        consumers: naive
            .consumers
            .values()
            .filter(|row| (row.queue, row.sub) == (queue.id, sub.id))
            .count() as u32,
        counts: sub.counts,
        saved_bytes: 0,
        pending_copies: naive.pending(queue.id).0,
        unseen: sub.open().filter(|row| row.at == At::Unseen).count() as u64,
    }
}

/// A message's state, as a peek reports it.
pub fn state_of(sub: &Sub, row: &Row) -> State {
    match row.at {
        _ if sub.is_parked(row) => State::Parked,
        At::Delayed => State::Delayed,
        At::Ready => State::Ready,
        At::Leased { .. } => State::Leased,
        At::Retrying { .. } => State::Retrying,
        At::Parked { .. } => State::Parked,
        At::Done | At::Unseen => State::Done,
    }
}

/// What a peek without a page limit returns. Without a state filter, that is all messages that are
/// not done.
pub fn peek(
    naive: &Naive,
    (queue, sub): (&Queue, &Sub),
    from: u64,
    state: Option<State>,
) -> Vec<Peeked> {
    let wanted = |row: &Peeked| state.map_or(row.state != State::Done, |state| state == row.state);
    let rows = sub.open().filter(|row| row.position >= from);
    rows.map(|row| to_peeked(naive, queue, sub, row))
        .filter(wanted)
        .collect()
}

pub(crate) fn to_peeked(naive: &Naive, queue: &Queue, sub: &Sub, row: &Row) -> Peeked {
    let holder = match row.at {
        At::Leased { consumer, .. } => naive.consumers.get(&consumer),
        _ => None,
    };
    let (token, due_at_ms) = match row.at {
        At::Leased {
            token, deadline_ms, ..
        } => (token, deadline_ms),
        At::Retrying { at_ms } => (0, at_ms),
        At::Delayed => (0, row.due_ms),
        At::Ready | At::Parked { .. } | At::Done | At::Unseen => (0, 0),
    };
    let message = queue.message(row.position);
    Peeked {
        position: row.position,
        state: state_of(sub, row),
        with_key: row.at == At::Ready && sub.is_parked(row),
        attempt: row.attempt,
        published_at_ms: message.published_at_ms,
        token,
        consumer: holder.map(|row| row.label.clone()).unwrap_or_default(),
        due_at_ms,
        failures: row.failures.clone(),
        message: message.bytes.clone(),
    }
}

/// When the next tick is due, ignoring garbage collection.
pub fn next_deadline(naive: &Naive) -> Option<u64> {
    let subs = naive.queues.values().flat_map(|queue| queue.subs.values());
    let of_rows = subs.flat_map(Sub::open).filter_map(|row| match row.at {
        At::Leased { deadline_ms, .. } => Some(deadline_ms),
        At::Retrying { at_ms } => Some(at_ms),
        At::Delayed => Some(row.due_ms),
        At::Ready | At::Parked { .. } | At::Done | At::Unseen => None,
    });
    let of_expiries = naive.queues.values().flat_map(expiries);
    let of_producers = naive.producers.values().map(|row| row.look_at_ms);
    let of_jobs = naive.jobs.values().map(|job| job.due_ms);
    let of_state = naive
        .kv
        .values()
        .flat_map(|kept| kept.expires_ms.into_iter().chain(kept.join_due_ms()));
    let of_ages = naive.queues.values().filter_map(|queue| {
        let mut within = queue.batches.iter().filter(|batch| !batch.is_past);
        within.next().and_then(|batch| queue.too_old_ms(batch))
    });
    let of_unused = naive
        .queues
        .values()
        .filter_map(|queue| queue.declared.expires_at_ms);
    let of_options = naive
        .queues
        .values()
        .flat_map(|queue| queue.subs.values())
        .flat_map(|sub| {
            let of_statuses = sub
                .statuses
                .values()
                .filter_map(|one| Some(one.at_ms? + one.keep_ms));
            of_statuses.chain(
                sub.buckets
                    .values()
                    .filter_map(|(_, empty_until)| *empty_until),
            )
        });
    of_rows
        .chain(of_options)
        .chain(of_unused)
        .chain(naive.queues.values().flat_map(Queue::run_expiries))
        .chain(naive.outboxes.values().map(|outbox| outbox.due_ms))
        .chain(of_expiries)
        .chain(of_producers)
        .chain(of_jobs)
        .chain(of_state)
        .chain(of_ages)
        .min()
}

/// The TTL deadlines that are still pending. A deadline stays pending until a tick processes it or
/// its message is deleted, even if every subscription is done with the message.
fn expiries(queue: &Queue) -> impl Iterator<Item = u64> {
    let stored = queue
        .batches
        .iter()
        .flat_map(|batch| batch.first..batch.end);
    let messages = stored.map(|position| queue.message(position));
    messages
        .filter(|message| message.expiry_is_ahead)
        .filter_map(|message| message.expires_ms())
}
