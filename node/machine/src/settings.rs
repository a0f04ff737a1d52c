//! Resolves settings: fills in defaults, and rejects out-of-range or conflicting values.

use crate::command::{Compression, OnExhausted, OnFull, Order, QueueSettings, Retain, Settings};
use crate::limits::{
    BACKOFF_FIRST_MS_DEFAULT, BACKOFF_LAST_MS_DEFAULT, BACKOFF_MS_MAX, DEATHS_DEFAULT, DEATHS_MAX,
    DEATHS_MIN, JITTER_PERCENT_DEFAULT, JITTER_PERCENT_MAX, LEASE_MS_DEFAULT, LEASE_MS_MAX,
    LEASE_MS_MIN, PER_KEY_INFLIGHT_MAX, TRACE_BYTES_MAX, TRACE_BYTES_MIN, TTL_MS_MAX,
};
use crate::reply::{Problem, Refusal};

fn invalid<T>(field: &'static str, problem: impl Into<Problem>) -> Result<T, Refusal> {
    Err(Refusal::Invalid {
        field,
        problem: problem.into(),
    })
}

/// Returns `default` for 0, and refuses any other value outside `min..=max`.
pub(crate) fn in_range(
    field: &'static str,
    given: u64,
    default: u64,
    min: u64,
    max: u64,
) -> Result<u64, Refusal> {
    match given {
        0 => Ok(default),
        given if (min..=max).contains(&given) => Ok(given),
        given => Err(Refusal::Invalid {
            field,
            problem: Problem::NotWithin {
                found: given,
                min,
                max,
            },
        }),
    }
}

/// Resolves a subscription's settings. Defaults adapt to explicit values: the default
/// `backoff_last_ms` is raised to a given `backoff_first_ms`, and the default `backoff_first_ms` is
/// lowered to a given `backoff_last_ms`.
pub(crate) fn resolve(given: &Settings) -> Result<Settings, Refusal> {
    let order = match Order::try_from(given.order) {
        Ok(Order::Unspecified) => Order::None,
        Ok(order) => order,
        Err(_) => return invalid("order", format!("unknown value {}", given.order)),
    };
    let lease_ms = in_range(
        "lease_ms",
        given.lease_ms,
        LEASE_MS_DEFAULT,
        LEASE_MS_MIN,
        LEASE_MS_MAX,
    )?;
    let first = given.backoff_first_ms;
    let last = given.backoff_last_ms;
    let first_default = if last == 0 {
        BACKOFF_FIRST_MS_DEFAULT
    } else {
        BACKOFF_FIRST_MS_DEFAULT.min(last)
    };
    let backoff_first_ms = in_range("backoff_first_ms", first, first_default, 1, BACKOFF_MS_MAX)?;
    let last_default = BACKOFF_LAST_MS_DEFAULT.max(backoff_first_ms);
    let backoff_last_ms = in_range("backoff_last_ms", last, last_default, 1, BACKOFF_MS_MAX)?;
    if backoff_first_ms > backoff_last_ms {
        return invalid(
            "backoff_last_ms",
            format!("{backoff_last_ms} is less than backoff_first_ms ({backoff_first_ms})"),
        );
    }
    let jitter_percent = given.jitter_percent.unwrap_or(JITTER_PERCENT_DEFAULT);
    if jitter_percent > JITTER_PERCENT_MAX {
        return invalid(
            "jitter_percent",
            format!("{jitter_percent} exceeds the maximum of {JITTER_PERCENT_MAX}"),
        );
    }
    Ok(Settings {
        order: order.into(),
        lease_ms,
        backoff_first_ms,
        backoff_last_ms,
        jitter_percent: Some(jitter_percent),
        max_attempts: given.max_attempts,
        on_exhausted: resolve_on_exhausted(given, order)?.into(),
        per_key_inflight: resolve_per_key_inflight(given, order)?,
        auto_ack: given.auto_ack,
        max_lag: given.max_lag,
        on_lag: resolve_on_full(
            "on_lag",
            given.on_lag,
            given.max_lag != 0,
            "requires max_lag",
        )?,
        max_deaths: resolve_max_deaths(given.max_deaths)?,
    })
}

