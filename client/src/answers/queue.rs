//! Response types for queues and their statistics.

use std::time::Duration;

use quorate_proto::v1;
use quorate_terms::partitions::PARTITIONS_MAX;

use crate::error::Error;
use crate::settings::{Compression, QueueSettings, QueueSpec, SubscriptionSettings};

/// A queue and its settings.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for queue in client.queues().list().await? {
///     println!("{} with {} to do", queue.name, queue.stat.map_or(0, |stat| stat.length));
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueInfo {
    /// Queue name.
    pub name: String,
    /// Queue-level settings.
    pub settings: QueueSettings,
    /// Effective settings of the `default` subscription; `None` if it was deleted.
    pub default_subscription: Option<SubscriptionSettings>,
    /// Creation time, in Unix milliseconds (cluster clock).
    pub created_at_ms: u64,
    /// Revision of the settings, which increases with every change. Pass it to
    /// [`crate::Queues::update`].
    pub revision: u64,
    /// Statistics of the `default` subscription; `None` if it was deleted, and in the result of a
    /// create. For a Kafka topic without that subscription, the statistics cover the retained
    /// messages.
    pub stat: Option<QueueStat>,
}

/// A queue with the number of its partitions. See [`crate::Queues::details`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct QueueDetails {
    /// Settings, and statistics summed over the partitions. Statistics are absent if any partition
    /// is unavailable.
    pub queue: QueueInfo,
    /// Number of its partitions; 0 if it is not partitioned.
    pub partitions: u32,
    /// The partitions that did not respond, each with its error.
    pub unavailable: Vec<(u32, Error)>,
    /// Whether it is a topic that a Kafka client has created.
    pub is_topic: bool,
    /// The compression used to store newly published batches.
    pub compression: Compression,
    /// All of its settings.
    pub spec: QueueSpec,
}

/// Extended statistics of a subscription. See [`crate::Queues::stat_details`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct StatDetails {
    /// The subscription's counters.
    pub stat: QueueStat,
    /// Messages that are committed, but are still being relayed to their target partition.
    pub in_transit: u64,
    /// [`QueueStat::bytes`] after compression. An estimate if messages finish out of order.
    pub stored_bytes: u64,
}

/// Result of [`crate::Queues::check`].
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for warning in client.queues().check("orders").await?.warnings {
///     eprintln!("{warning}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueCheck {
    /// Human-readable warnings about forward rules and routes that do not work as configured.
    pub warnings: Vec<String>,
    /// Queues that forward to this one. Lists only queues on which the user has a permission.
    pub forwarded_from: Vec<String>,
}

/// Result of [`crate::Queues::create`].
///
/// ```no_run
/// # use quorate_client::{Client, Error, QueueSettings};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let created = client.queues().create("orders", QueueSettings::default()).await?;
/// println!("{} is {}", created.queue.name, if created.created { "new" } else { "as it was" });
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreatedQueue {
    /// The queue.
    pub queue: QueueInfo,
    /// False if a queue with the same name and settings already existed.
    pub created: bool,
}

/// Exact statistics of a subscription at one point in time. The counters from `acknowledged` to
/// `not_forwarded` start at the subscription's creation or last seek.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let stat = client.queues().stat("orders", "billing").await?;
/// println!("{} to do, {} of them in work, the oldest {:?} old", stat.length, stat.leased, stat.oldest_age);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueStat {
    /// Unfinished messages: ready, leased, delayed, retrying and parked.
    pub length: u64,
    /// Messages available for delivery.
    pub ready: u64,
    /// Messages delivered and not yet settled.
    pub leased: u64,
    /// Messages scheduled for later delivery.
    pub delayed: u64,
    /// Messages waiting to be delivered again after a failure, a snooze or a delayed release.
    pub retrying: u64,
    /// Parked (dead-lettered) messages.
    pub parked: u64,
    /// Encoded size of the unfinished messages.
    pub bytes: u64,
    /// Position of the oldest unfinished message; 0 if there is none.
    pub first_position: u64,
    /// Position of the last message ever published under this queue name; 0 if none.
    pub last_position: u64,
    /// Age of the message at `first_position` by the cluster clock, with millisecond precision.
    pub oldest_age: Duration,
    /// Attached consumers.
    pub consumers: u32,
    /// Messages acknowledged.
    pub acknowledged: u64,
    /// Failed attempts: expired leases, and retries and parks by consumers.
    pub failed: u64,
    /// Messages whose TTL elapsed.
    pub expired: u64,
    /// Messages discarded.
    pub discarded: u64,
    /// Messages dropped by a limit.
    pub dropped: u64,
    /// Copies published by forward rules.
    pub forwarded: u64,
    /// Dead letters and forwarded copies that were dropped, for example to end a cycle.
    pub not_forwarded: u64,
    /// Positions not yet scanned after creation or a seek. The other counts exclude them.
    pub unseen: u64,
    /// Raft log index of the state that this response reflects.
    pub applied_index: u64,
}

