//! Row types for namespaces.

use prost::Message;

use crate::command::{Floor, Quotas};

/// A namespace's usage counters and quotas. See [`super::Table::Namespace`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Namespace {
    #[prost(uint64, tag = "1")]
    pub queues: u64,
    #[prost(uint64, tag = "2")]
    pub producers: u64,
    /// The number of keys in the namespace's key-value store.
    #[prost(uint64, tag = "3")]
    pub kv_keys: u64,
    /// The total size of the keys and values in the namespace's key-value store.
    #[prost(uint64, tag = "4")]
    pub kv_bytes: u64,
    /// The version of the last KV write.
    #[prost(uint64, tag = "5")]
    pub last_version: u64,
    /// The number of tombstones of deleted queues, in [`super::Table::Tombstone`].
    #[prost(uint64, tag = "6")]
    pub tombstones: u64,
    /// The sequence number of the most recently created queue tombstone.
    #[prost(uint64, tag = "7")]
    pub last_former: u64,
    /// The first position of a new queue whose name has no row in [`super::Table::Tombstone`]; 0
    /// means 1.
    #[prost(uint64, tag = "8")]
    pub floor_position: u64,
    /// The first lease token of a new queue whose name has no tombstone.
    #[prost(uint64, tag = "9")]
    pub floor_token: u64,
    /// The number of subscriptions in all of the namespace's queues.
    #[prost(uint64, tag = "10")]
    pub subscriptions: u64,
    #[prost(uint64, tag = "11")]
    pub consumers: u64,
    /// The encoded size of all stored messages. Messages of deleted queues count until they are
    /// swept.
    #[prost(uint64, tag = "12")]
    pub bytes: u64,
    /// The revision of the quotas. The namespace `default` stores 0 until its quotas first change,
    /// and reports that as revision 1. A deleted namespace has no revision.
    #[prost(uint64, tag = "13")]
    pub revision: u64,
    #[prost(message, optional, tag = "14")]
    pub quotas: Option<Quotas>,
    /// The highest next position of any deleted queue.
    #[prost(uint64, tag = "15")]
    pub top_position: u64,
    /// The highest next lease token of any deleted queue.
    #[prost(uint64, tag = "16")]
    pub top_token: u64,
    /// The number of exchanges, excluding the built-in ones.
    #[prost(uint64, tag = "17")]
    pub exchanges: u64,
    /// The number of bindings to auto-delete exchanges. It is limited, to bound the work of a
    /// cascading deletion.
    #[prost(uint64, tag = "18")]
    pub cascading: u64,
    /// The size of the message bodies that no single queue accounts for. These are the bodies that
    /// several queues share, and the bodies that stay stored only for pending dead letters or other
    /// copies.
    #[prost(uint64, tag = "19")]
    pub pinned_bytes: u64,
    /// The size of the namespace's exchanges and bindings.
    #[prost(uint64, tag = "20")]
    pub topology_bytes: u64,
    /// The number of published copies that are waiting for space in their queues: the sum of
    /// `inbound` over all queues, including deleted ones.
    #[prost(uint64, tag = "21")]
    pub inbound: u64,
    /// The number of idempotency key records. They are stored in the KV, but not counted in
    /// `kv_keys`.
    #[prost(uint64, tag = "22")]
    pub records: u64,
    /// The size of the idempotency key records.
    #[prost(uint64, tag = "23")]
    pub record_bytes: u64,
    /// The size of the stored statuses of finished messages, summed over the namespace's queues.
    #[prost(uint64, tag = "24")]
    pub status_bytes: u64,
    /// The number of partitioned queues.
    #[prost(uint64, tag = "25")]
    pub partitioned_queues: u64,
    /// The partition count that the namespace's partition-local KV keys are tied to. A transaction
    /// may combine such keys with a queue's leases only if the queue has this many partitions.
    #[prost(uint32, tag = "26")]
    pub key_partitions: u32,
    /// Whether all of the namespace's partitioned queues were partitioned in version 7 or later.
    #[prost(bool, tag = "27")]
    pub is_partitioned_since_joins: bool,
    /// Set if only Kafka topics without subscriptions have determined `key_partitions`. Another
    /// queue may then still change `key_partitions` to its own partition count. Since version 7.
    #[prost(bool, tag = "28")]
    pub has_unclaimed_keys: bool,
    /// The bytes charged to the quota for the state of Kafka-style producers. Since version 7.
    #[prost(uint64, tag = "29")]
    pub appender_bytes: u64,
    /// The bytes charged to the quota for the messages' failure reasons, in
    /// [`super::Table::Failures`].
    #[prost(uint64, tag = "30")]
    pub failure_bytes: u64,
    /// The size of the journals of the namespace's workflow runs.
    #[prost(uint64, tag = "31")]
    pub journal_bytes: u64,
    /// Whether this partition knows that some queue of the namespace has ever had a [schema
    /// rule](crate::rules). Since version 7.
    #[prost(bool, tag = "32")]
    pub has_rules: bool,
}

