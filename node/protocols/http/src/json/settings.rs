//! Queue and subscription settings in JSON. What a `GET` returns as `settings`, a `PUT` accepts.

use quorate_machine::command::{self, Settings};
use serde::{Deserialize, Serialize};

use super::headers::Headers;
use super::values::{Start, unless_default};
use crate::problem::{Problem, Result};

/// Declares an enum with the variants of the state machine's enum of the same name.
macro_rules! choice {
    ($(#[$doc:meta])* $name:ident { $($(#[$attr:meta])* $variant:ident),* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Serialize, Deserialize)]
        #[cfg_attr(test, derive(utoipa::ToSchema))]
        #[serde(rename_all = "kebab-case")]
        pub enum $name { $($(#[$attr])* $variant),* }

        impl $name {
            pub fn number(given: Option<Self>) -> i32 {
                given.map_or(0, |given| match given { $(Self::$variant => command::$name::$variant.into()),* })
            }

            pub fn of(stored: command::$name) -> Option<Self> {
                match stored {
                    command::$name::Unspecified => Option::None,
                    $(command::$name::$variant => Some(Self::$variant)),*
                }
            }
        }
    };
}

// generated: http choice
choice! {
    /// The order in which a subscription delivers. `none`: No ordering guarantee; consumers
    /// compete for messages. `key`: In order per key; different keys are processed in
    /// parallel. `total`: Strict order, with a single active consumer.
    Order { None, Key, Total }
}
choice! {
    /// What happens to an exhausted message. `park`: Park (dead-letter) the message.
    /// `park-key`: Park the message and all later messages with its key; requires order by
    /// key. `block`: Park the message and block the messages ordered after it. `discard`:
    /// Discard the message.
    OnExhausted { Park, #[serde(alias = "park_key")] ParkKey, Block, Discard }
}
choice! {
    /// What happens to a publish that exceeds a limit. `reject`: Reject the publish.
    /// `drop-oldest`: Drop the oldest messages.
    OnFull { Reject, #[serde(alias = "drop_oldest")] DropOldest }
}
choice! {
    /// How a queue's batches are stored and replicated. `none`: Uncompressed. `lz4`: With
    /// LZ4, which is fast. `zstd`: With Zstandard, which is smaller and takes more CPU
    /// time.
    Compression { None, Lz4, Zstd }
}
// end generated

/// Selects the messages that match all given conditions.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Filter {
    /// A subject pattern: `*` matches one token, and a final `>` one or more.
    #[serde(skip_serializing_if = "String::is_empty")]
    subject: String,
    headers: Headers,
}

/// Dead-letter queues: for each reason to give up on a message, the queue that receives a copy.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Forward {
    #[serde(skip_serializing_if = "String::is_empty")]
    exhausted: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    parked: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    expired: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    dropped: String,
}

/// Retention: when messages are removed from disk. 0 means no such bound.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Retain {
    /// Keeps every message until all subscriptions are done with it, even beyond the bounds.
    until_done: bool,
    for_ms: u64,
    bytes: u64,
    count: u64,
    /// Keeps the latest message of each key. Fixed when the queue is created.
    latest_per_key: bool,
}

/// A subscription's settings in the state machine's types.
pub type Delivery = (Settings, Option<command::Filter>, command::Forward);

/// Declares a struct with a subscription's settings plus its own fields. A macro is needed because
/// `serde(flatten)` would accept unknown fields.
macro_rules! with_delivery {
    ($(#[$doc:meta])* struct $name:ident { $($own:tt)* }) => {
        $(#[$doc])*
        #[derive(Default, Serialize, Deserialize)]
        #[cfg_attr(test, derive(utoipa::ToSchema))]
        #[serde(deny_unknown_fields)]
        pub struct $name {
            $($own)*
            // generated: http-fields subscription ..lease
            /// The delivery order. Fixed when the subscription is created. Default: none.
            #[serde(skip_serializing_if = "Option::is_none")]
            order: Option<Order>,
            /// The length of a lease. Default: 30 seconds.
            #[serde(skip_serializing_if = "Option::is_none")]
            lease_ms: Option<u64>,
            // end generated
            /// The delay after the first failure; it doubles with each one. Default: 1 second.
            #[serde(skip_serializing_if = "Option::is_none")]
            backoff_first_ms: Option<u64>,
            /// The longest delay. Default: 60 seconds.
            #[serde(skip_serializing_if = "Option::is_none")]
            backoff_last_ms: Option<u64>,
            // generated: http-fields subscription jitter_percent..on_lag
            /// The largest random reduction of a retry backoff, in percent. Default: 20.
            #[serde(skip_serializing_if = "Option::is_none")]
            jitter_percent: Option<u32>,
            /// The number of failed attempts after which a message is exhausted. Default: no limit.
            #[serde(skip_serializing_if = "Option::is_none")]
            max_attempts: Option<u32>,
            /// What happens to an exhausted message. Requires `max_attempts`. Default: park.
            #[serde(skip_serializing_if = "Option::is_none")]
            on_exhausted: Option<OnExhausted>,
            /// A message is also exhausted if this many consumers in a row died holding it.
            /// Default: 5.
            #[serde(skip_serializing_if = "Option::is_none")]
            max_deaths: Option<u32>,
            /// With order by key, how many messages of one key may be leased at once. Default: 1.
            #[serde(skip_serializing_if = "Option::is_none")]
            per_key_inflight: Option<u32>,
            /// Acknowledges messages before sending them: at-most-once delivery.
            #[serde(skip_serializing_if = "Option::is_none")]
            auto_ack: Option<bool>,
            /// The maximum backlog, in messages. Default: no limit.
            #[serde(skip_serializing_if = "Option::is_none")]
            max_lag: Option<u64>,
            /// The overflow policy for a backlog at its limit. Requires `max_lag`. Default: reject.
            #[serde(skip_serializing_if = "Option::is_none")]
            on_lag: Option<OnFull>,
            // end generated
            /// Which messages the subscription takes. Default: all.
            #[serde(skip_serializing_if = "Option::is_none")]
            filter: Option<Filter>,
            /// Dead-letter queues, which receive copies of the messages that the subscription gives
            /// up on.
            #[serde(skip_serializing_if = "Option::is_none")]
            forward: Option<Forward>,
        }

        impl $name {
            pub fn delivery(&self) -> Delivery {
                let settings = Settings {
                    order: Order::number(self.order),
                    lease_ms: self.lease_ms.unwrap_or(0),
                    backoff_first_ms: self.backoff_first_ms.unwrap_or(0),
                    backoff_last_ms: self.backoff_last_ms.unwrap_or(0),
                    jitter_percent: self.jitter_percent,
                    max_attempts: self.max_attempts.unwrap_or(0),
                    on_exhausted: OnExhausted::number(self.on_exhausted),
                    per_key_inflight: self.per_key_inflight.unwrap_or(0),
                    auto_ack: self.auto_ack.unwrap_or(false),
                    max_lag: self.max_lag.unwrap_or(0),
                    on_lag: OnFull::number(self.on_lag),
                    max_deaths: self.max_deaths.unwrap_or(0),
                };
                let filter = |Filter { subject, headers }| command::Filter { subject, headers: headers.0 };
                let Forward { exhausted, parked, expired, dropped } = self.forward.clone().unwrap_or_default();
                (settings, self.filter.clone().map(filter), command::Forward { exhausted, parked, expired, dropped })
            }
        }
    };
}

with_delivery! {
    /// A queue's settings. When it is created, also those of its subscription `default`.
    struct QueueSettings {
        // generated: http-fields queue ..on_full
        /// The time to live of new messages that have none of their own, counted from when they
        /// become due. Default: no expiry.
        #[serde(skip_serializing_if = "Option::is_none")]
        ttl_ms: Option<u64>,
        /// Whether messages may have priorities. Requires `order` none in every subscription.
        #[serde(skip_serializing_if = "Option::is_none")]
        priorities: Option<bool>,
        /// The maximum backlog of any one subscription, in messages. Default: no limit.
        #[serde(skip_serializing_if = "Option::is_none")]
        max_length: Option<u64>,
        /// The maximum backlog of any one subscription, in bytes. Default: no limit.
        #[serde(skip_serializing_if = "Option::is_none")]
        max_bytes: Option<u64>,
        /// The overflow policy of a queue that has `max_length` or `max_bytes`. Default:
        /// reject.
        #[serde(skip_serializing_if = "Option::is_none")]
        on_full: Option<OnFull>,
        // end generated
        /// Default: messages are kept until every subscription is done with them.
        #[serde(skip_serializing_if = "Option::is_none")]
        retain: Option<Retain>,
        /// Subject patterns, such as `orders.>`, for routed publishes.
        #[serde(skip_serializing_if = "Option::is_none")]
        routes: Option<Vec<String>>,
        // generated: http-fields queue trace_bytes..trace_bytes
        /// The size of the message history kept for `quorate trace`, 64 KiB to 1 GiB. Default:
        /// no tracing.
        #[serde(skip_serializing_if = "Option::is_none")]
        trace_bytes: Option<u64>,
        // end generated
        // generated: http-kept-fields queue compression..
        /// How new batches of 4 KiB or more are stored and replicated. Limits count
        /// uncompressed bytes. Default: lz4. An update that leaves it out keeps it.
        #[serde(skip_serializing_if = "Option::is_none")]
        compression: Option<Compression>,
        /// Whether each message starts a run of a workflow. Fixed when the queue is created. An
        /// update that leaves it out keeps it.
        #[serde(skip_serializing_if = "Option::is_none")]
        workflow: Option<bool>,
        /// How long a `workflow` keeps a finished run. Its id cannot be reused during that
        /// time. Default: 7 days. An update that leaves it out keeps it.
        #[serde(skip_serializing_if = "Option::is_none")]
        keep_runs_ms: Option<u64>,
        /// A run of a `workflow` parks once its journal has this many entries. Default: 25,000.
        /// An update that leaves it out keeps it.
        #[serde(skip_serializing_if = "Option::is_none")]
        journal_entries: Option<u64>,
        /// A run of a `workflow` parks once its journal has this size. Default: 64 MiB. An
        /// update that leaves it out keeps it.
        #[serde(skip_serializing_if = "Option::is_none")]
        journal_bytes: Option<u64>,
        /// The id of a registered schema that every published body must match. Default: no
        /// schema. An update that leaves it out keeps it.
        #[serde(skip_serializing_if = "Option::is_none")]
        schema_id: Option<u64>,
        /// Whether each body must start with a schema id of the subject QUEUE-value, as Kafka's
        /// serializers write it, and match that schema. An update that leaves it out keeps it.
        #[serde(skip_serializing_if = "Option::is_none")]
        schema_prefix: Option<bool>,
        // end generated
        /// The partition count of a new queue; 1 means unpartitioned. An update keeps it.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schema(maximum = 1024))]
        pub partitions: Option<u32>,
        /// The maximum number of shards to use if the namespace needs more partitions. Default: 64.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schema(maximum = 64))]
        pub shards: Option<u32>,
    }
}

with_delivery! {
    /// A subscription's settings.
    struct SubscriptionSettings {
        /// Where a new subscription begins. Default: `earliest`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub start: Option<Start>,
    }
}

impl QueueSettings {
    /// Marks these queue settings as a workflow's. Fails if `workflow` is explicitly false.
    pub fn of_workflow(self) -> Result<Self> {
        match self.workflow {
            Some(false) => Err(Problem::field("workflow", "must be true, or left out")),
            _ => Ok(Self {
                workflow: Some(true),
                ..self
            }),
        }
    }

    pub fn of(stored: &command::QueueSettings, routes: Vec<String>, partitions: u32) -> Self {
        let command::Retain {
            until_done,
            for_ms,
            bytes,
            count,
            latest_per_key,
        } = stored.retain;
        Self {
            // generated: http-out queue
            ttl_ms: unless_default(stored.ttl_ms),
            priorities: Some(stored.priorities),
            max_length: unless_default(stored.max_length),
            max_bytes: unless_default(stored.max_bytes),
            on_full: OnFull::of(stored.on_full()),
            trace_bytes: unless_default(stored.trace_bytes),
            compression: Compression::of(stored.compression()),
            workflow: stored.workflow.and_then(unless_default),
            keep_runs_ms: stored.keep_runs_ms.and_then(unless_default),
            journal_entries: stored.journal_entries.and_then(unless_default),
            journal_bytes: stored.journal_bytes.and_then(unless_default),
            schema_id: stored.schema_id.and_then(unless_default),
            schema_prefix: stored.schema_prefix.and_then(unless_default),
            // end generated
            retain: Some(Retain {
                until_done,
                for_ms,
                bytes,
                count,
                latest_per_key,
            }),
            routes: Some(routes),
            partitions: unless_default(partitions),
            ..Self::default()
        }
    }

    /// The queue's own settings, and its routes.
    pub fn queue(self) -> (command::QueueSettings, Vec<String>) {
        let Retain {
            until_done,
            for_ms,
            bytes,
            count,
            latest_per_key,
        } = self.retain.unwrap_or_default();
        let settings = command::QueueSettings {
            // generated: http-in queue
            ttl_ms: self.ttl_ms.unwrap_or_default(),
            priorities: self.priorities.unwrap_or_default(),
            max_length: self.max_length.unwrap_or_default(),
            max_bytes: self.max_bytes.unwrap_or_default(),
            on_full: OnFull::number(self.on_full),
            trace_bytes: self.trace_bytes.unwrap_or_default(),
            compression: Compression::number(self.compression),
            workflow: self.workflow,
            keep_runs_ms: self.keep_runs_ms,
            journal_entries: self.journal_entries,
            journal_bytes: self.journal_bytes,
            schema_id: self.schema_id,
            schema_prefix: self.schema_prefix,
            // end generated
            retain: command::Retain {
                until_done,
                for_ms,
                bytes,
                count,
                latest_per_key,
            },
        };
        (settings, self.routes.unwrap_or_default())
    }
}

impl SubscriptionSettings {
    pub fn of((stored, filter, forward): Delivery) -> Self {
        let forward = unless_default(forward).map(
            |command::Forward {
                 exhausted,
                 parked,
                 expired,
                 dropped,
             }| Forward {
                exhausted,
                parked,
                expired,
                dropped,
            },
        );
        Self {
            start: None,
            order: Order::of(stored.order()),
            lease_ms: Some(stored.lease_ms),
            backoff_first_ms: Some(stored.backoff_first_ms),
            backoff_last_ms: Some(stored.backoff_last_ms),
            jitter_percent: stored.jitter_percent,
            max_attempts: unless_default(stored.max_attempts),
            on_exhausted: OnExhausted::of(stored.on_exhausted()),
            max_deaths: Some(stored.max_deaths),
            per_key_inflight: unless_default(stored.per_key_inflight),
            auto_ack: Some(stored.auto_ack),
            max_lag: unless_default(stored.max_lag),
            on_lag: OnFull::of(stored.on_lag()),
            filter: filter.map(|filter| Filter {
                subject: filter.subject,
                headers: Headers(filter.headers),
            }),
            forward,
        }
    }
}
