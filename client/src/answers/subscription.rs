//! Response types for subscriptions, their consumers and the reasons that delivery is blocked.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::v1;

use super::queue::QueueStat;
use crate::settings::SubscriptionSettings;

/// A subscription and its settings.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for subscription in client.subscriptions("orders").list().await? {
///     println!("{} with {} to do", subscription.name, subscription.stat.length);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubscriptionInfo {
    /// Subscription name.
    pub name: String,
    /// Effective settings, with defaults filled in.
    pub settings: SubscriptionSettings,
    /// Revision of the settings, which increases with every change. Pass it to
    /// [`crate::Subscriptions::update`].
    pub revision: u64,
    /// Whether delivery is paused.
    pub paused: bool,
    /// Current statistics.
    pub stat: QueueStat,
}

/// Status of a consumer attached to a subscription.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for consumer in client.subscriptions("orders").consumers("default").await? {
///     println!("{} has {} messages in hand", consumer.name, consumer.leased);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerStat {
    /// The consumer's display name; empty if it has none.
    pub name: String,
    /// False if the consumer is disconnected. It then receives nothing, and its session times out
    /// unless it reconnects.
    pub connected: bool,
    /// Number of messages leased to the consumer.
    pub leased: u64,
    /// Encoded size of the leased messages.
    pub leased_bytes: u64,
    /// Prefetch limit, in messages.
    pub credit: u32,
    /// Prefetch limit, in bytes.
    pub credit_bytes: u64,
    /// How long the session survives a disconnect.
    pub session_timeout: Duration,
}

/// Result of [`crate::Subscriptions::create`].
///
/// ```no_run
/// # use quorate_client::{Client, Error, Start, SubscriptionSettings};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let subscriptions = client.subscriptions("orders");
/// let made = subscriptions.create("audit", &SubscriptionSettings::default(), Start::Latest).await?;
/// println!("{}, its leases take {:?}", made.created, made.settings.lease);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreatedSubscription {
    /// Effective settings, with defaults filled in.
    pub settings: SubscriptionSettings,
    /// False if an identical subscription already existed.
    pub created: bool,
}

/// Progress of [`crate::Subscriptions::redrive`] or [`crate::Subscriptions::discard`].
///
/// ```no_run
/// # use quorate_client::{Client, Error, Selector};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let unparked = client.subscriptions("orders").redrive("default", &Selector::default(), 10).await?;
/// match unparked.job {
///     Some(job) => println!("{} so far; job {job} carries on", unparked.messages),
///     None => println!("{}, and that is all", unparked.messages),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unparked {
    /// Number of messages redriven or discarded so far.
    pub messages: u64,
    /// Id of the background job that processes the rest, if there are many or a rate limit applies.
    pub job: Option<u64>,
}

