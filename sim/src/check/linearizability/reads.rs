//! Checks the response to each read. A response includes the log index at which the read was
//! served, and must match a reference model of the state machine at that index.

use std::time::{Duration, UNIX_EPOCH};

use prost::Message as _;
use quorate_client::{
    DeliveryOrder, Forward, MessageState, OnExhausted, OnFull, PeekedMessage, QueueInfo, QueueStat,
    Snapshot, SubscriptionSettings,
};
use quorate_machine::command::{self, Settings};
use quorate_machine::message::Message;
use quorate_machine::read::{Counts, Peeked, Stat, State};
use quorate_machine::versions;
use quorate_model::hints::Hints;
use quorate_model::naive::{Kept, Naive, Queue, Sub};
use quorate_model::namespaces::path;
use quorate_model::view;

use crate::check::log::CommittedLog;
use crate::check::log_effects::Listing;
use crate::check::replay::Replay;
use crate::check::report::Report;
use crate::history::{Answer, Call, OpId};
use crate::world::NEXT;

const CHECK: &str = "read";
/// Message ages keep growing between log entries. A reported age may exceed the age at the last
/// entry by this much, according to docs/semantics.md.
const AGE_MS_MAX: u64 = 20_000;

/// The number of messages that a peek returns if its count is zero.
const PEEK_DEFAULT: usize = 20;

/// A read, with the log index at which it was served.
pub(in crate::check) struct ServedRead<'a> {
    pub(super) namespace: &'a str,
    pub(super) index: u64,
    pub(super) op: OpId,
    pub(super) at: Duration,
    pub(super) call: &'a Call,
    pub(super) answer: &'a Answer,
}

/// The index at which a read was served, if the response includes it.
pub(super) fn applied_index(answer: &Answer) -> Option<u64> {
    match answer {
        Answer::Stat(stat) => Some(stat.applied_index),
        Answer::BackedUp { index, .. } => Some(*index),
        Answer::Kv(seen) => Some(seen.applied_index),
        Answer::Peeked(peeked) => Some(peeked.applied_index),
        Answer::Shown(shown) => shown.stat.as_ref().map(|stat| stat.applied_index),
        _ => None,
    }
}

/// Replays the log and compares each read with the model at its index.
pub(super) fn compare(
    log: &CommittedLog,
    replay: &Replay,
    mut asked: Vec<ServedRead<'_>>,
    report: &mut Report,
) {
    asked.sort_by_key(|asked| (asked.index, asked.op));
    let mut naive = Naive::default();
    naive.entry_rows = Some(quorate_simpoint::entry_rows(
        quorate_machine::limits::ENTRY_ROWS,
    ));
    let mut next = log.first();
    for asked in asked {
        while next <= asked.index {
            let bytes = log.get(next).and_then(|entry| entry.bytes.clone());
            if let Some(Ok(batch)) = bytes.map(|bytes| versions::read(NEXT, &bytes)) {
                let no_hints = Hints::default();
                naive.follow_with(&batch, replay.hints.get(&next).unwrap_or(&no_hints));
            }
            next += 1;
        }
        if let Err(problem) = compare_read(&asked, &naive) {
            let what = format!(
                "#{} {:?} at index {}: {problem}",
                asked.op.0, asked.call, asked.index
            );
            report.safety("P7", CHECK, asked.at, what);
        }
    }
}

fn compare_read(asked: &ServedRead<'_>, naive: &Naive) -> Result<(), String> {
    let find = |name: &str| -> Result<(&Queue, &Sub), String> {
        let queue = naive
            .queues
            .get(&path(asked.namespace, name))
            .ok_or_else(|| format!("there was no queue {name}"))?;
        let sub = queue
            .subs
            .get("default")
            .ok_or_else(|| format!("{name} had no default subscription"))?;
        Ok((queue, sub))
    };
    match (asked.call, asked.answer) {
        (Call::Backup, _) => Ok(()), // checked by its digest in `check/backups.rs`
        (Call::GetKv { key }, Answer::Kv(given)) => {
            check_kv_matches(given, naive.kv.get(&path(asked.namespace, key)))
        }
        (Call::Stat { queue }, Answer::Stat(given)) => {
            let (queue, sub) = find(queue)?;
            check_stat_matches(given, &view::stat(queue, sub, naive))
        }
        (
            Call::Peek {
                queue,
                from,
                count,
                state,
            },
            Answer::Peeked(given),
        ) => {
            let (queue, sub) = find(queue)?;
            check_peek_matches(given, naive, queue, sub, *from, *count, *state)
        }
        (Call::ShowQueue { queue }, Answer::Shown(given)) => {
            let (row, sub) = find(queue)?;
            if given.name != *queue
                || given.created_at_ms != row.created_at_ms
                || !same_settings(given, Some(&sub.settings))
            {
                return Err(format!(
                    "got {given:?}, but the model has settings {:?} and creation time {}",
                    sub.settings, row.created_at_ms
                ));
            }
            check_stat_matches(
                given
                    .stat
                    .as_ref()
                    .ok_or("the response has no statistics")?,
                &view::stat(row, sub, naive),
            )
        }
        (call, answer) => Err(format!("unexpected response to {call:?}: {answer:?}")),
    }
}