impl Namespace {
    pub(crate) fn quotas(&self) -> Quotas {
        self.quotas.unwrap_or_default()
    }

    /// The bytes that count against the namespace's byte quota.
    pub(crate) fn stored_bytes(&self) -> u64 {
        [
            self.kv_bytes,
            self.record_bytes,
            self.pinned_bytes,
            self.topology_bytes,
            self.status_bytes,
        ]
        .into_iter()
        .chain([self.appender_bytes, self.failure_bytes, self.journal_bytes])
        .fold(self.bytes, u64::saturating_add)
    }

    /// The key and byte counters of one part of the KV: the idempotency key records if `of_records`
    /// is set, and otherwise all other keys.
    pub(crate) fn kv_counters(&mut self, of_records: bool) -> (&mut u64, &mut u64) {
        match of_records {
            true => (&mut self.records, &mut self.record_bytes),
            false => (&mut self.kv_keys, &mut self.kv_bytes),
        }
    }

    /// The highest position and lease token of the namespace's deleted queues, and its highest KV
    /// version.
    pub(crate) fn high_water_marks(&self) -> Ends {
        Ends {
            position: self.floor_position.max(self.top_position),
            token: self.floor_token.max(self.top_token),
            version: self.last_version,
        }
    }
}

/// The shard-wide counters of namespaces. See [`super::Table::Meta`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Namespaces {
    /// The number of namespaces, excluding `default`.
    #[prost(uint64, tag = "1")]
    pub count: u64,
    /// The number of tombstones of deleted namespaces, in [`super::Table::NamespaceTombstone`].
    #[prost(uint64, tag = "2")]
    pub tombstones: u64,
    /// Where positions, lease tokens and KV versions start in a new namespace whose name has no
    /// tombstone.
    #[prost(message, optional, tag = "3")]
    pub floor: Option<Ends>,
    /// The number of namespaces placed in data shards, in [`super::Table::Placement`].
    #[prost(uint64, tag = "4")]
    pub placed: u64,
}

/// Where a recreated namespace continues numbering, so that no position, lease token or KV version
/// is reused. See [`super::Table::NamespaceTombstone`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Ends {
    /// Queues begin at this position or above; 0 means 1.
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// Lease tokens begin at this value or above.
    #[prost(uint64, tag = "2")]
    pub token: u64,
    /// The version of the last KV write.
    #[prost(uint64, tag = "3")]
    pub version: u64,
}

impl Ends {
    /// The field-wise maximum.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            position: self.position.max(other.position),
            token: self.token.max(other.token),
            version: self.version.max(other.version),
        }
    }
}

impl From<Floor> for Ends {
    fn from(
        Floor {
            position,
            token,
            version,
        }: Floor,
    ) -> Self {
        let next = |last: u64| last + u64::from(last > 0);
        Self {
            position: next(position),
            token: next(token),
            version,
        }
    }
}

impl From<Ends> for Floor {
    fn from(
        Ends {
            position,
            token,
            version,
        }: Ends,
    ) -> Self {
        Self {
            position: position.saturating_sub(1),
            token: token.saturating_sub(1),
            version,
        }
    }
}
