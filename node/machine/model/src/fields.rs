//! The reference model's valid ranges for command fields, and the defaults that replace zero
//! values.

use prost::Message as _;
use quorate_machine::command::{
    Action, Attach, Condition, Filter, OnExhausted, OnFull, OpenProducer, Order, Outcome, Put,
    QueueSettings, Retain, Selector, Settings, SettleRange, Transact,
};
use quorate_machine::limits::{
    BACKOFF_FIRST_MS_DEFAULT, BACKOFF_LAST_MS_DEFAULT, BACKOFF_MS_MAX, CONSUMER_LABEL_BYTES_MAX,
    CREDIT_BYTES_DEFAULT, CREDIT_BYTES_MAX, CREDIT_MAX, FILTER_BYTES_MAX, FILTER_HEADERS_MAX,
    JITTER_PERCENT_DEFAULT, JITTER_PERCENT_MAX, KV_KEY_BYTES_MAX, KV_VALUE_BYTES_MAX,
    LEASE_MS_DEFAULT, LEASE_MS_MAX, LEASE_MS_MIN, NAME_BYTES_MAX, PER_KEY_INFLIGHT_MAX,
    PRODUCER_HOLDER_BYTES, PRODUCER_NAME_BYTES_MAX, PRODUCER_TTL_MS_DEFAULT, PRODUCER_TTL_MS_MAX,
    PRODUCER_TTL_MS_MIN, PUBLISH_BYTES_MAX, ROUTES_MAX, SESSION_NAME_BYTES,
    SESSION_TIMEOUT_MS_DEFAULT, SESSION_TIMEOUT_MS_MAX, SESSION_TIMEOUT_MS_MIN,
    SETTLE_MESSAGES_MAX, SETTLE_RANGES_MAX, SUBJECT_BYTES_MAX, TRANSACTION_MESSAGES_MAX,
    TRANSACTION_PARTS_MAX, TRANSACTIONS_UNACKED_MAX, TTL_MS_MAX,
};
use quorate_machine::reply::Refusal;

use crate::filter::is_pattern;
use crate::naive::invalid;

pub(crate) fn require(holds: bool, field: &'static str) -> Result<(), Refusal> {
    if holds { Ok(()) } else { Err(invalid(field)) }
}

fn number_or_default(
    field: &'static str,
    given: u64,
    default: u64,
    min: u64,
    max: u64,
) -> Result<u64, Refusal> {
    let meant = if given == 0 { default } else { given };
    require((min..=max).contains(&meant), field)?;
    Ok(meant)
}

pub(crate) fn is_name(name: &str) -> bool {
    let first = name
        .chars()
        .next()
        .is_some_and(|first| first.is_ascii_alphanumeric());
    let rest = name
        .chars()
        .all(|one| one.is_ascii_alphanumeric() || ".-_".contains(one));
    first && rest && name.len() <= NAME_BYTES_MAX
}

pub(crate) fn resolve_settings(given: &Settings) -> Result<Settings, Refusal> {
    let order = match Order::try_from(given.order).map_err(|_| invalid("order"))? {
        Order::Unspecified => Order::None,
        order => order,
    };
    let lease_ms = number_or_default(
        "lease_ms",
        given.lease_ms,
        LEASE_MS_DEFAULT,
        LEASE_MS_MIN,
        LEASE_MS_MAX,
    )?;
    let first = given.backoff_first_ms;
    let last = given.backoff_last_ms;
    // Cap the default initial backoff at the maximum backoff, if the command sets one.
    let first_default = match last {
        0 => BACKOFF_FIRST_MS_DEFAULT,
        last => BACKOFF_FIRST_MS_DEFAULT.min(last),
    };
    let first = number_or_default("backoff_first_ms", first, first_default, 1, BACKOFF_MS_MAX)?;
    let last = number_or_default(
        "backoff_last_ms",
        last,
        BACKOFF_LAST_MS_DEFAULT.max(first),
        1,
        BACKOFF_MS_MAX,
    )?;
    require(first <= last, "backoff_last_ms")?;
    let jitter_percent = given.jitter_percent.unwrap_or(JITTER_PERCENT_DEFAULT);
    require(jitter_percent <= JITTER_PERCENT_MAX, "jitter_percent")?;
    let on_exhausted = resolve_on_exhausted(given, order)?;
    let per_key_inflight = match order {
        Order::Key => given.per_key_inflight.max(1),
        _ => 0,
    };
    let is_fine = given.per_key_inflight <= per_key_inflight.max(1)
        && per_key_inflight <= PER_KEY_INFLIGHT_MAX;
    require(is_fine, "per_key_inflight")?;
    Ok(Settings {
        order: order.into(),
        lease_ms,
        backoff_first_ms: first,
        backoff_last_ms: last,
        jitter_percent: Some(jitter_percent),
        max_attempts: given.max_attempts,
        on_exhausted: on_exhausted.into(),
        per_key_inflight,
        auto_ack: given.auto_ack,
        max_lag: given.max_lag,
        on_lag: resolve_on_full("on_lag", given.on_lag, given.max_lag > 0)?.into(),
        max_deaths: number_or_default("max_deaths", given.max_deaths.into(), 5, 3, 1_000_000)?
            as u32,
    })
}

