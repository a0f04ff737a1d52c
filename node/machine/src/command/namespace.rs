//! Commands for namespaces and their quotas.

use crate::limits::{IDEMPOTENCY_KEYS_DEFAULT, KV_BYTES_MAX, KV_BYTES_PER_KEY, KV_KEYS_MAX};

/// The prefix of the KV keys under which idempotency keys are remembered. The prefix starts with a
/// Unicode noncharacter, so it sorts after all application keys and does not collide with them.
pub const IDEMPOTENCY_PREFIX: &str = "\u{10FFFF}once/";

/// The prefix of the KV keys that mark a Kafka topic as refused. These keys hold no user data, so
/// since version 7 they are deleted with their namespace.
pub const REFUSED_TOPIC_PREFIX: &str = "$kafka/refused/";

/// The KV key with the schema registry's counters and defaults. Since version 7, it is deleted with
/// its namespace.
pub const SCHEMA_STATE_KEY: &str = "$kafka/schema/state";

/// Creates, changes or deletes a namespace.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct PutNamespace {
    /// The namespace's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The namespace's current revision, or 0 if it does not exist yet. Any other value is refused.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The new quotas; `None` deletes the namespace.
    #[prost(message, optional, tag = "3")]
    pub quotas: Option<Quotas>,
}

/// A namespace's resource limits. A zero means the system's default limit.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Quotas {
    /// The maximum number of queues.
    #[prost(uint64, tag = "1")]
    pub queues: u64,
    /// The maximum number of subscriptions, over all of the namespace's queues.
    #[prost(uint64, tag = "2")]
    pub subscriptions: u64,
    /// The maximum number of consumer sessions.
    #[prost(uint64, tag = "3")]
    pub consumers: u64,
    /// The maximum stored bytes: messages, and keys and values of the KV.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// The maximum messages published per second. Enforced by the leader.
    #[prost(uint64, tag = "5")]
    pub messages_per_second: u64,
    /// The maximum connections with open producers or consumers. Enforced by the leader.
    #[prost(uint64, tag = "6")]
    pub connections: u64,
    /// The maximum number of keys in the KV. 0 means [`KV_KEYS_MAX`]. Since version 6.
    #[prost(uint64, tag = "7")]
    pub keys: u64,
    /// The maximum number of remembered idempotency keys. 0 means [`IDEMPOTENCY_KEYS_DEFAULT`].
    /// Since version 6.
    #[prost(uint64, tag = "8")]
    pub idempotency_keys: u64,
}

impl Quotas {
    /// The effective limit on keys in the KV.
    pub fn keys_max(&self) -> u64 {
        if self.keys == 0 {
            KV_KEYS_MAX
        } else {
            self.keys
        }
    }

    /// The limit on the size of the KV's keys and values.
    pub fn kv_bytes_max(&self) -> u64 {
        self.keys.saturating_mul(KV_BYTES_PER_KEY).max(KV_BYTES_MAX)
    }

    /// The effective limit on idempotency keys.
    pub fn idempotency_keys_max(&self) -> u64 {
        if self.idempotency_keys == 0 {
            IDEMPOTENCY_KEYS_DEFAULT
        } else {
            self.idempotency_keys
        }
    }
}
