//! Command-line options for subscription settings, and their text and JSON output.

use std::time::Duration;

use quorate_client::{DeliveryOrder, Filter, Forward, SubscriptionSettings};
use quorate_terms::limits::{
    BACKOFF_FIRST_MS_DEFAULT, BACKOFF_LAST_MS_DEFAULT, DEATHS_DEFAULT, DEATHS_MAX, DEATHS_MIN,
    JITTER_PERCENT_DEFAULT, LEASE_MS_DEFAULT, PER_KEY_INFLIGHT_MAX,
};
use serde_json::{Value, json};

use super::forward::{self, Rule};
use crate::Failure;
use crate::choices::{OnExhaustedArg, OnFullArg, OrderArg};
use crate::units::{duration, ms, parse_duration_range, parse_header};

/// Settings that may be changed later.
#[derive(clap::Args)]
pub(crate) struct SubFlags {
    /// Lease duration (visibility timeout): time to settle a message before it is redelivered,
    /// 100ms to 12h [default: 30s].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    lease: Option<Duration>,
    /// Retry backoff range, from the first delay to the maximum, at most 30d [default: 1s..60s].
    #[arg(long, value_name = "FIRST..LAST", value_parser = parse_duration_range)]
    backoff: Option<(Duration, Duration)>,
    /// Shorten each backoff at random by up to this percentage, 0 to 100 [default: 20].
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    jitter: Option<u8>,
    /// Failed attempts after which a message is exhausted and --on-exhausted applies. 0 means no
    /// limit [default: 0].
    #[arg(long, value_name = "N")]
    max_attempts: Option<u32>,
    /// Action for a message that has exhausted its attempts; requires --max-attempts [default:
    /// park].
    #[arg(long, value_enum)]
    on_exhausted: Option<OnExhaustedArg>,
    /// Poison message limit: a message is exhausted after this many consumers in a row die while
    /// holding it, 3 to 1000000 [default: 5].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(i64::from(DEATHS_MIN)..=i64::from(DEATHS_MAX)))]
    max_deaths: Option<u32>,
    /// Maximum in-flight messages per key, all to the same consumer, 1 to 256; requires --order key
    /// [default: 1].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(PER_KEY_INFLIGHT_MAX)))]
    per_key_inflight: Option<u32>,
    /// Only messages whose subject matches, such as orders.*.created or orders.> [default: all].
    #[arg(long, value_name = "PATTERN")]
    filter: Option<String>,
    /// Only messages with this header; may be repeated.
    #[arg(long, value_name = "K=V", value_parser = parse_header)]
    filter_header: Vec<(String, String)>,
    /// Publish a copy to another queue when a message is exhausted, parked by a consumer, expired
    /// or dropped, such as exhausted,parked=dead. An empty queue name removes the rule. May be
    /// repeated [default: none].
    #[arg(long, value_name = "EVENT,...=QUEUE", value_parser = forward::parse_rule)]
    forward: Vec<Rule>,
    /// Acknowledge messages before sending them, for at-most-once delivery [default: false].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    auto_ack: Option<bool>,
    /// Maximum backlog in messages, so that an abandoned subscription cannot fill the disk. 0 means
    /// no limit [default: 0].
    #[arg(long, value_name = "N")]
    max_lag: Option<u64>,
    /// Overflow policy when the backlog limit is reached; requires --max-lag [default: reject].
    #[arg(long, value_enum)]
    on_lag: Option<OnFullArg>,
    #[command(flatten)]
    pub(crate) limits: super::limits::LimitFlags,
}

impl SubFlags {
    fn filter(&self) -> Filter {
        let headers = self.filter_header.iter();
        Filter {
            subject: self.filter.clone().unwrap_or_default(),
            headers: headers
                .map(|(name, value)| (name.clone(), value.clone().into()))
                .collect(),
        }
    }

    /// Settings of a new subscription.
    pub(crate) fn settings(&self, order: OrderArg) -> Result<SubscriptionSettings, Failure> {
        let filter = self.filter();
        Ok(SubscriptionSettings {
            order: order.into(),
            lease: self.lease,
            backoff: self.backoff,
            jitter_percent: self.jitter,
            max_attempts: self.max_attempts.filter(|limit| *limit != 0),
            on_exhausted: self.on_exhausted.map(Into::into),
            max_deaths: self.max_deaths,
            per_key_inflight: self.per_key_inflight,
            auto_ack: self.auto_ack.unwrap_or(false),
            max_lag: self.max_lag.filter(|limit| *limit != 0),
            on_lag: self.on_lag.map(Into::into),
            filter: (filter != Filter::default()).then_some(filter),
            forward: forward::apply_rules(&self.forward, Forward::default()),
        })
    }

