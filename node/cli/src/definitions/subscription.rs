//! A subscription's entry in a definitions file, and its conversion to and from client settings.

use std::time::Duration;

use quorate_client::{Filter, SubscriptionOptions, SubscriptionSettings};
use quorate_terms::limits::burst_default;
use serde_json::Value;

use super::values::{DeliveryOrder, OnExhausted, OnFull, Span, non_default, section};
use crate::Failure;
use crate::output::json;
use crate::sub::settings::with_defaults;

section! {
    Subscription {
        order: DeliveryOrder,
        lease: Option<Span>,
        backoff: Option<(Span, Span)>,
        jitter: Option<u8>,
        max_attempts: u32,
        on_exhausted: OnExhausted,
        max_deaths: Option<u32>,
        per_key_inflight: Option<u32>,
        auto_ack: bool,
        max_lag: u64,
        on_lag: OnFull,
        filter: String,
        filter_headers: Option<Value>,
        forward: Forward,
        limits: Limits,
    }
}

section! {
    Limits {
        keep_status: Option<Span>,
        rate: u32,
        rate_period: Option<Span>,
        burst: u32,
        max_concurrency: u32,
        limit_per: String,
    }
}

impl Limits {
    /// Omits default values, so that equivalent settings compare equal.
    pub(super) fn of(options: SubscriptionOptions) -> Self {
        let SubscriptionOptions {
            keep_status,
            rate,
            rate_period,
            burst,
            max_concurrency,
            limit_per,
            ..
        } = options;
        let rate_period =
            non_default(rate_period).filter(|period| *period != Duration::from_secs(1));
        Self {
            keep_status: non_default(keep_status).map(Span),
            rate,
            rate_period: rate_period.map(Span),
            burst: if burst == burst_default(rate, rate_period.map_or(1000, crate::units::ms)) {
                0
            } else {
                burst
            },
            max_concurrency,
            limit_per,
        }
    }

    pub(super) fn options(&self) -> SubscriptionOptions {
        let time = |span: Option<Span>| span.map_or(Duration::ZERO, |span| span.0);
        SubscriptionOptions::default()
            .keep_status(time(self.keep_status))
            .rate(self.rate, time(self.rate_period))
            .burst(self.burst)
            .max_concurrency(self.max_concurrency)
            .limit_per(&self.limit_per)
    }
}

section! {
    Forward {
        exhausted: Option<String>,
        parked: Option<String>,
        expired: Option<String>,
        dropped: Option<String>,
    }
}

impl Subscription {
    /// A copy with a workflow's defaults filled in, so that it equals what the cluster reports.
    pub(super) fn of_workflow(&self) -> Self {
        let mut own = self.clone();
        if own.order == DeliveryOrder::default() {
            own.order = DeliveryOrder::Key;
        }
        if own.on_exhausted == OnExhausted::default() {
            own.on_exhausted = OnExhausted::ParkKey;
        }
        if own.max_attempts == 0 {
            own.max_attempts = quorate_terms::workflows::ATTEMPTS_DEFAULT;
        }
        own
    }

    /// Omits default values, so that equivalent settings compare equal.
    pub(super) fn of(settings: SubscriptionSettings) -> Result<Self, Failure> {
        fn omit_default<T: PartialEq>(value: Option<T>, default: Option<T>) -> Option<T> {
            if value == default { None } else { value }
        }
        let default = with_defaults(SubscriptionSettings::default());
        let Filter { subject, headers } = settings.filter.unwrap_or_default();
        let quorate_client::Forward {
            exhausted,
            parked,
            expired,
            dropped,
        } = settings.forward;
        Ok(Self {
            order: settings.order.try_into()?,
            lease: omit_default(settings.lease, default.lease).map(Span),
            backoff: omit_default(settings.backoff, default.backoff)
                .map(|(first, last)| (Span(first), Span(last))),
            jitter: omit_default(settings.jitter_percent, default.jitter_percent),
            max_attempts: settings.max_attempts.unwrap_or(0),
            on_exhausted: settings.on_exhausted.unwrap_or_default().try_into()?,
            max_deaths: omit_default(settings.max_deaths, default.max_deaths),
            per_key_inflight: omit_default(settings.per_key_inflight, default.per_key_inflight),
            auto_ack: settings.auto_ack,
            max_lag: settings.max_lag.unwrap_or(0),
            on_lag: settings.on_lag.unwrap_or_default().try_into()?,
            filter: subject,
            filter_headers: non_default(headers).map(|all| {
                json::headers_to_json(all.iter().map(|(name, value)| (&name[..], &value[..])))
            }),
            forward: Forward {
                exhausted,
                parked,
                expired,
                dropped,
            },
            limits: Limits::default(),
        })
    }

    pub(super) fn settings(&self) -> Result<SubscriptionSettings, Failure> {
        let headers = self
            .filter_headers
            .as_ref()
            .map(json::read_headers)
            .transpose();
        let headers = headers
            .map_err(|why| Failure::usage(why, "correct filter-headers"))?
            .unwrap_or_default();
        let Forward {
            exhausted,
            parked,
            expired,
            dropped,
        } = self.forward.clone();
        Ok(SubscriptionSettings {
            order: self.order.into(),
            lease: self.lease.map(|span| span.0),
            backoff: self.backoff.map(|(first, last)| (first.0, last.0)),
            jitter_percent: self.jitter,
            max_attempts: non_default(self.max_attempts),
            on_exhausted: non_default(self.on_exhausted).map(Into::into),
            max_deaths: self.max_deaths,
            per_key_inflight: self.per_key_inflight,
            auto_ack: self.auto_ack,
            max_lag: non_default(self.max_lag),
            on_lag: non_default(self.on_lag).map(Into::into),
            filter: non_default(Filter {
                subject: self.filter.clone(),
                headers,
            }),
            forward: quorate_client::Forward {
                exhausted,
                parked,
                expired,
                dropped,
            },
        })
    }
}
