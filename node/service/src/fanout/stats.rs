//! Message counts and rates, and their sums.

use quorate_machine::read::Stat;
use quorate_terms::merge;

use crate::rates::Rates;

/// The backlog and the throughput of one or more subscriptions. Most fields are those of [`Stat`].
#[derive(Clone, Copy, Default)]
#[expect(missing_docs, reason = "`Stat` documents the fields")]
pub struct Stats {
    pub length: u64,
    pub ready: u64,
    pub leased: u64,
    pub delayed: u64,
    pub retrying: u64,
    pub parked: u64,
    pub unseen: u64,
    pub bytes: u64,
    /// The backlog's size after compression, in bytes.
    pub stored_bytes: u64,
    pub oldest_age_ms: u64,
    pub consumers: u64,
    pub published: u64,
    pub acknowledged: u64,
    pub failed: u64,
    pub expired: u64,
    pub discarded: u64,
    pub dropped: u64,
    pub published_per_second: f64,
    pub acknowledged_per_second: f64,
    pub failed_per_second: f64,
    /// For a partitioned queue: the messages on their way to their partition.
    pub in_transit: Option<u64>,
}

/// Rounds a rate to two decimals. Without rounding, a moving average would never reach zero.
pub fn rounded(rate: f64) -> f64 {
    (rate * 100.0).round() / 100.0
}

impl Stats {
    /// The statistics of one subscription in one partition.
    pub fn new(stat: &Stat, rates: Rates) -> Self {
        Self {
            length: stat.length,
            ready: stat.ready,
            leased: stat.leased,
            delayed: stat.delayed,
            retrying: stat.retrying,
            parked: stat.parked,
            unseen: stat.unseen,
            bytes: stat.bytes,
            stored_bytes: stat.bytes - stat.saved_bytes,
            oldest_age_ms: stat.oldest_age_ms,
            consumers: stat.consumers.into(),
            published: stat.published,
            acknowledged: stat.counts.acknowledged,
            failed: stat.counts.failed,
            expired: stat.counts.expired,
            discarded: stat.counts.discarded,
            dropped: stat.counts.dropped,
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
            unseen: self.unseen + other.unseen,
            bytes: self.bytes + other.bytes,
            stored_bytes: self.stored_bytes + other.stored_bytes,
            oldest_age_ms: self.oldest_age_ms.max(other.oldest_age_ms),
            consumers: self.consumers + other.consumers,
            published: self.published + other.published,
            acknowledged: self.acknowledged + other.acknowledged,
            failed: self.failed + other.failed,
            expired: self.expired + other.expired,
            discarded: self.discarded + other.discarded,
            dropped: self.dropped + other.dropped,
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

    /// Sums the statistics of a queue's subscriptions. Publish counts are not summed, because every
    /// subscription reports the same ones.
    pub fn of_queue(subscriptions: impl Iterator<Item = Self>) -> Self {
        subscriptions.fold(Self::default(), |sum, one| Self {
            published: one.published,
            in_transit: one.in_transit,
            published_per_second: sum.published_per_second.max(one.published_per_second),
            ..sum.plus(one)
        })
    }

    /// Adds the statistics of the same subscription in another partition.
    pub(super) fn plus_partition(self, other: Self) -> Self {
        Self {
            consumers: merge::consumers(self.consumers, other.consumers),
            ..self.plus(other)
        }
    }
}
