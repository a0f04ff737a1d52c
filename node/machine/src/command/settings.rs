//! Queue and subscription settings.

/// Settings of a queue. A zero means that the setting is off.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct QueueSettings {
    /// The default time to live of a message, counted from when it is due, in milliseconds.
    #[prost(uint64, tag = "1")]
    pub ttl_ms: u64,
    /// Whether messages may have a priority. Requires order `none` in every subscription.
    #[prost(bool, tag = "2")]
    pub priorities: bool,
    /// The maximum backlog of any one subscription, in messages.
    #[prost(uint64, tag = "3")]
    pub max_length: u64,
    /// The maximum backlog of any one subscription, in encoded bytes.
    #[prost(uint64, tag = "4")]
    pub max_bytes: u64,
    /// An [`OnFull`]: what happens to a publish when the queue is full. Requires `max_length` or
    /// `max_bytes`.
    #[prost(enumeration = "OnFull", tag = "5")]
    pub on_full: i32,
    /// The retention policy.
    #[prost(message, required, tag = "6")]
    pub retain: Retain,
    /// The size limit of the queue's trace of message lifecycle events, in bytes.
    #[prost(uint64, tag = "7")]
    pub trace_bytes: u64,
    /// A [`Compression`] for the queue's batches. If a command leaves it unspecified, an existing
    /// queue keeps its current compression. Since version 6.
    #[prost(enumeration = "Compression", tag = "8")]
    pub compression: i32,
    /// Whether each message starts a workflow run. Fixed when the queue is created. If an update
    /// omits this or any later field, that setting stays unchanged. Since version 7.
    #[prost(bool, optional, tag = "9")]
    pub workflow: Option<bool>,
    /// How long a finished workflow run is kept, in milliseconds.
    #[prost(uint64, optional, tag = "10")]
    pub keep_runs_ms: Option<u64>,
    /// The maximum number of entries in a workflow run's journal.
    #[prost(uint64, optional, tag = "11")]
    pub journal_entries: Option<u64>,
    /// The maximum size of a workflow run's journal, in bytes.
    #[prost(uint64, optional, tag = "12")]
    pub journal_bytes: Option<u64>,
    /// The id of the schema that bodies must match.
    #[prost(uint64, optional, tag = "13")]
    pub schema_id: Option<u64>,
    /// Whether each message body must start with a prefix that names one of the queue's schemas in
    /// the registry, and must match that schema.
    #[prost(bool, optional, tag = "14")]
    pub schema_prefix: Option<bool>,
}

impl QueueSettings {
    /// Returns these settings, with each omitted setting taken from `existing`.
    pub(crate) fn with_omitted_from(self, existing: &Self) -> Self {
        let keeps = match (self.compression(), existing.compression()) {
            (Compression::Unspecified, _) | (Compression::Lz4, Compression::Unspecified) => {
                existing
            }
            _ => &self,
        };
        Self {
            compression: keeps.compression,
            workflow: given_if_changed(self.workflow, existing.workflow),
            keep_runs_ms: given_if_changed(self.keep_runs_ms, existing.keep_runs_ms),
            journal_entries: given_if_changed(self.journal_entries, existing.journal_entries),
            journal_bytes: given_if_changed(self.journal_bytes, existing.journal_bytes),
            schema_id: given_if_changed(self.schema_id, existing.schema_id),
            schema_prefix: given_if_changed(self.schema_prefix, existing.schema_prefix),
            ..self
        }
    }

    /// Whether any workflow setting is given.
    pub(crate) fn has_workflow_settings(&self) -> bool {
        let limits = self
            .keep_runs_ms
            .or(self.journal_entries)
            .or(self.journal_bytes);
        self.workflow.is_some() || limits.is_some()
    }
}

/// Returns `given` if it differs from `existing`, and otherwise `existing`. Absent and zero both
/// mean the default, so they count as equal.
fn given_if_changed<T: Copy + Default + PartialEq>(
    given: Option<T>,
    existing: Option<T>,
) -> Option<T> {
    given
        .filter(|given| *given != existing.unwrap_or_default())
        .or(existing)
}

/// How the leader compresses the batches that are published to a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Compression {
    /// The default: [`Compression::Lz4`].
    Unspecified = 0,
    /// Batches are stored as they are.
    None = 1,
    /// Faster than Zstandard, but compresses less.
    Lz4 = 2,
    /// Compresses better than LZ4, but uses more CPU time.
    Zstd = 3,
}