/// A block reason: one cause of stalled or limited delivery. Times are in Unix milliseconds
/// (cluster clock). Keys are empty unless the subscription is ordered by key.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Obstacle};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for obstacle in client.subscriptions("orders").explain("default").await? {
///     match obstacle {
///         Obstacle::Paused { .. } => println!("somebody paused it"),
///         Obstacle::Held { consumer, position, .. } => println!("{consumer} holds {position}"),
///         other => println!("{other:?}"),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[doc(alias = "BlockReason")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// The subscription is paused.
    Paused {
        /// Time at which it was paused.
        since_ms: u64,
    },
    /// The queue was partitioned while in use. The new partitions deliver nothing until the
    /// messages from before the partitioning are finished.
    Partitioning {
        /// Position of the first message from before the partitioning. Only partition 0 knows it;
        /// other partitions report 0.
        position: u64,
    },
    /// No consumer is attached.
    NoConsumer {
        /// Time since which there has been no consumer.
        since_ms: u64,
    },
    /// A consumer is disconnected. It receives nothing, and the messages leased to it are requeued
    /// when its session ends.
    #[doc(alias = "Disconnected")]
    Away {
        /// The consumer's display name; empty if it has none.
        consumer: String,
        /// Number of messages leased to the consumer.
        messages: u64,
    },
    /// In `total` order, the single active consumer (the first to attach) has reached its credit.
    Active {
        /// The consumer's display name; empty if it has none.
        consumer: String,
        /// Number of messages leased to the consumer.
        messages: u64,
    },
    /// All connected consumers have reached their credit (prefetch limit).
    NoCredit {
        /// Number of connected consumers.
        consumers: u64,
    },
    /// The subscription has no unfinished messages.
    Empty,
    /// The subscription is new or was moved by a seek, and is still scanning stored messages.
    #[doc(alias = "Scanning")]
    Looking {
        /// Number of positions left to scan.
        positions: u64,
    },
    /// Delayed messages are not due yet.
    Delayed {
        /// Number of such messages.
        messages: u64,
    },
    /// Messages are isolated because consumers crashed while holding them. Each is delivered only
    /// to an idle consumer, and none is idle.
    #[doc(alias = "Isolated")]
    Alone {
        /// Position of the first isolated message.
        position: u64,
        /// Number of such messages.
        messages: u64,
    },
    /// A message is in retry backoff, and others wait behind it.
    Retrying {
        /// Position of the blocking message.
        position: u64,
        /// Key of the blocking message.
        key: Bytes,
        /// End of the backoff.
        until_ms: u64,
        /// Number of messages waiting behind it.
        behind: u64,
    },
    /// A parked message blocks later messages.
    Blocked {
        /// Position of the blocking message.
        position: u64,
        /// Key of the blocking message.
        key: Bytes,
        /// Number of messages waiting behind it.
        behind: u64,
    },
    /// A key is parked.
    KeyParked {
        /// The key; empty if its messages have been deleted.
        key: Bytes,
        /// Number of messages parked with the key.
        messages: u64,
    },
    /// An earlier message with the same key is still leased to a consumer.
    Held {
        /// Position of the blocking message.
        position: u64,
        /// Key of the blocking message.
        key: Bytes,
        /// The consumer's display name; empty if it has none.
        consumer: String,
        /// Lease deadline of that message.
        until_ms: u64,
        /// Number of messages waiting behind it.
        behind: u64,
    },
    /// Failed messages are in retry backoff.
    Failed {
        /// Number of such messages.
        messages: u64,
    },
    /// Messages are parked but block nothing.
    Parked {
        /// Number of such messages.
        messages: u64,
    },
    /// Messages are leased to consumers.
    Leased {
        /// Number of such messages.
        messages: u64,
        /// Display name of one of the consumers; empty if it has none.
        consumer: String,
        /// Position of that consumer's first message.
        position: u64,
        /// Lease deadline of that message.
        until_ms: u64,
    },
    /// A value unknown to this client version.
    Unknown,
    /// The rate limit allows no delivery now.
    RateLimit {
        /// The header that names tenants; empty if the limit is for the whole subscription.
        header: String,
        /// The tenant: the value of the header named in `header`.
        tenant: Bytes,
        /// When the next delivery is allowed, in Unix milliseconds (cluster clock).
        until_ms: u64,
        /// Number of messages known to be waiting for the rate limit.
        messages: u64,
    },
    /// As many messages are leased as the concurrency limit allows.
    ConcurrencyLimit {
        /// The header that names tenants; empty if the limit is for the whole subscription.
        header: String,
        /// The tenant: the value of the header named in `header`.
        tenant: Bytes,
        /// The limit.
        limit: u32,
        /// Number of messages known to be waiting for the concurrency limit.
        messages: u64,
    },
    /// A fan-in that publishes to this queue is still waiting for some of its children (subtasks).
    FanIn {
        /// The fan-in's name.
        name: String,
        /// The number of children that are done.
        done: u32,
        /// The fan-in's total number of children.
        of: u32,
        /// Indexes of the first ten children that are not done.
        missing: Vec<u32>,
        /// When the fan-in times out, in Unix milliseconds. 0 means never.
        until_ms: u64,
    },
    /// Operations on a fan-in or event were rejected after their commit. Partition 0 could not
    /// check them at commit time, and later found that they conflict with the stored state.
    StepRejected {
        /// The KV key of the fan-in or event whose operation was rejected last.
        name: String,
        /// Why the last operation was rejected.
        reason: String,
        /// How many fan-in or event operations for this queue were rejected. Only the namespace's
        /// last 16 rejections are kept, and a rejected signal counts for every queue.
        steps: u64,
    },
}

impl SubscriptionInfo {
    pub(crate) fn from_wire(wire: v1::Subscription, applied_index: u64) -> Self {
        let v1::Subscription {
            name,
            settings,
            revision,
            paused,
            stat,
            options: _,
        } = wire;
        let stat = QueueStat::from_wire(stat.unwrap_or_default()).with_applied_index(applied_index);
        Self {
            name,
            settings: settings_from_wire(settings),
            revision,
            paused,
            stat,
        }
    }
}

impl CreatedSubscription {
    pub(crate) fn from_wire(wire: v1::CreateSubscriptionResponse) -> Self {
        Self {
            settings: settings_from_wire(wire.settings),
            created: wire.created,
        }
    }
}

