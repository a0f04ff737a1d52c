//! [`QueueSpec`]: all settings of a queue. Later releases can add settings to it compatibly.

use std::time::Duration;

use quorate_proto::v1;

use super::choices::*;
use super::given::{at_least_one, millis, nonzero, nonzero_duration};
use super::{NewQueue, OnFull, QueueSettings, Retain, SubscriptionSettings};
use crate::error::Error;

/// All settings of a queue, for [`crate::Queues::create_from`] and [`crate::Queues::modify`].
/// `None` means the default.
///
/// ```no_run
/// # use quorate_client::{Client, Compression, Error, QueueSpec};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let spec = QueueSpec::new().partitions(9).max_length(1_000_000).compression(Compression::Zstd);
/// client.queues().create_from("clicks", &spec).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueSpec {
    // generated: spec-fields queue
    /// The time to live of new messages that have none of their own, counted from when they
    /// become due. Default: no expiry.
    pub ttl: Option<Duration>,
    /// Whether messages may have priorities. Requires `order` none in every subscription.
    pub priorities: Option<bool>,
    /// The maximum backlog of any one subscription, in messages. Default: no limit.
    pub max_length: Option<u64>,
    /// The maximum backlog of any one subscription, in bytes. Default: no limit.
    pub max_bytes: Option<u64>,
    /// The overflow policy of a queue that has `max_length` or `max_bytes`. Default:
    /// reject.
    pub on_full: Option<OnFull>,
    /// The size of the message history kept for `quorate trace`, 64 KiB to 1 GiB. Default:
    /// no tracing.
    pub trace_bytes: Option<u64>,
    /// How new batches of 4 KiB or more are stored and replicated. Limits count
    /// uncompressed bytes. Default: lz4.
    pub compression: Option<Compression>,
    /// Whether each message starts a run of a workflow. Fixed when the queue is created.
    pub workflow: Option<bool>,
    /// How long a `workflow` keeps a finished run. Its id cannot be reused during that
    /// time. Default: 7 days.
    pub keep_runs: Option<Duration>,
    /// A run of a `workflow` parks once its journal has this many entries. Default: 25,000.
    pub journal_entries: Option<u64>,
    /// A run of a `workflow` parks once its journal has this size. Default: 64 MiB.
    pub journal_bytes: Option<u64>,
    /// The id of a registered schema that every published body must match. Default: no
    /// schema.
    pub schema_id: Option<u64>,
    /// Whether each body must start with a schema id of the subject QUEUE-value, as Kafka's
    /// serializers write it, and match that schema.
    pub schema_prefix: Option<bool>,
    // end generated
    /// The retention policy. By default, messages are kept until every subscription is done.
    pub retain: Retain,
    /// Subject patterns for [`crate::Transaction::route`], such as `orders.>`; at most 16.
    pub routes: Vec<String>,
    /// The settings of the `default` subscription.
    pub default_subscription: SubscriptionSettings,
    /// 2 to 1024 partitions; 0 or 1 means a plain queue.
    pub partitions: u32,
    /// If the namespace needs more partitions, they use at most this many shards. 0 means a shard
    /// for each.
    pub shards: u32,
}

impl QueueSpec {
    /// A plain queue with all defaults.
    pub fn new() -> Self {
        Self::default()
    }

    // generated: spec-builders queue
    /// Sets [`ttl`](field@Self::ttl).
    #[must_use]
    pub fn ttl(mut self, value: Duration) -> Self {
        self.ttl = Some(value);
        self
    }

    /// Sets [`priorities`](field@Self::priorities).
    #[must_use]
    pub fn priorities(mut self, value: bool) -> Self {
        self.priorities = Some(value);
        self
    }

    /// Sets [`max_length`](field@Self::max_length).
    #[must_use]
    pub fn max_length(mut self, value: u64) -> Self {
        self.max_length = Some(value);
        self
    }

    /// Sets [`max_bytes`](field@Self::max_bytes).
    #[must_use]
    pub fn max_bytes(mut self, value: u64) -> Self {
        self.max_bytes = Some(value);
        self
    }