fn resolve_on_exhausted(given: &Settings, order: Order) -> Result<OnExhausted, Refusal> {
    let is_limited = given.max_attempts > 0;
    let on_exhausted =
        OnExhausted::try_from(given.on_exhausted).map_err(|_| invalid("on_exhausted"))?;
    let is_fine = match on_exhausted {
        OnExhausted::Unspecified => true,
        OnExhausted::Park | OnExhausted::Discard => is_limited,
        OnExhausted::ParkKey => is_limited && order == Order::Key,
        OnExhausted::Block => is_limited && order != Order::None,
    };
    require(is_fine, "on_exhausted")?;
    let is_default = on_exhausted == OnExhausted::Unspecified && is_limited;
    Ok(if is_default {
        OnExhausted::Park
    } else {
        on_exhausted
    })
}

pub(crate) fn resolve_queue_settings(given: &QueueSettings) -> Result<QueueSettings, Refusal> {
    require(given.ttl_ms <= TTL_MS_MAX, "ttl_ms")?;
    let has_limit = given.max_length > 0 || given.max_bytes > 0;
    let on_full = resolve_on_full("on_full", given.on_full, has_limit)?.into();
    require(given.retain.for_ms <= TTL_MS_MAX, "retain")?;
    require(
        given.trace_bytes == 0 || (1 << 16..=1 << 30).contains(&given.trace_bytes),
        "trace_bytes",
    )?;
    require((0..=3).contains(&given.compression), "compression")?;
    let Retain {
        for_ms,
        bytes,
        count,
        latest_per_key,
        until_done,
    } = given.retain;
    let is_bounded = latest_per_key || for_ms + bytes.min(1) + count.min(1) > 0;
    let retain = Retain {
        until_done: until_done || !is_bounded,
        ..given.retain
    };
    Ok(QueueSettings {
        on_full,
        retain,
        ..*given
    })
}

/// Fills the settings that a command omits, such as compression and the workflow settings, from the
/// existing queue. The default compression is LZ4.
pub(crate) fn with_omitted_from(
    mut given: QueueSettings,
    existing: &QueueSettings,
) -> QueueSettings {
    if given.workflow.is_none() || given.workflow() == existing.workflow() {
        given.workflow = existing.workflow;
    }
    if given.schema_prefix.is_none() || given.schema_prefix() == existing.schema_prefix() {
        given.schema_prefix = existing.schema_prefix;
    }
    for (given, existing) in [
        (&mut given.schema_id, existing.schema_id),
        (&mut given.keep_runs_ms, existing.keep_runs_ms),
        (&mut given.journal_entries, existing.journal_entries),
        (&mut given.journal_bytes, existing.journal_bytes),
    ] {
        if given.is_none_or(|given| given == existing.unwrap_or(0)) {
            *given = existing;
        }
    }
    let is_same = given.compression == 0 || (given.compression, existing.compression) == (2, 0);
    if is_same {
        QueueSettings {
            compression: existing.compression,
            ..given
        }
    } else {
        given
    }
}

fn resolve_on_full(field: &'static str, given: i32, has_limit: bool) -> Result<OnFull, Refusal> {
    let given = OnFull::try_from(given).map_err(|_| invalid(field))?;
    require(has_limit || given == OnFull::Unspecified, field)?;
    let is_default = has_limit && given == OnFull::Unspecified;
    Ok(if is_default { OnFull::Reject } else { given })
}