fn resolve_max_deaths(given: u32) -> Result<u32, Refusal> {
    let default = DEATHS_DEFAULT.into();
    let min = DEATHS_MIN.into();
    let max = DEATHS_MAX.into();
    // `DEATHS_MAX` fits in a `u32`.
    in_range("max_deaths", given.into(), default, min, max).map(|deaths| deaths as u32)
}

fn resolve_on_exhausted(given: &Settings, order: Order) -> Result<OnExhausted, Refusal> {
    let field = "on_exhausted";
    match (
        OnExhausted::try_from(given.on_exhausted),
        given.max_attempts,
    ) {
        (Err(_), _) => invalid(field, format!("unknown value {}", given.on_exhausted)),
        (Ok(OnExhausted::Unspecified), 0) => Ok(OnExhausted::Unspecified),
        (Ok(_), 0) => invalid(
            field,
            "requires max_attempts; without it, a message is exhausted only by consumer deaths and is parked",
        ),
        (Ok(OnExhausted::ParkKey), _) if order != Order::Key => {
            invalid(field, "park_key requires order key")
        }
        (Ok(OnExhausted::Block), _) if order == Order::None => {
            invalid(field, "block requires order total or key")
        }
        (Ok(OnExhausted::Unspecified), _) => Ok(OnExhausted::Park),
        (Ok(given), _) => Ok(given),
    }
}

fn resolve_per_key_inflight(given: &Settings, order: Order) -> Result<u32, Refusal> {
    match (given.per_key_inflight, order) {
        (0, Order::Key) => Ok(1),
        (most, Order::Key) if most <= PER_KEY_INFLIGHT_MAX => Ok(most),
        (_, Order::Key) => invalid(
            "per_key_inflight",
            format!("must be at most {PER_KEY_INFLIGHT_MAX}"),
        ),
        (0 | 1, _) => Ok(0),
        _ => invalid("per_key_inflight", "requires order key"),
    }
}

/// Resolves a queue's own settings.
pub(crate) fn resolve_queue(given: &QueueSettings) -> Result<QueueSettings, Refusal> {
    if given.ttl_ms > TTL_MS_MAX {
        return invalid("ttl_ms", format!("must be at most {TTL_MS_MAX}"));
    }
    let limited = given.max_length != 0 || given.max_bytes != 0;
    let on_full = resolve_on_full(
        "on_full",
        given.on_full,
        limited,
        "requires max_length or max_bytes",
    )?;
    let retain = resolve_retain(&given.retain)?;
    in_range(
        "trace_bytes",
        given.trace_bytes,
        0,
        TRACE_BYTES_MIN,
        TRACE_BYTES_MAX,
    )?;
    if Compression::try_from(given.compression).is_err() {
        return invalid(
            "compression",
            format!("unknown value {}", given.compression),
        );
    }
    Ok(QueueSettings {
        on_full,
        retain,
        ..*given
    })
}

fn resolve_retain(given: &Retain) -> Result<Retain, Refusal> {
    if given.for_ms > TTL_MS_MAX {
        return invalid(
            "retain",
            format!("the retention time must be at most {TTL_MS_MAX} ms"),
        );
    }
    Ok(Retain {
        until_done: given.until_done || !given.has_bounds(),
        ..*given
    })
}

/// Refuses to change `latest_per_key`, because its index must cover the queue from the first
/// message.
pub(crate) fn check_retain(now: &Retain, given: &Retain) -> Result<(), Refusal> {
    if now.latest_per_key != given.latest_per_key {
        return invalid(
            "retain",
            "latest_per_key cannot be changed after the queue is created",
        );
    }
    Ok(())
}

fn resolve_on_full(
    field: &'static str,
    given: i32,
    limited: bool,
    needs: &str,
) -> Result<i32, Refusal> {
    let meant = match (OnFull::try_from(given), limited) {
        (Err(_), _) => return invalid(field, format!("unknown value {given}")),
        (Ok(OnFull::Unspecified), true) => OnFull::Reject,
        (Ok(OnFull::Unspecified), false) => OnFull::Unspecified,
        (Ok(_), false) => return invalid(field, needs),
        (Ok(meant), true) => meant,
    };
    Ok(meant.into())
}

/// Refuses priorities on a queue with an ordered subscription.
pub(crate) fn check_priorities(
    field: &'static str,
    queue: &QueueSettings,
    order: Order,
) -> Result<(), Refusal> {
    if queue.priorities && order != Order::None {
        return invalid(field, "priorities require order none");
    }
    Ok(())
}