/// Converts subscription settings from protobuf. `None` leaves every setting unset.
fn settings_from_wire(settings: Option<v1::SubscriptionSettings>) -> SubscriptionSettings {
    settings.map_or_else(
        SubscriptionSettings::default,
        SubscriptionSettings::from_wire,
    )
}

impl Unparked {
    pub(crate) fn from_wire(wire: v1::UnparkResponse) -> Self {
        Self {
            messages: wire.messages,
            job: (wire.job != 0).then_some(wire.job),
        }
    }
}

impl ConsumerStat {
    pub(crate) fn from_wire(wire: v1::ConsumerStat) -> Self {
        Self {
            name: wire.name,
            connected: wire.connected,
            leased: wire.leased,
            leased_bytes: wire.leased_bytes,
            credit: wire.credit,
            credit_bytes: wire.credit_bytes,
            session_timeout: Duration::from_millis(wire.session_timeout_ms),
        }
    }
}

impl Obstacle {
    /// Merges the obstacles that each partition of a queue reported into one list.
    pub(crate) fn of_partitions(mut lists: Vec<Vec<v1::Obstacle>>) -> Vec<Self> {
        use v1::ObstacleKind as Kind;
        if lists.len() == 1 {
            return lists.remove(0).into_iter().map(Self::from_wire).collect();
        }
        let is_empty = lists
            .iter()
            .all(|list| list.iter().any(|one| one.kind() == Kind::Empty));
        let mut all: Vec<(usize, v1::Obstacle)> = Vec::new();
        for (rank, one) in lists
            .into_iter()
            .flat_map(|list| list.into_iter().enumerate())
        {
            let same = all.iter_mut().find(|(_, known)| known.kind == one.kind);
            match (one.kind(), same) {
                (Kind::Empty, _) if !is_empty => {}
                (Kind::Partitioning, Some(_)) => {}
                (Kind::Paused | Kind::NoConsumer | Kind::NoCredit | Kind::Empty, Some(_)) => {}
                (
                    Kind::Looking | Kind::Delayed | Kind::Failed | Kind::Parked | Kind::Leased,
                    Some(same),
                ) => {
                    same.1.count += one.count;
                }
                _ => all.push((rank, one)),
            }
        }
        all.sort_by_key(|(rank, _)| *rank);
        all.into_iter()
            .map(|(_, one)| Self::from_wire(one))
            .collect()
    }

    pub(crate) fn from_wire(wire: v1::Obstacle) -> Self {
        use v1::ObstacleKind as Kind;
        let kind = wire.kind();
        let v1::Obstacle {
            position,
            key,
            consumer,
            until_ms,
            since_ms,
            count,
            header,
            limit,
            ..
        } = wire;
        match kind {
            Kind::Paused => Self::Paused { since_ms },
            Kind::Partitioning => Self::Partitioning { position },
            Kind::NoConsumer => Self::NoConsumer { since_ms },
            Kind::Away => Self::Away {
                consumer,
                messages: count,
            },
            Kind::Active => Self::Active {
                consumer,
                messages: count,
            },
            Kind::NoCredit => Self::NoCredit { consumers: count },
            Kind::Empty => Self::Empty,
            Kind::Looking => Self::Looking { positions: count },
            Kind::Delayed => Self::Delayed { messages: count },
            Kind::Alone => Self::Alone {
                position,
                messages: count,
            },
            Kind::Retrying => Self::Retrying {
                position,
                key,
                until_ms,
                behind: count,
            },
            Kind::Blocked => Self::Blocked {
                position,
                key,
                behind: count,
            },
            Kind::KeyParked => Self::KeyParked {
                key,
                messages: count,
            },
            Kind::Held => Self::Held {
                position,
                key,
                consumer,
                until_ms,
                behind: count,
            },
            Kind::Failed => Self::Failed { messages: count },
            Kind::Parked => Self::Parked { messages: count },
            Kind::Leased => Self::Leased {
                messages: count,
                consumer,
                position,
                until_ms,
            },
            Kind::RateLimit => Self::RateLimit {
                header,
                tenant: key,
                until_ms,
                messages: count,
            },
            Kind::ConcurrencyLimit => Self::ConcurrencyLimit {
                header,
                tenant: key,
                limit,
                messages: count,
            },
            Kind::FanIn => {
                let done = u32::try_from(count).unwrap_or(u32::MAX);
                Self::FanIn {
                    name: wire.name,
                    done,
                    of: wire.of,
                    missing: wire.missing,
                    until_ms,
                }
            }
            Kind::StepRejected => Self::StepRejected {
                name: wire.name,
                reason: wire.reason,
                steps: count,
            },
            Kind::Unspecified => Self::Unknown,
        }
    }
}