    /// Sets [`on_full`](field@Self::on_full).
    #[must_use]
    pub fn on_full(mut self, value: OnFull) -> Self {
        self.on_full = Some(value);
        self
    }

    /// Sets [`trace_bytes`](field@Self::trace_bytes).
    #[must_use]
    pub fn trace_bytes(mut self, value: u64) -> Self {
        self.trace_bytes = Some(value);
        self
    }

    /// Sets [`compression`](field@Self::compression).
    #[must_use]
    pub fn compression(mut self, value: Compression) -> Self {
        self.compression = Some(value);
        self
    }

    /// Sets [`workflow`](field@Self::workflow).
    #[must_use]
    pub fn workflow(mut self, value: bool) -> Self {
        self.workflow = Some(value);
        self
    }

    /// Sets [`keep_runs`](field@Self::keep_runs).
    #[must_use]
    pub fn keep_runs(mut self, value: Duration) -> Self {
        self.keep_runs = Some(value);
        self
    }

    /// Sets [`journal_entries`](field@Self::journal_entries).
    #[must_use]
    pub fn journal_entries(mut self, value: u64) -> Self {
        self.journal_entries = Some(value);
        self
    }

    /// Sets [`journal_bytes`](field@Self::journal_bytes).
    #[must_use]
    pub fn journal_bytes(mut self, value: u64) -> Self {
        self.journal_bytes = Some(value);
        self
    }

    /// Sets [`schema_id`](field@Self::schema_id).
    #[must_use]
    pub fn schema_id(mut self, value: u64) -> Self {
        self.schema_id = Some(value);
        self
    }

    /// Sets [`schema_prefix`](field@Self::schema_prefix).
    #[must_use]
    pub fn schema_prefix(mut self, value: bool) -> Self {
        self.schema_prefix = Some(value);
        self
    }

    // end generated

    /// Sets [`retain`](field@Self::retain).
    #[must_use]
    pub fn retain(mut self, value: Retain) -> Self {
        self.retain = value;
        self
    }

    /// Sets [`default_subscription`](field@Self::default_subscription).
    #[must_use]
    pub fn default_subscription(mut self, value: SubscriptionSettings) -> Self {
        self.default_subscription = value;
        self
    }

    /// Sets [`partitions`](field@Self::partitions).
    #[must_use]
    pub fn partitions(mut self, value: u32) -> Self {
        self.partitions = value;
        self
    }

    /// Sets [`shards`](field@Self::shards).
    #[must_use]
    pub fn shards(mut self, value: u32) -> Self {
        self.shards = value;
        self
    }

    /// Adds a pattern to [`routes`](Self::routes).
    #[must_use]
    pub fn route(mut self, pattern: impl Into<String>) -> Self {
        self.routes.push(pattern.into());
        self
    }

    pub(crate) fn to_wire(&self) -> Result<v1::QueueSettings, Error> {
        Ok(v1::QueueSettings {
            // generated: spec-to-wire queue
            ttl_ms: millis("ttl", self.ttl)?,
            priorities: self.priorities.unwrap_or_default(),
            max_length: at_least_one("max_length", self.max_length)?,
            max_bytes: at_least_one("max_bytes", self.max_bytes)?,
            on_full: self.on_full.map_or(0, OnFull::to_wire),
            trace_bytes: at_least_one("trace_bytes", self.trace_bytes)?,
            compression: self.compression.map_or(0, Compression::to_wire),
            workflow: self.workflow,
            keep_runs_ms: self
                .keep_runs
                .map(|it| millis("keep_runs", nonzero(it)))
                .transpose()?,
            journal_entries: self.journal_entries,
            journal_bytes: self.journal_bytes,
            schema_id: self.schema_id,
            schema_prefix: self.schema_prefix,
            // end generated
            retain: Some(self.retain.encode()?),
            routes: self.routes.clone(),
        })
    }

