//! A subscription's rate and concurrency limits, and how long it keeps statuses.

use std::time::Duration;

use quorate_proto::v1;
use quorate_terms::limits::{NAME_BYTES_MAX, RATE_MAX, RATE_PERIOD_MS_MAX, TTL_MS_MAX};

use super::DeliveryOrder;
use crate::error::Error;

/// Options of a subscription; see
/// [`Subscriptions::set_options`](crate::Subscriptions::set_options). The cluster enforces the
/// limits across all consumers.
///
/// ```
/// use std::time::Duration;
/// use quorate_client::SubscriptionOptions;
///
/// let options = SubscriptionOptions::default()
///     .keep_status(Duration::from_secs(86_400))
///     .rate(100, Duration::from_secs(60))
///     .limit_per("tenant");
/// assert_eq!(options.rate, 100);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SubscriptionOptions {
    /// How long the status of a finished message with an id is kept; zero keeps none.
    pub keep_status: Duration,
    /// Maximum deliveries per `rate_period`; 0 means no limit.
    pub rate: u32,
    /// The period that `rate` refers to. Requires `rate`. Zero means one second.
    pub rate_period: Duration,
    /// Maximum burst of deliveries after an idle time. Requires `rate`. 0 means as many as `rate`
    /// allows in 100 ms, but at least 1.
    pub burst: u32,
    /// Maximum messages leased at the same time; 0 means no limit.
    pub max_concurrency: u32,
    /// Unless empty, the limits apply to each value of this header instead of the whole
    /// subscription.
    pub limit_per: String,
}

impl SubscriptionOptions {
    /// Keeps the status and result of each finished message with an id for this long.
    #[must_use]
    pub fn keep_status(self, keep_status: Duration) -> Self {
        Self {
            keep_status,
            ..self
        }
    }

    /// Delivers at most `rate` messages per `rate_period`.
    #[must_use]
    pub fn rate(self, rate: u32, rate_period: Duration) -> Self {
        Self {
            rate,
            rate_period,
            ..self
        }
    }

    /// Lets the rate limit deliver this many messages at once after an idle time.
    #[must_use]
    pub fn burst(self, burst: u32) -> Self {
        Self { burst, ..self }
    }

    /// Leases at most this many messages at the same time.
    #[must_use]
    pub fn max_concurrency(self, max_concurrency: u32) -> Self {
        Self {
            max_concurrency,
            ..self
        }
    }

    /// Applies the limits to each value of a header, such as a tenant.
    #[must_use]
    pub fn limit_per(self, header: impl Into<String>) -> Self {
        Self {
            limit_per: header.into(),
            ..self
        }
    }

    /// Runs the server's checks locally. Call it before creating a subscription. Otherwise the
    /// server may create the subscription and then refuse its options.
    ///
    /// # Errors
    /// [`Error::Config`], which names the option.
    pub fn validate(&self, order: DeliveryOrder) -> Result<(), Error> {
        let v1::SubscriptionOptions {
            keep_status_ms,
            rate,
            rate_period_ms,
            burst,
            ..
        } = self.to_wire();
        let problem = match &*self.limit_per {
            _ if keep_status_ms > TTL_MS_MAX => "keep_status must be at most 10 years".into(),
            _ if rate.max(burst) > RATE_MAX => format!("rate and burst must be at most {RATE_MAX}"),
            _ if rate_period_ms > RATE_PERIOD_MS_MAX => {
                "rate_period must be at most 31 days".into()
            }
            _ if rate == 0 && (burst != 0 || rate_period_ms != 0) => {
                "burst and rate_period require a rate".into()
            }
            "" => return Ok(()),
            header if header.len() > NAME_BYTES_MAX => {
                format!("limit_per must be at most {NAME_BYTES_MAX} bytes")
            }
            _ if order == DeliveryOrder::Total => {
                "limit_per cannot be combined with total order".into()
            }
            _ if rate == 0 && self.max_concurrency == 0 => {
                "limit_per requires a rate or max_concurrency".into()
            }
            _ => return Ok(()),
        };
        Err(Error::Config(problem))
    }

    pub(crate) fn to_wire(&self) -> v1::SubscriptionOptions {
        let ms =
            |time: Duration| u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        let Self {
            keep_status,
            rate,
            rate_period,
            burst,
            max_concurrency,
            limit_per,
        } = self.clone();
        let keep_status_ms = ms(keep_status);
        let rate_period_ms = ms(rate_period);
        v1::SubscriptionOptions {
            keep_status_ms,
            rate,
            rate_period_ms,
            burst,
            max_concurrency,
            limit_per,
        }
    }

    pub(crate) fn from_wire(wire: v1::SubscriptionOptions) -> Self {
        let v1::SubscriptionOptions {
            keep_status_ms,
            rate,
            rate_period_ms,
            burst,
            max_concurrency,
            limit_per,
        } = wire;
        let [keep_status, rate_period] =
            [keep_status_ms, rate_period_ms].map(Duration::from_millis);
        Self {
            keep_status,
            rate,
            rate_period,
            burst,
            max_concurrency,
            limit_per,
        }
    }
}
