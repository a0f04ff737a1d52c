//! Queue settings and retention policies.

use std::time::Duration;

use quorate_proto::v1;

use super::given::{at_least_one, millis, nonzero, nonzero_duration};
use super::spec::QueueSpec;
use super::subscription::{OnFull, SubscriptionSettings};
use crate::error::Error;

/// Queue settings. Unset fields use the defaults. Newer settings exist only in [`QueueSpec`].
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Client, Error, QueueSettings};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let settings = QueueSettings {
///     ttl: Some(Duration::from_secs(3600)),
///     max_length: Some(1_000_000),
///     routes: vec!["orders.*.created".into()],
///     ..QueueSettings::default()
/// };
/// client.queues().create("orders", settings).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueSettings {
    /// Time to live for messages without their own, counted from when they become due; at most 10
    /// years. Default: no expiry.
    pub ttl: Option<Duration>,
    /// Enables message priorities. Cannot be combined with ordered subscriptions.
    pub priorities: bool,
    /// Maximum unfinished messages in any one subscription, at least 1. Default: no limit.
    pub max_length: Option<u64>,
    /// Maximum encoded bytes of unfinished messages in any one subscription, at least 1. Default:
    /// no limit.
    pub max_bytes: Option<u64>,
    /// Policy for a publish that would exceed `max_length` or `max_bytes`; requires one of them.
    /// Default [`OnFull::Reject`].
    pub on_full: Option<OnFull>,
    /// Retention policy. By default, messages are kept until every subscription is done with them.
    /// A time, size or count rule without `until_done` also drops unread messages.
    pub retain: Retain,
    /// Subject patterns bound to the queue, such as `orders.*.created` or `orders.>`; at most 16.
    /// The queue receives messages published by [`crate::Transaction::route`] whose subject matches
    /// one of them.
    pub routes: Vec<String>,
    /// Size limit of the message history for [`crate::Queues::trace`], 64 KiB to 1 GiB. The oldest
    /// events are dropped first. Default: tracing is disabled.
    pub trace_bytes: Option<u64>,
}

/// Settings for a new queue and its `default` subscription. Converts from [`QueueSettings`] or
/// [`SubscriptionSettings`], with defaults for the other.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Client, Error, NewQueue, DeliveryOrder, QueueSettings, SubscriptionSettings};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let new = NewQueue {
///     settings: QueueSettings { max_length: Some(1_000_000), ..QueueSettings::default() },
///     default_subscription: SubscriptionSettings { order: DeliveryOrder::Key, ..Default::default() },
/// };
/// client.queues().create("payments", new).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewQueue {
    /// Queue-level settings.
    pub settings: QueueSettings,
    /// Settings of the `default` subscription.
    pub default_subscription: SubscriptionSettings,
}

impl From<QueueSettings> for NewQueue {
    fn from(settings: QueueSettings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }
}

impl From<SubscriptionSettings> for NewQueue {
    fn from(default_subscription: SubscriptionSettings) -> Self {
        Self {
            default_subscription,
            ..Self::default()
        }
    }
}

/// A queue's retention policy. It applies to whole publish batches. Every field except `until_done`
/// is a limit, and a batch is deleted once it exceeds any limit that is set. With no limits, the
/// policy is `until_done`.
///
/// **A time, size or count limit alone also drops unread and leased messages.** Set `until_done` as
/// well to keep them.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Error, Retain};
/// # async fn example() -> Result<(), Error> {
/// let week = Duration::from_secs(7 * 24 * 3600);
/// let log = Retain::for_time(week); // even if it is unread
/// let replayable = Retain { until_done: true, age: Some(week), ..Retain::default() };
/// # Ok(())
/// # }
/// ```
#[doc(alias = "Retention")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retain {
    /// Never deletes a message until every subscription is done with it. Finished messages are then
    /// kept for replay while within the limits. If false, a batch is deleted as soon as it exceeds
    /// a limit, even if it is unread or leased.
    pub until_done: bool,
    /// Time limit: keeps a batch for this long after publishing, 1 ms to 10 years.
    pub age: Option<Duration>,
    /// Size limit: keeps a batch until this many encoded bytes have been published after it; at
    /// least 1.
    pub bytes: Option<u64>,
    /// Count limit: keeps a batch until this many messages have been published after it; at
    /// least 1.
    pub count: Option<u64>,
    /// Log compaction: keeps the latest message of each key and rejects messages without a key.
    /// Fixed when the queue is created.
    pub latest_per_key: bool,
}

impl Retain {
    /// Keeps messages until every subscription is done with them.
    pub fn until_done() -> Self {
        Self {
            until_done: true,
            ..Self::default()
        }
    }

    /// Keeps messages for this long, then drops them even if they are unread.
    pub fn for_time(age: Duration) -> Self {
        Self {
            age: Some(age),
            ..Self::default()
        }
    }

    /// Keeps about this many bytes of the newest messages, and drops older ones even if they are
    /// unread.
    pub fn size(bytes: u64) -> Self {
        Self {
            bytes: Some(bytes),
            ..Self::default()
        }
    }

    /// Keeps about this many of the newest messages, and drops older ones even if they are unread.
    pub fn count(count: u64) -> Self {
        Self {
            count: Some(count),
            ..Self::default()
        }
    }

    /// Keeps the latest message of each key, and drops superseded ones even if they are unread.
    pub fn latest_per_key() -> Self {
        Self {
            latest_per_key: true,
            ..Self::default()
        }
    }

    pub(crate) fn encode(self) -> Result<v1::Retain, Error> {
        Ok(v1::Retain {
            until_done: self.until_done,
            for_ms: millis("retain", self.age)?,
            bytes: at_least_one("retain", self.bytes)?,
            count: at_least_one("retain", self.count)?,
            latest_per_key: self.latest_per_key,
        })
    }

    pub(super) fn from_wire(wire: v1::Retain) -> Self {
        Self {
            until_done: wire.until_done,
            age: nonzero_duration(wire.for_ms),
            bytes: nonzero(wire.bytes),
            count: nonzero(wire.count),
            latest_per_key: wire.latest_per_key,
        }
    }
}

impl QueueSettings {
    pub(crate) fn to_wire(&self) -> Result<v1::QueueSettings, Error> {
        QueueSpec::from(self.clone()).to_wire()
    }

    pub(crate) fn from_wire(wire: v1::QueueSettings) -> Self {
        QueueSpec::from_wire(wire).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_settings_round_trip() {
        let retain = v1::Retain {
            until_done: true,
            for_ms: 1,
            bytes: 2,
            count: 3,
            latest_per_key: true,
        };
        let wire = v1::QueueSettings {
            ttl_ms: 5,
            priorities: true,
            max_length: 6,
            max_bytes: 7,
            on_full: v1::OnFull::DropOldest.into(),
            retain: Some(retain),
            routes: vec!["orders.>".into()],
            trace_bytes: 8,
            ..Default::default()
        };
        assert_eq!(
            QueueSettings::from_wire(wire.clone())
                .to_wire()
                .expect("it is valid"),
            wire
        );
        assert_eq!(
            QueueSettings::from_wire(v1::QueueSettings::default()),
            QueueSettings::default()
        );
    }
}
