//! The settings of queues and subscriptions. Absent fields take the server's default.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quorate_client as client;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::wire::{Big, Blob, Millis, duration, headers, snake_case};

/// Declares a deserializable mirror of a client enum.
macro_rules! choices {
    ($name:ident: $($variant:ident),*) => {
        #[derive(Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum $name { $($variant),* }

        impl From<$name> for client::$name {
            fn from(choice: $name) -> Self {
                match choice { $($name::$variant => Self::$variant),* }
            }
        }
    };
}

// generated: binding choice
choices!(DeliveryOrder: None, Key, Total);
choices!(OnExhausted: Park, ParkKey, Block, Discard);
choices!(OnFull: Reject, DropOldest);
choices!(Compression: None, Lz4, Zstd);
// end generated

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Queue {
    // generated: binding-fields queue
    ttl_ms: Option<Millis>,
    priorities: Option<bool>,
    max_length: Option<u64>,
    max_bytes: Option<u64>,
    on_full: Option<OnFull>,
    trace_bytes: Option<u64>,
    compression: Option<Compression>,
    workflow: Option<bool>,
    keep_runs_ms: Option<Millis>,
    journal_entries: Option<u64>,
    journal_bytes: Option<u64>,
    schema_id: Option<u64>,
    schema_prefix: Option<bool>,
    // end generated
    retain: Retain,
    routes: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Retain {
    until_done: bool,
    age_ms: Option<Millis>,
    bytes: Option<u64>,
    count: Option<u64>,
    latest_per_key: bool,
}

impl Queue {
    /// Replaces the queue's own settings in `spec`.
    pub(crate) fn apply_to(self, mut spec: client::QueueSpec) -> client::QueueSpec {
        // generated: binding-in queue
        spec.ttl = duration(self.ttl_ms);
        spec.priorities = self.priorities;
        spec.max_length = self.max_length;
        spec.max_bytes = self.max_bytes;
        spec.on_full = self.on_full.map(Into::into);
        spec.trace_bytes = self.trace_bytes;
        spec.compression = self.compression.map(Into::into);
        spec.workflow = self.workflow;
        spec.keep_runs = duration(self.keep_runs_ms);
        spec.journal_entries = self.journal_entries;
        spec.journal_bytes = self.journal_bytes;
        spec.schema_id = self.schema_id;
        spec.schema_prefix = self.schema_prefix;
        // end generated
        spec.routes = self.routes;
        spec.retain(client::Retain {
            until_done: self.retain.until_done,
            age: duration(self.retain.age_ms),
            bytes: self.retain.bytes,
            count: self.retain.count,
            latest_per_key: self.retain.latest_per_key,
        })
    }

    /// Serializes `spec` in the JSON form that this type is parsed from.
    pub(crate) fn json(spec: &client::QueueSpec) -> Value {
        let retain = json!({
            "until_done": spec.retain.until_done,
            "age_ms": spec.retain.age.map(ms),
            "bytes": spec.retain.bytes,
            "count": spec.retain.count,
            "latest_per_key": spec.retain.latest_per_key,
        });
        let mut all = json!({ "retain": retain, "routes": spec.routes });
        // generated: binding-out queue
        all["ttl_ms"] = spec.ttl.map(ms).into();
        all["priorities"] = spec.priorities.unwrap_or_default().into();
        all["max_length"] = spec.max_length.into();
        all["max_bytes"] = spec.max_bytes.into();
        all["on_full"] = spec.on_full.map(snake_case).into();
        all["trace_bytes"] = spec.trace_bytes.into();
        if let Some(value) = spec.compression.filter(is_not_default).map(snake_case) {
            all["compression"] = value.into();
        }
        if let Some(value) = spec.workflow.filter(is_not_default) {
            all["workflow"] = value.into();
        }
        if let Some(value) = spec.keep_runs.filter(is_not_default).map(ms) {
            all["keep_runs_ms"] = value.into();
        }
        if let Some(value) = spec.journal_entries.filter(is_not_default) {
            all["journal_entries"] = value.into();
        }
        if let Some(value) = spec.journal_bytes.filter(is_not_default) {
            all["journal_bytes"] = value.into();
        }
        if let Some(value) = spec.schema_id.filter(is_not_default) {
            all["schema_id"] = value.into();
        }
        if let Some(value) = spec.schema_prefix.filter(is_not_default) {
            all["schema_prefix"] = value.into();
        }
        // end generated
        all
    }
}

fn is_not_default<T: Default + PartialEq>(value: &T) -> bool {
    *value != T::default()
}

pub(crate) fn ms(time: Duration) -> u64 {
    time.as_millis() as u64
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Subscription {
    order: Option<DeliveryOrder>,
    lease_ms: Option<Millis>,
    /// The initial and the maximum backoff.
    backoff_ms: Option<(Millis, Millis)>,
    jitter_percent: Option<u8>,
    max_attempts: Option<u32>,
    on_exhausted: Option<OnExhausted>,
    max_deaths: Option<u32>,
    per_key_inflight: Option<u32>,
    auto_ack: bool,
    max_lag: Option<u64>,
    on_lag: Option<OnFull>,
    filter: Option<Filter>,
    forward: Forward,
    keep_status_ms: Option<Millis>,
    rate: u32,
    rate_period_ms: Option<Millis>,
    burst: u32,
    max_concurrency: u32,
    limit_per: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Filter {
    subject: String,
    headers: Vec<(String, Blob)>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Forward {
    exhausted: Option<String>,
    parked: Option<String>,
    expired: Option<String>,
    dropped: Option<String>,
}

impl Subscription {
    pub(crate) fn options(&self) -> client::SubscriptionOptions {
        client::SubscriptionOptions::default()
            .keep_status(duration(self.keep_status_ms).unwrap_or_default())
            .rate(self.rate, duration(self.rate_period_ms).unwrap_or_default())
            .burst(self.burst)
            .max_concurrency(self.max_concurrency)
            .limit_per(&self.limit_per)
    }

    pub(crate) fn settings(
        self,
        data: &Bytes,
    ) -> Result<client::SubscriptionSettings, client::Error> {
        let Forward {
            exhausted,
            parked,
            expired,
            dropped,
        } = self.forward;
        Ok(client::SubscriptionSettings {
            order: self.order.map(Into::into).unwrap_or_default(),
            lease: duration(self.lease_ms),
            backoff: self.backoff_ms.map(|(first, longest)| (first.0, longest.0)),
            jitter_percent: self.jitter_percent,
            max_attempts: self.max_attempts,
            on_exhausted: self.on_exhausted.map(Into::into),
            max_deaths: self.max_deaths,
            per_key_inflight: self.per_key_inflight,
            auto_ack: self.auto_ack,
            max_lag: self.max_lag,
            on_lag: self.on_lag.map(Into::into),
            filter: self
                .filter
                .map(|filter| filter.into_client_filter(data))
                .transpose()?,
            forward: client::Forward {
                exhausted,
                parked,
                expired,
                dropped,
            },
        })
    }
}

/// Selects parked messages. An absent field matches every message.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Selector {
    from_position: Big,
    to_position: Big,
    key: Option<Blob>,
    filter: Option<Filter>,
}

impl Selector {
    pub(crate) fn selector(self, data: &Bytes) -> Result<client::Selector, client::Error> {
        Ok(client::Selector {
            from_position: self.from_position.0,
            to_position: self.to_position.0,
            key: self.key.map(|key| key.bytes(data)).transpose()?,
            filter: self
                .filter
                .map(|filter| filter.into_client_filter(data))
                .transpose()?,
        })
    }
}

impl Filter {
    fn into_client_filter(self, data: &Bytes) -> Result<client::Filter, client::Error> {
        Ok(client::Filter {
            subject: self.subject,
            headers: headers(self.headers, data)?,
        })
    }
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Start {
    #[default]
    Earliest,
    Latest,
    Position(Big),
    TimeMs(Millis),
}

impl From<Start> for client::Start {
    fn from(start: Start) -> Self {
        match start {
            Start::Earliest => Self::Earliest,
            Start::Latest => Self::Latest,
            Start::Position(position) => Self::Position(position.0),
            Start::TimeMs(since) => Self::Time(UNIX_EPOCH + since.0),
        }
    }
}