fn check_kv_matches(given: &Snapshot, expected: Option<&Kept>) -> Result<(), String> {
    let given = given
        .entries
        .iter()
        .map(|entry| (entry.version, &entry.value, entry.expires_ms));
    let expected = expected
        .iter()
        .map(|kept| (kept.version, &kept.value, kept.expires_ms.unwrap_or(0)));
    let given: Vec<_> = given.collect();
    let expected: Vec<_> = expected.collect();
    if given == expected {
        Ok(())
    } else {
        Err(format!("got {given:?}, but the model has {expected:?}"))
    }
}

fn check_stat_matches(given: &QueueStat, expected: &Stat) -> Result<(), String> {
    let oldest_age_ms = u64::try_from(given.oldest_age.as_millis()).map_err(|e| e.to_string())?;
    // The reported age keeps growing after the last log entry. The leader writes entries often
    // enough to keep the excess within `AGE_MS_MAX`.
    let age = expected.oldest_age_ms..=expected.oldest_age_ms + AGE_MS_MAX;
    let aged = if given.first_position == 0 {
        oldest_age_ms == 0
    } else {
        age.contains(&oldest_age_ms)
    };
    let given = Stat {
        length: given.length,
        ready: given.ready,
        leased: given.leased,
        delayed: given.delayed,
        retrying: given.retrying,
        parked: given.parked,
        bytes: given.bytes,
        first_position: given.first_position,
        last_position: given.last_position,
        oldest_age_ms: if aged {
            expected.oldest_age_ms
        } else {
            oldest_age_ms
        },
        consumers: given.consumers,
        counts: Counts {
            acknowledged: given.acknowledged,
            failed: given.failed,
            expired: given.expired,
            discarded: given.discarded,
            dropped: given.dropped,
            forwarded: given.forwarded,
            not_forwarded: given.not_forwarded,
        },
        unseen: given.unseen,
        // The response lacks these two counters, which only the metrics report.
        published: expected.published,
        pending_copies: expected.pending_copies,
        // Copy the expected value, because the reference model does not compress messages.
        saved_bytes: expected.saved_bytes,
    };
    if given == *expected {
        Ok(())
    } else {
        Err(format!("got {given:?}, but the model has {expected:?}"))
    }
}

/// Compares a peek response with the reference model. A page may end early, but must not skip a
/// message.
fn check_peek_matches(
    given: &quorate_client::Peeked,
    naive: &Naive,
    queue: &Queue,
    sub: &Sub,
    from: u64,
    count: u32,
    state: Option<MessageState>,
) -> Result<(), String> {
    let state = match state {
        None => None,
        Some(MessageState::Ready) => Some(State::Ready),
        Some(MessageState::Leased) => Some(State::Leased),
        Some(MessageState::Delayed) => Some(State::Delayed),
        Some(MessageState::Retrying) => Some(State::Retrying),
        Some(MessageState::Parked) => Some(State::Parked),
        Some(MessageState::Done) => return Ok(()), // retention of done messages is unspecified
        Some(other) => return Err(format!("unexpected state filter in a peek: {other:?}")),
    };
    let count = if count == 0 {
        PEEK_DEFAULT
    } else {
        count as usize
    };
    let all = view::peek(naive, (queue, sub), from, state);
    let end = match given.next_position {
        0 => all.len(),
        next => all.partition_point(|row| row.position < next),
    };
    if given.messages.len() != end || end > count {
        let found = given.messages.len();
        let next = given.next_position;
        return Err(format!(
            "got {found} messages and next position {next}, but the model has {end} of its {} \
             messages in that page",
            all.len()
        ));
    }
    for (given, expected) in given.messages.iter().zip(&all) {
        if !same_message(given, expected)? {
            let position = expected.position;
            let about = (
                expected.state,
                expected.attempt,
                expected.token,
                expected.due_at_ms,
            );
            return Err(format!(
                "position {position} is {about:?} in the model, but the peek returned {given:?}"
            ));
        }
    }
    Ok(())
}

