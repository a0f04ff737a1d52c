//! Message counts and rates in JSON.

use quorate_service::fanout::stats;
use serde::{Deserialize, Serialize};

/// The backlog and the throughput of one or more subscriptions. Counts are exact. Those of a
/// partitioned queue are sums over its partitions, which are read at different instants.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Stats {
    /// Messages that are not done: ready, leased, delayed, retrying or parked.
    pub length: u64,
    pub ready: u64,
    pub leased: u64,
    pub delayed: u64,
    pub retrying: u64,
    pub parked: u64,
    /// The size of the messages that are not done.
    pub bytes: u64,
    /// The compressed size of the messages that are not done. An estimate if they finish out of
    /// order.
    #[serde(default)]
    pub stored_bytes: u64,
    /// The age of the oldest message that is not done.
    pub oldest_age_ms: u64,
    /// Attached consumers. An HTTP receive counts while it waits or holds leases.
    pub consumers: u64,
    /// Messages that were ever published to the queue.
    pub published: u64,
    /// Messages that were ever acknowledged.
    pub acknowledged: u64,
    /// Attempts that ever failed.
    pub failed: u64,
    /// A moving average over the last few seconds, as are the other rates.
    pub published_per_second: f64,
    pub acknowledged_per_second: f64,
    pub failed_per_second: f64,
    /// For a partitioned queue: messages on their way to their partition. They are not in `length`
    /// yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_transit: Option<u64>,
}

/// Converts between the JSON `Stats` and the service's `stats::Stats`. The service's type has a few
/// more fields.
macro_rules! convert {
    ($($field:ident),+) => {
        impl From<stats::Stats> for Stats {
            fn from(stats: stats::Stats) -> Self {
                Self { $($field: stats.$field),+ }
            }
        }

        impl From<Stats> for stats::Stats {
            fn from(Stats { $($field),+ }: Stats) -> Self {
                Self { $($field,)+ ..Self::default() }
            }
        }
    };
}

convert!(
    length,
    ready,
    leased,
    delayed,
    retrying,
    parked,
    bytes,
    stored_bytes,
    oldest_age_ms,
    consumers,
    published,
    acknowledged,
    failed,
    published_per_second,
    acknowledged_per_second,
    failed_per_second,
    in_transit
);
