//! Converts queue and subscription settings between protobuf and internal types.

use quorate_machine::command::{
    self, Filter, Forward, Order, QueueSettings, Retain, Settings, Start, StartKind,
};
use quorate_machine::message::Header;
use quorate_proto::v1;
use quorate_proto::v1::start::Start as From;

use super::status::Failure;

/// Converts between the numbers of a stored enum and of its protobuf counterpart.
trait Choice {
    fn from_wire(field: &'static str, number: i32) -> Result<i32, Failure>;
    fn to_wire(self) -> i32;
}

macro_rules! choice {
    ($name:ident: $($variant:ident),*; $known:literal) => {
        impl Choice for command::$name {
            fn from_wire(field: &'static str, number: i32) -> Result<i32, Failure> {
                match v1::$name::try_from(number) {
                    Ok(v1::$name::Unspecified) => Ok(Self::Unspecified.into()),
                    $(Ok(v1::$name::$variant) => Ok(Self::$variant.into()),)*
                    Err(_) => Err(Failure::not_known(field, $known)),
                }
            }

            fn to_wire(self) -> i32 {
                match self {
                    Self::Unspecified => v1::$name::Unspecified.into(),
                    $(Self::$variant => v1::$name::$variant.into(),)*
                }
            }
        }
    };
}

// generated: grpc choice
choice!(Order: None, Key, Total; "none, key, total");
choice!(OnExhausted: Park, ParkKey, Block, Discard; "park, park-key, block, discard");
choice!(OnFull: Reject, DropOldest; "reject, drop-oldest");
choice!(Compression: None, Lz4, Zstd; "none, lz4, zstd");
// end generated

/// Converts a subscription's settings, filter and forward rules. `None` means all defaults.
pub fn settings_in(
    settings: Option<v1::SubscriptionSettings>,
) -> Result<(Settings, Option<Filter>, Forward), Failure> {
    let settings = settings.unwrap_or_default();
    let found = Settings {
        // generated: grpc-in subscription ..on_lag
        order: command::Order::from_wire("order", settings.order)?,
        lease_ms: settings.lease_ms,
        jitter_percent: settings.jitter_percent,
        max_attempts: settings.max_attempts,
        on_exhausted: command::OnExhausted::from_wire("on_exhausted", settings.on_exhausted)?,
        max_deaths: settings.max_deaths,
        per_key_inflight: settings.per_key_inflight,
        auto_ack: settings.auto_ack,
        max_lag: settings.max_lag,
        on_lag: command::OnFull::from_wire("on_lag", settings.on_lag)?,
        // end generated
        backoff_first_ms: settings.backoff_first_ms,
        backoff_last_ms: settings.backoff_last_ms,
    };
    let v1::Forward {
        exhausted,
        parked,
        expired,
        dropped,
    } = settings.forward.unwrap_or_default();
    let forward = Forward {
        exhausted,
        parked,
        expired,
        dropped,
    };
    Ok((found, settings.filter.map(filter_in), forward))
}

/// Converts a subscription's settings to their wire form.
pub fn settings_out(
    settings: &Settings,
    filter: Option<Filter>,
    forward: Forward,
) -> v1::SubscriptionSettings {
    let some = forward != Forward::default();
    let Forward {
        exhausted,
        parked,
        expired,
        dropped,
    } = forward;
    v1::SubscriptionSettings {
        order: order_out(settings).into(),
        // generated: grpc-out subscription lease..on_lag
        lease_ms: settings.lease_ms,
        jitter_percent: settings.jitter_percent,
        max_attempts: settings.max_attempts,
        on_exhausted: settings.on_exhausted().to_wire(),
        max_deaths: settings.max_deaths,
        per_key_inflight: settings.per_key_inflight,
        auto_ack: settings.auto_ack,
        max_lag: settings.max_lag,
        on_lag: settings.on_lag().to_wire(),
        // end generated
        backoff_first_ms: settings.backoff_first_ms,
        backoff_last_ms: settings.backoff_last_ms,
        filter: filter.map(filter_out),
        forward: some.then_some(v1::Forward {
            exhausted,
            parked,
            expired,
            dropped,
        }),
    }
}

/// The order of a subscription.
pub fn order_out(settings: &Settings) -> v1::Order {
    match settings.order() {
        Order::Total => v1::Order::Total,
        Order::Key => v1::Order::Key,
        Order::None | Order::Unspecified => v1::Order::None,
    }
}

/// Converts a subscription's filter.
pub fn filter_in(filter: v1::Filter) -> Filter {
    let headers = filter.headers.into_iter().map(|h| Header {
        name: h.name,
        value: h.value,
    });
    Filter {
        subject: filter.subject,
        headers: headers.collect(),
    }
}

fn filter_out(filter: Filter) -> v1::Filter {
    let headers = filter.headers.into_iter().map(|h| v1::Header {
        name: h.name,
        value: h.value,
    });
    v1::Filter {
        subject: filter.subject,
        headers: headers.collect(),
    }
}

/// Converts a queue's own settings and its routes. `None` means all defaults.
pub fn queue_in(
    settings: Option<v1::QueueSettings>,
) -> Result<(QueueSettings, Vec<String>), Failure> {
    let settings = settings.unwrap_or_default();
    let stored = QueueSettings {
        // generated: grpc-in queue
        ttl_ms: settings.ttl_ms,
        priorities: settings.priorities,
        max_length: settings.max_length,
        max_bytes: settings.max_bytes,
        on_full: command::OnFull::from_wire("on_full", settings.on_full)?,
        trace_bytes: settings.trace_bytes,
        compression: command::Compression::from_wire("compression", settings.compression)?,
        workflow: settings.workflow,
        keep_runs_ms: settings.keep_runs_ms,
        journal_entries: settings.journal_entries,
        journal_bytes: settings.journal_bytes,
        schema_id: settings.schema_id,
        schema_prefix: settings.schema_prefix,
        // end generated
        retain: retain_in(settings.retain.unwrap_or_default()),
    };
    Ok((stored, settings.routes))
}

/// Converts a queue's settings to their wire form.
pub fn queue_out(settings: &QueueSettings, routes: Vec<String>) -> v1::QueueSettings {
    v1::QueueSettings {
        // generated: grpc-out queue
        ttl_ms: settings.ttl_ms,
        priorities: settings.priorities,
        max_length: settings.max_length,
        max_bytes: settings.max_bytes,
        on_full: settings.on_full().to_wire(),
        trace_bytes: settings.trace_bytes,
        compression: settings.compression().to_wire(),
        workflow: settings.workflow,
        keep_runs_ms: settings.keep_runs_ms,
        journal_entries: settings.journal_entries,
        journal_bytes: settings.journal_bytes,
        schema_id: settings.schema_id,
        schema_prefix: settings.schema_prefix,
        // end generated
        retain: Some(retain_out(settings.retain)),
        routes,
    }
}

fn retain_in(retain: v1::Retain) -> Retain {
    let v1::Retain {
        until_done,
        for_ms,
        bytes,
        count,
        latest_per_key,
    } = retain;
    Retain {
        until_done,
        for_ms,
        bytes,
        count,
        latest_per_key,
    }
}

fn retain_out(retain: Retain) -> v1::Retain {
    let Retain {
        until_done,
        for_ms,
        bytes,
        count,
        latest_per_key,
    } = retain;
    v1::Retain {
        until_done,
        for_ms,
        bytes,
        count,
        latest_per_key,
    }
}

/// Converts a subscription's start. `None` means the earliest message.
pub fn start_in(start: Option<v1::Start>) -> Start {
    let (kind, at) = match start.and_then(|start| start.start) {
        None | Some(From::Earliest(_)) => (StartKind::Earliest, 0),
        Some(From::Latest(_)) => (StartKind::Latest, 0),
        Some(From::Position(position)) => (StartKind::Position, position),
        Some(From::TimeMs(time_ms)) => (StartKind::Time, time_ms),
    };
    Start {
        kind: kind.into(),
        at,
    }
}
