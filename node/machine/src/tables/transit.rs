//! Row types for partitioned queues, and for parcels: batches that are waiting to be relayed to
//! other partitions.

use bytes::Bytes;

use crate::command::{Cargo, Parcel};
use crate::reply::Span;

/// Describes one partition of a partitioned queue.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Partitioning {
    /// The namespace, without a partition.
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(uint32, tag = "3")]
    pub count: u32,
    /// The partition that this row belongs to.
    #[prost(uint32, tag = "4")]
    pub own: u32,
    /// The round-robin position: the partition that gets the next batch whose messages name no
    /// partition, key or id.
    #[prost(uint32, tag = "5")]
    pub turn: u32,
    /// See [`crate::command::Definition::origin`].
    #[prost(uint64, tag = "6")]
    pub origin: u64,
    /// The relay number of the queue's latest definition that this partition has applied.
    #[prost(uint64, tag = "7")]
    pub defined: u64,
    /// In partition 0: see [`crate::command::Definition::known`].
    #[prost(uint64, tag = "8")]
    pub known: u64,
}

/// An outbox to another partition. See [`super::Table::Transit`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Transit {
    /// The namespace, without a partition.
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(uint32, tag = "2")]
    pub source: u32,
    /// The target partition. 0 for definitions, whose parcels name their targets.
    #[prost(uint32, tag = "3")]
    pub target: u32,
    #[prost(enumeration = "Cargo", tag = "4")]
    pub cargo: i32,
    #[prost(string, tag = "5")]
    pub queue: String,
    /// For placed messages: the queue's id in the source partition. The messages are discarded once
    /// that queue is deleted.
    #[prost(uint64, tag = "6")]
    pub queue_id: u64,
    #[prost(uint64, tag = "7")]
    pub messages: u64,
    #[prost(uint64, tag = "8")]
    pub bytes: u64,
    /// When the outbox was created or last trimmed; 0 before version 7.
    #[prost(uint64, tag = "9")]
    pub progress_ms: u64,
}

/// See [`super::Table::Parcel`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StoredParcel {
    /// The parcel, without its message bytes.
    #[prost(message, required, tag = "1")]
    pub parcel: Parcel,
    /// The id of the shared body that holds the parcel's messages.
    #[prost(uint64, tag = "2")]
    pub shared: u64,
    /// The key of the parcel's outbox in [`super::Table::Transit`].
    #[prost(bytes = "bytes", tag = "3")]
    pub outbox: Bytes,
    /// For a definition: it is sent to the partitions `1..targets_end`. A definition that another
    /// partition sends back goes to partition 0.
    #[prost(uint32, tag = "4")]
    pub targets_end: u32,
    /// If the parcel holds a queue definition: the queue's name.
    #[prost(string, tag = "5")]
    pub queue: String,
    /// The relayed parcel from which this parcel was created. Since version 7.
    #[prost(message, optional, tag = "6")]
    pub via: Option<Via>,
    /// If the parcel holds a `Join`: the hashes that index it. See [`super::Table::Tagged`]. Since
    /// version 7.
    #[prost(fixed64, repeated, tag = "7")]
    pub tags: Vec<u64>,
}

/// Identifies the relayed parcel that a local one was created from. See [`super::Table::Onward`].
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Via {
    #[prost(uint32, tag = "1")]
    pub source: u32,
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

/// How much of another partition's outbox this partition has received. See
/// [`super::Table::Relayed`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Relayed {
    /// All messages below this number have been received.
    #[prost(uint64, tag = "1")]
    pub next: u64,
    /// Before version 7: the numbers under which this partition passed on messages from parcels
    /// that the source may send again.
    #[prost(message, optional, tag = "2")]
    pub onward: Option<Span>,
    /// The numbers of the parcels that the last overtaking relay delivered out of order. Since
    /// version 7.
    #[prost(uint64, repeated, tag = "3")]
    pub overtaken: Vec<u64>,
    /// All parcels that have ever overtaken others are below this number. Since version 7.
    #[prost(uint64, tag = "4")]
    pub overtaken_end: u64,
}