/// Validates a subscription's message filter. A filter without conditions becomes `None`.
pub(crate) fn resolve_filter(given: Option<&Filter>) -> Result<Option<Filter>, Refusal> {
    let Some(filter) = given else { return Ok(None) };
    let is_fine = filter.subject.len() <= SUBJECT_BYTES_MAX
        && is_pattern(&filter.subject)
        && filter.headers.len() <= FILTER_HEADERS_MAX
        && filter.headers.iter().all(|header| !header.name.is_empty())
        && filter.encoded_len() <= FILTER_BYTES_MAX;
    require(is_fine, "filter")?;
    let has_a_condition = !filter.subject.is_empty() || !filter.headers.is_empty();
    Ok(has_a_condition.then(|| filter.clone()))
}

/// Checks the revision that a command expects against the current one. 0 matches any revision.
pub(crate) fn check_revision(given: u64, current: u64) -> Result<(), Refusal> {
    if given == 0 || given == current {
        Ok(())
    } else {
        Err(Refusal::RevisionChanged { given, current })
    }
}

pub(crate) fn parse_action(given: i32) -> Result<Action, Refusal> {
    let action = Action::try_from(given).unwrap_or(Action::Unspecified);
    require(action != Action::Unspecified, "action")?;
    Ok(action)
}

pub(crate) fn resolve_selector(given: &Selector) -> Result<Selector, Refusal> {
    require(
        given.to_position == 0 || given.from_position <= given.to_position,
        "selector",
    )?;
    Ok(Selector {
        filter: resolve_filter(given.filter.as_ref())?,
        ..given.clone()
    })
}

/// Validates the command, and returns the session's TTL.
pub(crate) fn check_open_producer(command: &OpenProducer) -> Result<u64, Refusal> {
    require(
        (1..=PRODUCER_NAME_BYTES_MAX).contains(&command.session.len()),
        "session",
    )?;
    require(command.holder.len() == PRODUCER_HOLDER_BYTES, "holder")?;
    number_or_default(
        "ttl_ms",
        command.ttl_ms,
        PRODUCER_TTL_MS_DEFAULT,
        PRODUCER_TTL_MS_MIN,
        PRODUCER_TTL_MS_MAX,
    )
}

pub(crate) fn check_routes(routes: &[String]) -> Result<(), Refusal> {
    let is_one =
        |route: &String| !route.is_empty() && route.len() <= SUBJECT_BYTES_MAX && is_pattern(route);
    let mut each = routes.to_vec();
    each.sort();
    each.dedup();
    require(
        routes.len() <= ROUTES_MAX && routes.iter().all(is_one) && each.len() == routes.len(),
        "routes",
    )
}

/// Validates a transaction's sequence number in its session.
pub(crate) fn check_seq(given: u64, acked: u64) -> Result<(), Refusal> {
    if given <= acked {
        return Err(Refusal::ReceiptForgotten { given, acked });
    }
    let limit = TRANSACTIONS_UNACKED_MAX;
    let what = "transactions without an acknowledged receipt";
    if given - acked > limit {
        Err(Refusal::LimitReached { what, limit })
    } else {
        Ok(())
    }
}

/// Validates a transaction's size.
pub(crate) fn check_transaction_size(given: &Transact) -> Result<(), Refusal> {
    let limit = TRANSACTION_PARTS_MAX;
    let held = given.require.iter().map(|one| match &one.condition {
        Some(Condition::Held(leases)) => u64::from(leases.count),
        _ => 0,
    });
    require(
        given.require.len() <= limit && held.sum::<u64>() <= SETTLE_MESSAGES_MAX,
        "require",
    )?;
    let settled: u64 = given
        .settle
        .iter()
        .map(|lease| u64::from(lease.range.count))
        .sum();
    require(
        given.settle.len() <= SETTLE_RANGES_MAX && settled <= SETTLE_MESSAGES_MAX,
        "settle",
    )?;
    require(given.cancel.len() <= limit, "cancel")?;
    require(given.take_parked.len() <= limit, "take_parked")?;
    let messages: usize = given.publish.iter().map(|batch| batch.lengths.len()).sum();
    let bytes: usize = given.publish.iter().map(|batch| batch.messages.len()).sum();
    let is_of_a_size = messages <= TRANSACTION_MESSAGES_MAX && bytes <= PUBLISH_BYTES_MAX;
    require(given.publish.len() <= limit && is_of_a_size, "publish")?;
    require(given.put.len() <= limit, "put")?;
    let taken = given.settle.len() + given.cancel.len() + given.take_parked.len();
    require(given.joins.len() <= limit, "joins")?;
    let written = given.publish.len() + given.put.len() + given.joins.len();
    require(
        given.require.len() + taken + written > 0 || given.record.is_some(),
        "transaction",
    )
}