    pub(crate) fn from_wire(wire: v1::QueueSettings) -> Self {
        Self {
            // generated: spec-from-wire queue
            ttl: nonzero_duration(wire.ttl_ms),
            priorities: nonzero(wire.priorities),
            max_length: nonzero(wire.max_length),
            max_bytes: nonzero(wire.max_bytes),
            on_full: nonzero(wire.on_full).map(OnFull::from_wire),
            trace_bytes: nonzero(wire.trace_bytes),
            compression: nonzero(wire.compression).map(Compression::from_wire),
            workflow: wire.workflow.and_then(nonzero),
            keep_runs: wire.keep_runs_ms.and_then(nonzero_duration),
            journal_entries: wire.journal_entries.and_then(nonzero),
            journal_bytes: wire.journal_bytes.and_then(nonzero),
            schema_id: wire.schema_id.and_then(nonzero),
            schema_prefix: wire.schema_prefix.and_then(nonzero),
            // end generated
            retain: wire.retain.map_or_else(Retain::default, Retain::from_wire),
            routes: wire.routes,
            ..Self::default()
        }
    }

    /// Builds the update from `current` to these settings. Settings added in later releases are
    /// included only if they changed, because an older cluster may refuse them. The server keeps
    /// the stored value of each omitted one.
    pub(crate) fn into_update(self, current: &Self) -> Self {
        Self {
            // generated: spec-changes queue compression..
            compression: if_changed(self.compression, current.compression),
            workflow: if_changed(self.workflow, current.workflow),
            keep_runs: if_changed(self.keep_runs, current.keep_runs),
            journal_entries: if_changed(self.journal_entries, current.journal_entries),
            journal_bytes: if_changed(self.journal_bytes, current.journal_bytes),
            schema_id: if_changed(self.schema_id, current.schema_id),
            schema_prefix: if_changed(self.schema_prefix, current.schema_prefix),
            // end generated
            ..self
        }
    }

    /// Fails if an older server has ignored one of these settings.
    pub(crate) fn check_stored(&self, stored: &Self) -> Result<(), Error> {
        // generated: spec-ignored queue compression..
        check_applied("compression", self.compression, stored.compression)?;
        check_applied("workflow", self.workflow, stored.workflow)?;
        check_applied("keep_runs", self.keep_runs, stored.keep_runs)?;
        check_applied(
            "journal_entries",
            self.journal_entries,
            stored.journal_entries,
        )?;
        check_applied("journal_bytes", self.journal_bytes, stored.journal_bytes)?;
        check_applied("schema_id", self.schema_id, stored.schema_id)?;
        check_applied("schema_prefix", self.schema_prefix, stored.schema_prefix)?;
        // end generated
        Ok(())
    }
}

fn if_changed<T: Default + PartialEq>(wanted: Option<T>, current: Option<T>) -> Option<T> {
    let wanted = wanted.unwrap_or_default();
    (wanted != current.unwrap_or_default()).then_some(wanted)
}

fn check_applied<T: Default + PartialEq>(
    name: &str,
    sent: Option<T>,
    stored: Option<T>,
) -> Result<(), Error> {
    if sent.and_then(nonzero).is_some() && stored.is_none() {
        let problem = format!("this server has no {name}; upgrade it");
        return Err(Error::Protocol(problem));
    }
    Ok(())
}

impl From<QueueSettings> for QueueSpec {
    fn from(settings: QueueSettings) -> Self {
        Self {
            ttl: settings.ttl,
            priorities: nonzero(settings.priorities),
            max_length: settings.max_length,
            max_bytes: settings.max_bytes,
            on_full: settings.on_full,
            retain: settings.retain,
            routes: settings.routes,
            trace_bytes: settings.trace_bytes,
            ..Self::default()
        }
    }
}

impl From<NewQueue> for QueueSpec {
    fn from(new: NewQueue) -> Self {
        Self::from(new.settings).default_subscription(new.default_subscription)
    }
}

/// Keeps only the settings that [`QueueSettings`] has.
impl From<QueueSpec> for QueueSettings {
    fn from(spec: QueueSpec) -> Self {
        Self {
            ttl: spec.ttl,
            priorities: spec.priorities.unwrap_or_default(),
            max_length: spec.max_length,
            max_bytes: spec.max_bytes,
            on_full: spec.on_full,
            retain: spec.retain,
            routes: spec.routes,
            trace_bytes: spec.trace_bytes,
        }
    }
}
