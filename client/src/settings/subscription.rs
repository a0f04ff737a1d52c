//! Subscription settings: ordering, leases, retries and limits.

use std::time::Duration;

use quorate_proto::v1;

use super::forward::Forward;
use super::given::{at_least_one, millis, nonzero, nonzero_duration};
use crate::error::Error;
use crate::select::Filter;

/// Delivery order guaranteed by a subscription.
///
/// ```no_run
/// # use quorate_client::{Error, DeliveryOrder, SubscriptionSettings};
/// # async fn example() -> Result<(), Error> {
/// let settings = SubscriptionSettings { order: DeliveryOrder::Key, ..SubscriptionSettings::default() };
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeliveryOrder {
    /// No ordering guarantee: consumers compete for messages. A requeued message keeps its
    /// position.
    #[default]
    None,
    /// Strict queue order with a single active consumer; no message overtakes an earlier one.
    Total,
    /// Strict order per key. Different keys are processed in parallel by any number of consumers.
    /// Messages without a key are independent of each other.
    Key,
    /// A value unknown to this client version, with its protobuf number. It is sent back unchanged.
    Other(i32),
}

/// Policy for a message that has reached its retry limit.
///
/// ```no_run
/// # use quorate_client::{Error, OnExhausted, DeliveryOrder, SubscriptionSettings};
/// # async fn example() -> Result<(), Error> {
/// let settings = SubscriptionSettings {
///     order: DeliveryOrder::Key,
///     max_attempts: Some(5),
///     on_exhausted: Some(OnExhausted::ParkKey),
///     ..SubscriptionSettings::default()
/// };
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnExhausted {
    /// Parks (dead-letters) the message; later messages continue.
    #[default]
    Park,
    /// Parks the message and all later messages with its key. Requires [`DeliveryOrder::Key`].
    ParkKey,
    /// Parks the message in place, blocking later messages in the same order. Not allowed with
    /// [`DeliveryOrder::None`].
    Block,
    /// Discards the message.
    Discard,
    /// A value unknown to this client version, with its protobuf number. It is sent back unchanged.
    Other(i32),
}

/// Overflow policy for a publish that would exceed a queue or subscription limit.
///
/// ```no_run
/// # use quorate_client::{Error, OnFull, QueueSettings};
/// # async fn example() -> Result<(), Error> {
/// let settings = QueueSettings {
///     max_length: Some(10_000),
///     on_full: Some(OnFull::DropOldest),
///     ..QueueSettings::default()
/// };
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnFull {
    /// Rejects the publish with reason `QUEUE_FULL`.
    #[default]
    Reject,
    /// Drops the oldest messages, even leased ones. A publish is rejected only if a single message
    /// is larger than `max_bytes`.
    DropOldest,
    /// A value unknown to this client version, with its protobuf number. It is sent back unchanged.
    Other(i32),
}

/// Subscription settings. Unset fields use the defaults.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Client, Error, DeliveryOrder, SubscriptionSettings};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let settings = SubscriptionSettings {
///     order: DeliveryOrder::Key,
///     lease: Some(Duration::from_secs(60)),
///     backoff: Some((Duration::from_secs(1), Duration::from_secs(300))),
///     max_attempts: Some(10), // then it is parked
///     ..SubscriptionSettings::default()
/// };
/// client.queues().create("payments", settings).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubscriptionSettings {
    /// Delivery order, fixed at creation. Default [`DeliveryOrder::None`].
    pub order: DeliveryOrder,
    /// Lease duration (visibility timeout), 100 ms to 12 h. Default 30 s.
    pub lease: Option<Duration>,
    /// Initial and maximum retry backoff, at most 30 days. The delay doubles with each failure.
    /// Default 1 s to 60 s.
    pub backoff: Option<(Duration, Duration)>,
    /// Maximum random reduction of a backoff, in percent; 0 to 100. Default 20.
    pub jitter_percent: Option<u8>,
    /// Retry limit: a message is exhausted after this many failed attempts, at least 1. Default:
    /// unlimited.
    pub max_attempts: Option<u32>,
    /// Policy for exhausted messages; requires `max_attempts`. Default [`OnExhausted::Park`].
    pub on_exhausted: Option<OnExhausted>,
    /// Poison message limit: a message is also exhausted after this many consecutive consumers died
    /// while holding it, 3 to 1,000,000. After the second death it is delivered in isolation, so
    /// that other messages are not blamed. Default 5.
    pub max_deaths: Option<u32>,
    /// Maximum number of messages leased at once per key, 1 to 256. Requires [`DeliveryOrder::Key`]
    /// and is fixed at creation. Default 1.
    pub per_key_inflight: Option<u32>,
    /// Acknowledges messages before sending them (at-most-once delivery). A change applies to
    /// consumers that attach afterwards.
    pub auto_ack: bool,
    /// Maximum unfinished messages, at least 1, so that an abandoned subscription cannot fill the
    /// disk. Default: no limit.
    pub max_lag: Option<u64>,
    /// Policy for a publish that would exceed `max_lag`; requires `max_lag`. Default
    /// [`OnFull::Reject`].
    pub on_lag: Option<OnFull>,
    /// Selects the messages to deliver. Default: all messages.
    pub filter: Option<Filter>,
    /// Dead-letter queues for messages that the subscription gives up on. Default: none.
    pub forward: Forward,
}