fn same_message(given: &PeekedMessage, expected: &Peeked) -> Result<bool, String> {
    let state = match expected.state {
        State::Ready => MessageState::Ready,
        State::Leased => MessageState::Leased,
        State::Delayed => MessageState::Delayed,
        State::Retrying => MessageState::Retrying,
        State::Parked => MessageState::Parked,
        State::Done => MessageState::Done,
    };
    let stored = Message::decode(expected.message.clone()).map_err(|e| e.to_string())?;
    let meta = &given.meta;
    let failures = given
        .failures
        .iter()
        .map(|one| (one.failed_at_ms, one.attempt, &one.reason));
    let headers = stored
        .headers
        .into_iter()
        .map(|header| (header.name, header.value));
    Ok(given.position == expected.position
        && given.state == state
        && given.with_key == expected.with_key
        && given.attempt == expected.attempt
        && given.published_at_ms == expected.published_at_ms
        && (given.token, given.due_at_ms)
            == (non_zero(expected.token), non_zero(expected.due_at_ms))
        && given.consumer == expected.consumer
        && (&meta.id, &meta.key, &meta.subject) == (&stored.id, &stored.key, &stored.subject)
        && (&given.body, &given.content_type) == (&stored.body, &stored.content_type)
        && (meta.delay, meta.ttl) == (non_zero_ms(stored.delay_ms), non_zero_ms(stored.ttl_ms))
        && meta.deliver_at == non_zero_ms(stored.deliver_at_ms).map(|since| UNIX_EPOCH + since)
        && u32::from(meta.priority) == stored.priority
        && failures.eq(expected
            .failures
            .iter()
            .map(|one| (one.time_ms, one.attempt, &one.reason)))
        && meta
            .headers
            .iter()
            .filter(|(name, _)| name != "quorate-partition")
            .cloned()
            .eq(headers))
}

/// Maps zero to `None`. Zero means unset, both in the state machine and on the wire.
fn non_zero<T: Default + PartialEq>(number: T) -> Option<T> {
    (number != T::default()).then_some(number)
}

fn non_zero_ms(ms: u64) -> Option<Duration> {
    non_zero(ms).map(Duration::from_millis)
}

/// Compares the default subscription's settings. Ignores the filter and forward rules, because the
/// recorded settings do not include them.
pub(super) fn same_settings(given: &QueueInfo, expected: Option<&Settings>) -> bool {
    let given = given.default_subscription.clone();
    let given = given.map(|settings| SubscriptionSettings {
        filter: None,
        forward: Forward::default(),
        ..settings
    });
    given == expected.map(to_client_settings)
}

/// Converts stored settings to the form that clients see.
fn to_client_settings(settings: &Settings) -> SubscriptionSettings {
    let order = match settings.order() {
        command::Order::Total => DeliveryOrder::Total,
        command::Order::Key => DeliveryOrder::Key,
        command::Order::None | command::Order::Unspecified => DeliveryOrder::None,
    };
    let on_exhausted = match settings.on_exhausted() {
        command::OnExhausted::Unspecified => None,
        command::OnExhausted::Park => Some(OnExhausted::Park),
        command::OnExhausted::ParkKey => Some(OnExhausted::ParkKey),
        command::OnExhausted::Block => Some(OnExhausted::Block),
        command::OnExhausted::Discard => Some(OnExhausted::Discard),
    };
    let on_lag = match settings.on_lag() {
        command::OnFull::Unspecified => None,
        command::OnFull::Reject => Some(OnFull::Reject),
        command::OnFull::DropOldest => Some(OnFull::DropOldest),
    };
    SubscriptionSettings {
        order,
        lease: non_zero_ms(settings.lease_ms),
        backoff: non_zero_ms(settings.backoff_first_ms).zip(non_zero_ms(settings.backoff_last_ms)),
        jitter_percent: settings
            .jitter_percent
            .and_then(|percent| u8::try_from(percent).ok()),
        max_attempts: non_zero(settings.max_attempts),
        on_exhausted,
        max_deaths: non_zero(settings.max_deaths),
        per_key_inflight: non_zero(settings.per_key_inflight),
        auto_ack: settings.auto_ack,
        max_lag: non_zero(settings.max_lag),
        on_lag,
        filter: None,
        forward: Forward::default(),
    }
}

pub(super) fn same_listing(given: &[QueueInfo], expected: &Listing) -> bool {
    given.len() == expected.len()
        && given
            .iter()
            .zip(expected)
            .all(|(given, (name, (settings, created_at_ms)))| {
                given.name == *name
                    && given.created_at_ms == *created_at_ms
                    && same_settings(given, settings.as_ref())
            })
}