/// The retention policy. Messages are deleted in whole batches, as they were published. `for_ms`,
/// `bytes`, `count` and `latest_per_key` are limits, and a batch is retained only while it is
/// within all of them. Setting no limit implies `until_done`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Retain {
    /// Keeps messages until every subscription is done with them. If unset, messages beyond the
    /// retention limits are deleted even if they are unprocessed.
    #[prost(bool, tag = "1")]
    pub until_done: bool,
    /// Keeps a batch for this many milliseconds after it was published. 0 means no limit.
    #[prost(uint64, tag = "2")]
    pub for_ms: u64,
    /// Keeps a batch until this many encoded bytes of newer messages follow it. 0 means no limit.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// Keeps a batch until this many newer messages follow it. 0 means no limit.
    #[prost(uint64, tag = "4")]
    pub count: u64,
    /// Keeps the latest message of each key. Every message then needs a key. Fixed when the queue
    /// is created.
    #[prost(bool, tag = "5")]
    pub latest_per_key: bool,
}

impl Retain {
    /// Whether there is a limit on age, size or count, which deletes the oldest messages first.
    pub(crate) fn has_age_size_or_count_limit(&self) -> bool {
        self.for_ms != 0 || self.bytes != 0 || self.count != 0
    }

    /// Whether there is any retention limit.
    pub(crate) fn has_bounds(&self) -> bool {
        self.has_age_size_or_count_limit() || self.latest_per_key
    }
}

/// Settings of a subscription. A zero means the default.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Settings {
    /// An [`Order`]: whether messages are delivered in total order, in order per key, or in none.
    #[prost(enumeration = "Order", tag = "1")]
    pub order: i32,
    /// Length of a lease, in milliseconds.
    #[prost(uint64, tag = "2")]
    pub lease_ms: u64,
    /// Backoff after the first failure, in milliseconds.
    #[prost(uint64, tag = "3")]
    pub backoff_first_ms: u64,
    /// The longest backoff, in milliseconds.
    #[prost(uint64, tag = "4")]
    pub backoff_last_ms: u64,
    /// The percentage by which a backoff may be shortened. The actual amount is derived from the
    /// Raft entry that records the failure, so all replicas agree on it.
    #[prost(uint32, optional, tag = "5")]
    pub jitter_percent: Option<u32>,
    /// After this many failed attempts, `on_exhausted` applies to a message. 0 means no limit.
    #[prost(uint32, tag = "6")]
    pub max_attempts: u32,
    /// An [`OnExhausted`]: what happens to a message after `max_attempts` failures. Requires
    /// `max_attempts`.
    #[prost(enumeration = "OnExhausted", tag = "7")]
    pub on_exhausted: i32,
    /// How many messages of one key may be leased at once; only with [`Order::Key`].
    #[prost(uint32, tag = "8")]
    pub per_key_inflight: u32,
    /// If set, messages are acknowledged before they are sent, so each is delivered at most once.
    #[prost(bool, tag = "9")]
    pub auto_ack: bool,
    /// The maximum backlog, in messages. 0 means no limit.
    #[prost(uint64, tag = "10")]
    pub max_lag: u64,
    /// An [`OnFull`]: what happens to a publish that would grow the backlog beyond `max_lag`; only
    /// with `max_lag`.
    #[prost(enumeration = "OnFull", tag = "11")]
    pub on_lag: i32,
    /// Once this many consumers in a row have died while holding a message, it is treated as having
    /// run out of attempts (see `on_exhausted`).
    #[prost(uint32, tag = "12")]
    pub max_deaths: u32,
}

/// The delivery order of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Order {
    /// The default: [`Order::None`].
    Unspecified = 0,
    /// No strict order: consumers compete for messages, and a returned message keeps its position.
    None = 1,
    /// One active consumer; no message overtakes an earlier one.
    Total = 2,
    /// Strict order within each key; different keys run in parallel.
    Key = 3,
}

/// What happens to a message that has failed too often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum OnExhausted {
    /// The default: [`OnExhausted::Park`].
    Unspecified = 0,
    /// The message is parked, and blocks no other message.
    Park = 1,
    /// The message is parked, together with the later messages of its key; only with
    /// [`Order::Key`].
    ParkKey = 2,
    /// The message is parked in place, and blocks the messages ordered after it. Not with
    /// [`Order::None`].
    Block = 3,
    /// The message is discarded and counts as done.
    Discard = 4,
}

/// What happens to a publish to a full queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum OnFull {
    /// The default: [`OnFull::Reject`].
    Unspecified = 0,
    /// The publish is refused.
    Reject = 1,
    /// The oldest messages are dropped, even if they are leased.
    DropOldest = 2,
}
