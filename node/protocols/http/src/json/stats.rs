//! Message counts and rates in JSON.

use quorate_machine::read::Stat;
use quorate_service::rates::Rates;
use serde::{Deserialize, Serialize};

/// The backlog and the throughput of one or more subscriptions. Counts are exact. Those of a
/// partitioned queue are sums over its partitions, which are read at different instants.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Stats {
    /// Messages that are not done: the sum of the next five.
    pub length: u64,
    pub ready: u64,
    pub leased: u64,
    pub delayed: u64,
    pub retrying: u64,
    pub parked: u64,
    /// The size of the messages that are not done.
    pub bytes: u64,
    /// Their size after compression. An estimate if messages finish out of order.
    #[serde(default)]
    pub stored_bytes: u64,
    /// The age of the oldest of them.
    pub oldest_age_ms: u64,
    /// Attached consumers. An HTTP receive counts while it waits or holds leases.
    pub consumers: u64,
    /// Messages that were ever published to the queue.
    pub published: u64,
    /// Messages that were ever acknowledged.
    pub acknowledged: u64,
    /// Attempts that ever failed.
    pub failed: u64,
    /// A moving average over the last few seconds, like the other two rates.
    pub published_per_second: f64,
    pub acknowledged_per_second: f64,
    pub failed_per_second: f64,
    /// For a partitioned queue: messages on their way to their partition. They are not in `length`
    /// yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_transit: Option<u64>,
}

pub fn rounded(rate: f64) -> f64 {
    (rate * 100.0).round() / 100.0
}

impl Stats {
    pub fn new(stat: &Stat, rates: Rates) -> Self {
        Self {
            length: stat.length,
            ready: stat.ready,
            leased: stat.leased,
            delayed: stat.delayed,
            retrying: stat.retrying,
            parked: stat.parked,
            bytes: stat.bytes,
            stored_bytes: stat.bytes - stat.saved_bytes,
            oldest_age_ms: stat.oldest_age_ms,
            consumers: stat.consumers.into(),
            published: stat.published,
            acknowledged: stat.counts.acknowledged,
            failed: stat.counts.failed,
            published_per_second: rounded(rates.published),
            acknowledged_per_second: rounded(rates.acknowledged),
            failed_per_second: rounded(rates.failed),
            in_transit: None,
        }
    }

    /// Adds the statistics of another queue or partition.
    pub fn plus(self, other: Self) -> Self {
        Self {
            length: self.length + other.length,
            ready: self.ready + other.ready,
            leased: self.leased + other.leased,
            delayed: self.delayed + other.delayed,
            retrying: self.retrying + other.retrying,
            parked: self.parked + other.parked,
            bytes: self.bytes + other.bytes,
            stored_bytes: self.stored_bytes + other.stored_bytes,
            oldest_age_ms: self.oldest_age_ms.max(other.oldest_age_ms),
            consumers: self.consumers + other.consumers,
            published: self.published + other.published,
            acknowledged: self.acknowledged + other.acknowledged,
            failed: self.failed + other.failed,
            published_per_second: rounded(self.published_per_second + other.published_per_second),
            acknowledged_per_second: rounded(
                self.acknowledged_per_second + other.acknowledged_per_second,
            ),
            failed_per_second: rounded(self.failed_per_second + other.failed_per_second),
            in_transit: self
                .in_transit
                .into_iter()
                .chain(other.in_transit)
                .reduce(|one, other| one + other),
        }
    }

    /// Sums a queue's subscriptions. They share the publish counts, which are not added up.
    pub fn of_queue(subscriptions: impl Iterator<Item = Self>) -> Self {
        subscriptions.fold(Self::default(), |sum, one| Self {
            published: one.published,
            in_transit: one.in_transit,
            published_per_second: sum.published_per_second.max(one.published_per_second),
            ..sum.plus(one)
        })
    }

    /// Adds another partition of the same subscription.
    pub fn plus_partition(self, other: Self) -> Self {
        Self {
            consumers: quorate_terms::merge::consumers(self.consumers, other.consumers),
            ..self.plus(other)
        }
    }
}