impl QueueInfo {
    pub(crate) fn from_wire(wire: v1::Queue, applied_index: u64) -> Self {
        let v1::Queue {
            name,
            default_subscription,
            created_at_ms,
            settings,
            revision,
            stat,
            ..
        } = wire;
        Self {
            name,
            settings: settings.map_or_else(QueueSettings::default, QueueSettings::from_wire),
            default_subscription: default_subscription.map(SubscriptionSettings::from_wire),
            created_at_ms,
            revision,
            stat: stat.map(|stat| QueueStat::from_wire(stat).with_applied_index(applied_index)),
        }
    }

    /// Converts a queue that the response must contain.
    pub(crate) fn from_required_wire(
        wire: Option<v1::Queue>,
        applied_index: u64,
    ) -> Result<Self, Error> {
        wire.map(|queue| Self::from_wire(queue, applied_index))
            .ok_or_else(|| Error::Protocol("the response is missing the queue".into()))
    }
}

impl QueueDetails {
    pub(crate) fn from_wire(wire: v1::Queue, applied_index: u64) -> Self {
        let partitions = wire.partitions.min(PARTITIONS_MAX);
        let is_topic = wire.is_topic;
        let spec = QueueSpec::from_wire(wire.settings.clone().unwrap_or_default());
        let queue = QueueInfo::from_wire(wire, applied_index);
        let subscription = queue.default_subscription.clone().unwrap_or_default();
        Self {
            compression: spec.compression.unwrap_or_default(),
            spec: spec
                .partitions(partitions)
                .default_subscription(subscription),
            queue,
            partitions,
            unavailable: Vec::new(),
            is_topic,
        }
    }

    /// Adds the statistics of one partition.
    pub(crate) fn add_partition_stat(
        &mut self,
        partition: u32,
        stat: Result<Option<QueueStat>, Error>,
    ) {
        match stat {
            Ok(Some(stat)) if self.unavailable.is_empty() => {
                self.queue.stat = Some(self.queue.stat.unwrap_or_default().plus(stat));
            }
            Ok(_) => {}
            Err(error) => {
                self.queue.stat = None;
                self.unavailable.push((partition, error));
            }
        }
    }

    /// Fails unless every partition has responded.
    pub(crate) fn require_all_partitions(self) -> Result<QueueInfo, Error> {
        self.unavailable
            .into_iter()
            .next()
            .map_or(Ok(self.queue), |(_, error)| Err(error))
    }
}

impl CreatedQueue {
    pub(crate) fn from_wire(wire: v1::CreateQueueResponse) -> Result<Self, Error> {
        Ok(Self {
            queue: QueueInfo::from_required_wire(wire.queue, 0)?,
            created: wire.created,
        })
    }
}

impl QueueStat {
    /// Adds the statistics of another partition. `oldest_age` takes the larger value. So does
    /// `consumers`, because each consumer has a session in every partition. The positions and
    /// `applied_index` only make sense within one partition, so they become 0.
    #[must_use]
    pub fn plus(self, other: QueueStat) -> QueueStat {
        Self {
            length: self.length + other.length,
            ready: self.ready + other.ready,
            leased: self.leased + other.leased,
            delayed: self.delayed + other.delayed,
            retrying: self.retrying + other.retrying,
            parked: self.parked + other.parked,
            bytes: self.bytes + other.bytes,
            first_position: 0,
            last_position: 0,
            oldest_age: self.oldest_age.max(other.oldest_age),
            consumers: quorate_terms::merge::consumers(self.consumers, other.consumers),
            acknowledged: self.acknowledged + other.acknowledged,
            failed: self.failed + other.failed,
            expired: self.expired + other.expired,
            discarded: self.discarded + other.discarded,
            dropped: self.dropped + other.dropped,
            forwarded: self.forwarded + other.forwarded,
            not_forwarded: self.not_forwarded + other.not_forwarded,
            unseen: self.unseen + other.unseen,
            applied_index: 0,
        }
    }

    /// Sets the applied index, for responses that report it once for all their statistics.
    pub(crate) fn with_applied_index(self, applied_index: u64) -> Self {
        Self {
            applied_index,
            ..self
        }
    }

    pub(crate) fn from_wire(wire: v1::StatResponse) -> Self {
        Self {
            length: wire.length,
            ready: wire.ready,
            leased: wire.leased,
            delayed: wire.delayed,
            retrying: wire.retrying,
            parked: wire.parked,
            bytes: wire.bytes,
            first_position: wire.first_position,
            last_position: wire.last_position,
            oldest_age: Duration::from_millis(wire.oldest_age_ms),
            consumers: wire.consumers,
            acknowledged: wire.acknowledged,
            failed: wire.failed,
            expired: wire.expired,
            discarded: wire.discarded,
            dropped: wire.dropped,
            forwarded: wire.forwarded,
            not_forwarded: wire.not_forwarded,
            unseen: wire.unseen,
            applied_index: wire.applied_index,
        }
    }
}