pub(crate) fn check_key(key: &str) -> Result<(), Refusal> {
    require((1..=KV_KEY_BYTES_MAX).contains(&key.len()), "key")
}

pub(crate) fn check_put(put: &Put) -> Result<(), Refusal> {
    check_key(&put.key)?;
    require(put.value.len() <= KV_VALUE_BYTES_MAX, "value")?;
    require(put.ttl_ms <= TTL_MS_MAX, "ttl_ms")?;
    require(
        !put.delete || put.value.is_empty() && put.ttl_ms == 0,
        "delete",
    )
}

/// Validates concatenated messages against their lengths.
pub(crate) fn check_messages(lengths: &[u32], messages: &[u8]) -> Result<(), Refusal> {
    require(!lengths.is_empty(), "messages")?;
    require(
        lengths.iter().map(|length| *length as usize).sum::<usize>() == messages.len(),
        "lengths",
    )
}

pub(crate) fn check_credit(credit: u32) -> Result<(), Refusal> {
    require(credit <= CREDIT_MAX, "credit")
}

/// Validates the command, and returns the session timeout and the byte credit.
pub(crate) fn check_attach(command: &Attach) -> Result<(u64, u64), Refusal> {
    require(command.session.len() == SESSION_NAME_BYTES, "session")?;
    require(command.name.len() <= CONSUMER_LABEL_BYTES_MAX, "name")?;
    check_credit(command.credit)?;
    let bytes = number_or_default(
        "credit_bytes",
        command.credit_bytes,
        CREDIT_BYTES_DEFAULT,
        1,
        CREDIT_BYTES_MAX,
    )?;
    let timeout_ms = number_or_default(
        "session_timeout_ms",
        command.session_timeout_ms,
        SESSION_TIMEOUT_MS_DEFAULT,
        SESSION_TIMEOUT_MS_MIN,
        SESSION_TIMEOUT_MS_MAX,
    )?;
    Ok((timeout_ms, bytes))
}

/// Validates a settle range against the command's list of reasons.
pub(crate) fn check_settle_range(range: &SettleRange, reasons: &[String]) -> Result<(), Refusal> {
    let outcome = Outcome::try_from(range.outcome).unwrap_or(Outcome::Unspecified);
    let count = u64::from(range.count);
    require(outcome != Outcome::Unspecified, "outcome")?;
    require(count > 0, "count")?;
    require(
        range.first_position.checked_add(count).is_some(),
        "first_position",
    )?;
    require(
        range.first_token.checked_add(count).is_some(),
        "first_token",
    )?;
    let longest_ms = match outcome {
        Outcome::Retry | Outcome::Release => BACKOFF_MS_MAX,
        Outcome::Extend => LEASE_MS_MAX,
        _ => 0,
    };
    let too_short = outcome == Outcome::Extend && (1..LEASE_MS_MIN).contains(&range.delay_ms);
    require(range.delay_ms <= longest_ms && !too_short, "delay_ms")?;
    if range.reason == 0 || !matches!(outcome, Outcome::Retry | Outcome::Park) {
        return Ok(()); // the reason is absent or ignored
    }
    let reason = reasons.get(range.reason as usize - 1);
    require(reason.is_some(), "reason")
}

pub(crate) fn is_queue_name(name: &str) -> bool {
    let is_reserved = [".", "..", "$exchanges"].contains(&name);
    let is_padded = name.starts_with(' ') || name.ends_with(' ');
    (1..=240).contains(&name.len())
        && !is_reserved
        && !is_padded
        && !name.chars().any(char::is_control)
}