    /// Whether any of these options was given.
    pub(crate) fn is_given(&self) -> bool {
        self.lease.is_some()
            || self.backoff.is_some()
            || self.jitter.is_some()
            || self.max_attempts.is_some()
            || self.on_exhausted.is_some()
            || self.max_deaths.is_some()
            || self.per_key_inflight.is_some()
            || self.filter.is_some()
            || !self.filter_header.is_empty()
            || !self.forward.is_empty()
            || self.auto_ack.is_some()
            || self.max_lag.is_some()
            || self.on_lag.is_some()
            || self.limits.is_given()
    }

    /// Overrides `settings` with the options that were given. Zero removes a limit.
    pub(crate) fn apply_to(&self, settings: &mut SubscriptionSettings) {
        settings.lease = self.lease.or(settings.lease);
        settings.backoff = self.backoff.or(settings.backoff);
        settings.jitter_percent = self.jitter.or(settings.jitter_percent);
        if let Some(limit) = self.max_attempts {
            settings.max_attempts = Some(limit).filter(|limit| *limit != 0);
            settings.on_exhausted = settings.on_exhausted.filter(|_| limit != 0);
        }
        settings.on_exhausted = self.on_exhausted.map(Into::into).or(settings.on_exhausted);
        settings.max_deaths = self.max_deaths.or(settings.max_deaths);
        settings.per_key_inflight = self.per_key_inflight.or(settings.per_key_inflight);
        settings.auto_ack = self.auto_ack.unwrap_or(settings.auto_ack);
        settings.max_lag = self
            .max_lag
            .or(settings.max_lag)
            .filter(|limit| *limit != 0);
        settings.on_lag = self
            .on_lag
            .map(Into::into)
            .or_else(|| settings.on_lag.filter(|_| settings.max_lag.is_some()));
        settings.forward =
            forward::apply_rules(&self.forward, std::mem::take(&mut settings.forward));
        if self.filter.is_some() || !self.filter_header.is_empty() {
            settings.filter = Some(self.filter()); // an empty filter turns filtering off
        }
    }
}

/// Fills in the defaults that the cluster would apply.
pub(crate) fn with_defaults(mut settings: SubscriptionSettings) -> SubscriptionSettings {
    let ms = Duration::from_millis;
    settings.lease.get_or_insert_with(|| ms(LEASE_MS_DEFAULT));
    settings
        .backoff
        .get_or_insert_with(|| (ms(BACKOFF_FIRST_MS_DEFAULT), ms(BACKOFF_LAST_MS_DEFAULT)));
    settings
        .jitter_percent
        .get_or_insert(JITTER_PERCENT_DEFAULT as u8);
    settings.max_deaths.get_or_insert(DEATHS_DEFAULT);
    settings.per_key_inflight.get_or_insert(1);
    settings
}

pub(crate) fn to_json(settings: &SubscriptionSettings) -> Value {
    let (first, last) = settings.backoff.unwrap_or_default();
    let mut object = json!({
        "order": OrderArg::name(settings.order),
        "lease_ms": ms(settings.lease.unwrap_or_default()),
        "backoff_first_ms": ms(first),
        "backoff_last_ms": ms(last),
        "jitter_percent": settings.jitter_percent.unwrap_or(0),
        "max_attempts": settings.max_attempts.unwrap_or(0),
        "max_deaths": settings.max_deaths.unwrap_or(0),
        "auto_ack": settings.auto_ack,
    });
    if settings.max_attempts.is_some() {
        object["on_exhausted"] =
            OnExhaustedArg::name(settings.on_exhausted.unwrap_or_default()).into();
    }
    if let Some(max_lag) = settings.max_lag {
        object["max_lag"] = max_lag.into();
        object["on_lag"] = OnFullArg::name(settings.on_lag.unwrap_or_default()).into();
    }
    if settings.order == DeliveryOrder::Key {
        object["per_key_inflight"] = settings.per_key_inflight.unwrap_or(0).into();
    }
    if let Some(filter) = &settings.filter {
        object["filter"] = filter.subject.clone().into();
        let headers = filter
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), &value[..]));
        object["filter_headers"] = crate::output::json::headers_to_json(headers);
    }
    if settings.forward != Forward::default() {
        object["forward"] = forward::to_json(&settings.forward);
    }
    object
}

pub(crate) fn filter_text(filter: &Filter) -> String {
    let headers = filter
        .headers
        .iter()
        .map(|(name, value)| format!("{name}={}", String::from_utf8_lossy(value)));
    std::iter::once(filter.subject.clone())
        .filter(|s| !s.is_empty())
        .chain(headers)
        .collect::<Vec<_>>()
        .join(" ")
}

pub(crate) fn lease_text(settings: &SubscriptionSettings) -> String {
    humantime::format_duration(settings.lease.unwrap_or_default()).to_string()
}

pub(crate) fn backoff_text(settings: &SubscriptionSettings) -> String {
    let (first, last) = settings.backoff.unwrap_or_default();
    format!(
        "{}..{}",
        humantime::format_duration(first),
        humantime::format_duration(last)
    )
}