impl SubscriptionSettings {
    pub(crate) fn to_wire(&self) -> Result<v1::SubscriptionSettings, Error> {
        let (first, last) = self.backoff.unzip();
        Ok(v1::SubscriptionSettings {
            order: self.order.to_wire(),
            lease_ms: millis("lease", self.lease)?,
            backoff_first_ms: millis("backoff", first)?,
            backoff_last_ms: millis("backoff", last)?,
            jitter_percent: self.jitter_percent.map(u32::from),
            max_attempts: at_least_one("max_attempts", self.max_attempts)?,
            on_exhausted: self.on_exhausted.map_or(0, OnExhausted::to_wire),
            per_key_inflight: at_least_one("per_key_inflight", self.per_key_inflight)?,
            max_deaths: at_least_one("max_deaths", self.max_deaths)?,
            auto_ack: self.auto_ack,
            max_lag: at_least_one("max_lag", self.max_lag)?,
            on_lag: self.on_lag.map_or(0, OnFull::to_wire),
            filter: self.filter.as_ref().map(Filter::to_wire),
            forward: self.forward.to_wire(),
        })
    }

    pub(crate) fn from_wire(wire: v1::SubscriptionSettings) -> Self {
        Self {
            order: DeliveryOrder::from_wire(wire.order),
            lease: nonzero_duration(wire.lease_ms),
            backoff: nonzero_duration(wire.backoff_first_ms)
                .zip(nonzero_duration(wire.backoff_last_ms)),
            // The server accepts nothing above 100.
            jitter_percent: wire
                .jitter_percent
                .map(|percent| u8::try_from(percent).unwrap_or(u8::MAX)),
            max_attempts: nonzero(wire.max_attempts),
            on_exhausted: nonzero(wire.on_exhausted).map(OnExhausted::from_wire),
            per_key_inflight: nonzero(wire.per_key_inflight),
            max_deaths: nonzero(wire.max_deaths),
            auto_ack: wire.auto_ack,
            max_lag: nonzero(wire.max_lag),
            on_lag: nonzero(wire.on_lag).map(OnFull::from_wire),
            filter: wire.filter.map(Filter::from_wire),
            forward: wire.forward.map(Forward::from_wire).unwrap_or_default(),
        }
    }
}

impl DeliveryOrder {
    fn to_wire(self) -> i32 {
        match self {
            Self::None => v1::Order::None.into(),
            Self::Total => v1::Order::Total.into(),
            Self::Key => v1::Order::Key.into(),
            Self::Other(number) => number,
        }
    }

    fn from_wire(number: i32) -> Self {
        match v1::Order::try_from(number) {
            Ok(v1::Order::Unspecified | v1::Order::None) => Self::None,
            Ok(v1::Order::Total) => Self::Total,
            Ok(v1::Order::Key) => Self::Key,
            Err(_) => Self::Other(number),
        }
    }
}

impl OnExhausted {
    fn to_wire(self) -> i32 {
        match self {
            Self::Park => v1::OnExhausted::Park.into(),
            Self::ParkKey => v1::OnExhausted::ParkKey.into(),
            Self::Block => v1::OnExhausted::Block.into(),
            Self::Discard => v1::OnExhausted::Discard.into(),
            Self::Other(number) => number,
        }
    }

    fn from_wire(number: i32) -> Self {
        match v1::OnExhausted::try_from(number) {
            Ok(v1::OnExhausted::Unspecified | v1::OnExhausted::Park) => Self::Park,
            Ok(v1::OnExhausted::ParkKey) => Self::ParkKey,
            Ok(v1::OnExhausted::Block) => Self::Block,
            Ok(v1::OnExhausted::Discard) => Self::Discard,
            Err(_) => Self::Other(number),
        }
    }
}

impl OnFull {
    pub(super) fn to_wire(self) -> i32 {
        match self {
            Self::Reject => v1::OnFull::Reject.into(),
            Self::DropOldest => v1::OnFull::DropOldest.into(),
            Self::Other(number) => number,
        }
    }

    pub(super) fn from_wire(number: i32) -> Self {
        match v1::OnFull::try_from(number) {
            Ok(v1::OnFull::Unspecified | v1::OnFull::Reject) => Self::Reject,
            Ok(v1::OnFull::DropOldest) => Self::DropOldest,
            Err(_) => Self::Other(number),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn subscription_settings_round_trip() {
        let wire = v1::SubscriptionSettings {
            order: v1::Order::Key.into(),
            lease_ms: 30_000,
            backoff_first_ms: 1000,
            backoff_last_ms: 60_000,
            jitter_percent: Some(0),
            max_attempts: 5,
            on_exhausted: v1::OnExhausted::ParkKey.into(),
            per_key_inflight: 3,
            auto_ack: true,
            filter: Some(v1::Filter {
                subject: "a.>".into(),
                headers: Vec::new(),
            }),
            max_lag: 7,
            on_lag: 99, // a value from a later version
            max_deaths: 6,
            forward: Some(v1::Forward {
                exhausted: "dead".into(),
                ..v1::Forward::default()
            }),
        };
        let settings = SubscriptionSettings::from_wire(wire.clone());
        assert_eq!(settings.on_lag, Some(OnFull::Other(99)));
        assert_eq!(settings.to_wire().expect("it is valid"), wire);
        let defaults = SubscriptionSettings::from_wire(v1::SubscriptionSettings::default());
        assert_eq!(defaults, SubscriptionSettings::default());
    }

    #[test]
    fn zero_lease_duration_or_zero_max_attempts_is_rejected() {
        for settings in [
            SubscriptionSettings {
                lease: Some(Duration::ZERO),
                ..Default::default()
            },
            SubscriptionSettings {
                max_attempts: Some(0),
                ..Default::default()
            },
        ] {
            assert_matches!(settings.to_wire(), Err(Error::Config(_)), "{settings:?}");
        }
    }
}
