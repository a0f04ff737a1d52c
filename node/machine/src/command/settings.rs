//! Queue and subscription settings.

/// Settings of a queue. A zero means that there is no such rule.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct QueueSettings {
    /// How long after it was due a message expires if it does not say so itself, in milliseconds.
    #[prost(uint64, tag = "1")]
    pub ttl_ms: u64,
    /// Whether messages may have a priority. Not together with a subscription whose order is not `none`.
    #[prost(bool, tag = "2")]
    pub priorities: bool,
    /// Most messages that any subscription may have.
    #[prost(uint64, tag = "3")]
    pub max_length: u64,
    /// Most encoded bytes of messages that any subscription may have.
    #[prost(uint64, tag = "4")]
    pub max_bytes: u64,
    /// An [`OnFull`]; only with one of the limits.
    #[prost(enumeration = "OnFull", tag = "5")]
    pub on_full: i32,
    /// When messages leave the disk.
    #[prost(message, required, tag = "6")]
    pub retain: Retain,
    /// How many bytes its trace may have.
    #[prost(uint64, tag = "7")]
    pub trace_bytes: u64,
    /// A [`Compression`]. A command that leaves it unspecified keeps that of an existing queue.
    /// Since version 6.
    #[prost(enumeration = "Compression", tag = "8")]
    pub compression: i32,
}

impl QueueSettings {
    /// With the compression of the existing queue, unless they ask for another.
    pub(crate) fn for_existing(self, existing: &Self) -> Self {
        let keeps = match (self.compression(), existing.compression()) {
            (Compression::Unspecified, _) | (Compression::Lz4, Compression::Unspecified) => {
                existing
            }
            _ => &self,
        };
        Self {
            compression: keeps.compression,
            ..self
        }
    }
}

/// How the leader compresses the batches that are published to a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Compression {
    /// The default: [`Compression::Lz4`].
    Unspecified = 0,
    /// Batches are stored as they are.
    None = 1,
    /// Fast.
    Lz4 = 2,
    /// Smaller, for more CPU time.
    Zstd = 3,
}

/// When messages leave the disk: the batches in which they were published, each as a whole. `for_ms`,
/// `bytes`, `count` and `latest_per_key` are bounds, and a batch is within them as long as each of them keeps
/// it. No bound at all means `until_done`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Retain {
    /// Nothing leaves that some subscription is not done with. Without it, what is not within the bounds
    /// leaves, done or not.
    #[prost(bool, tag = "1")]
    pub until_done: bool,
    /// Keeps what was published less than so many milliseconds ago; 0: no such bound.
    #[prost(uint64, tag = "2")]
    pub for_ms: u64,
    /// Keeps what fewer than so many encoded bytes were published after; 0: no such bound.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// Keeps what fewer than so many messages were published after; 0: no such bound.
    #[prost(uint64, tag = "4")]
    pub count: u64,
    /// Keeps the latest message of each key. Every message needs one. Fixed when the queue is created.
    #[prost(bool, tag = "5")]
    pub latest_per_key: bool,
}

impl Retain {
    /// Whether there is a bound that the oldest messages are the first to be beyond.
    pub(crate) fn has_front(&self) -> bool {
        self.for_ms != 0 || self.bytes != 0 || self.count != 0
    }

    /// Whether there is any bound.
    pub(crate) fn has_bounds(&self) -> bool {
        self.has_front() || self.latest_per_key
    }
}

/// Settings of a subscription. A zero means the default.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Settings {
    /// An [`Order`].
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
    /// By how many percent a backoff may be shorter, drawn from the entry that holds the failure.
    #[prost(uint32, optional, tag = "5")]
    pub jitter_percent: Option<u32>,
    /// A message that failed so often is exhausted; 0: none ever is.
    #[prost(uint32, tag = "6")]
    pub max_attempts: u32,
    /// An [`OnExhausted`]; only with `max_attempts`.
    #[prost(enumeration = "OnExhausted", tag = "7")]
    pub on_exhausted: i32,
    /// How many messages of one key may be leased at once; only with [`Order::Key`].
    #[prost(uint32, tag = "8")]
    pub per_key_inflight: u32,
    /// Messages are acknowledged before they are sent: at most once.
    #[prost(bool, tag = "9")]
    pub auto_ack: bool,
    /// Most messages that it may have; 0: no limit.
    #[prost(uint64, tag = "10")]
    pub max_lag: u64,
    /// An [`OnFull`]: what happens to a publish that would make it lag further; only with `max_lag`.
    #[prost(enumeration = "OnFull", tag = "11")]
    pub on_lag: i32,
    /// A message with which so many consumers died one after the other is exhausted, too.
    #[prost(uint32, tag = "12")]
    pub max_deaths: u32,
}

/// How a subscription orders what it hands out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Order {
    /// The default: [`Order::None`].
    Unspecified = 0,
    /// Competing consumers; a returned message keeps its position.
    None = 1,
    /// One active consumer; nothing overtakes.
    Total = 2,
    /// The same inside each key; keys run in parallel.
    Key = 3,
}

/// What becomes of a message that has failed too often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum OnExhausted {
    /// The default: [`OnExhausted::Park`].
    Unspecified = 0,
    /// It is parked, and no longer in anybody's way.
    Park = 1,
    /// It is parked, and so is whatever follows it under its key; only with [`Order::Key`].
    ParkKey = 2,
    /// It is parked where it stands: what follows it in its order waits. Not with [`Order::None`].
    Block = 3,
    /// It is done.
    Discard = 4,
}

/// What happens to a publish that a queue has no room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum OnFull {
    /// The default: [`OnFull::Reject`].
    Unspecified = 0,
    /// It is refused.
    Reject = 1,
    /// The oldest messages make room, whoever holds them.
    DropOldest = 2,
}
