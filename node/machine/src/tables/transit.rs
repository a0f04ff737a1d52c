//! Row types for partitioned queues, and for parcels: batches that are waiting to be relayed to
//! other partitions.

use bytes::Bytes;

use crate::command::{Cargo, Parcel};
use crate::reply::Span;

/// Describes one partition of a partitioned queue.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Partitioning {
    /// The namespace's name, without a partition suffix.
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(uint32, tag = "3")]
    pub count: u32,
    /// The number of the partition that stores this row.
    #[prost(uint32, tag = "4")]
    pub own: u32,
    /// The round-robin position: the partition that gets the next batch whose messages name no
    /// partition, key or id.
    #[prost(uint32, tag = "5")]
    pub turn: u32,
    /// The queue's id in partition 0, which distinguishes it from earlier and later queues of the
    /// same name. See [`crate::command::Definition::origin`].
    #[prost(uint64, tag = "6")]
    pub origin: u64,
    /// The relay number of the latest queue definition (its settings and subscriptions) that this
    /// partition has received and applied.
    #[prost(uint64, tag = "7")]
    pub defined: u64,
    /// In partition 0, after a data loss: the relay number of the latest definition of this queue
    /// that was recovered from another partition. See [`crate::command::Definition::known`].
    #[prost(uint64, tag = "8")]
    pub known: u64,
}

/// An outbox to another partition. See [`super::Table::Transit`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Transit {
    /// The namespace's name, without a partition suffix.
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(uint32, tag = "2")]
    pub source: u32,
    /// The target partition. An outbox of queue definitions stores 0, because each definition names
    /// its own targets.
    #[prost(uint32, tag = "3")]
    pub target: u32,
    #[prost(enumeration = "Cargo", tag = "4")]
    pub cargo: i32,
    #[prost(string, tag = "5")]
    pub queue: String,
    /// For messages published to a partitioned queue: the queue's id in the source partition. The
    /// messages are discarded once that queue is deleted.
    #[prost(uint64, tag = "6")]
    pub queue_id: u64,
    #[prost(uint64, tag = "7")]
    pub messages: u64,
    #[prost(uint64, tag = "8")]
    pub bytes: u64,
    /// When the outbox last made progress: it was created, or delivered batches were removed from
    /// it. 0 before version 7.
    #[prost(uint64, tag = "9")]
    pub progress_ms: u64,
}

/// A batch that waits to be relayed to another partition. See [`super::Table::Parcel`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StoredParcel {
    /// The batch to relay, without its message bytes.
    #[prost(message, required, tag = "1")]
    pub parcel: Parcel,
    /// The id of the shared body row that holds the batch's messages.
    #[prost(uint64, tag = "2")]
    pub shared: u64,
    /// The row key of the outbox in which the batch waits to be relayed, in
    /// [`super::Table::Transit`].
    #[prost(bytes = "bytes", tag = "3")]
    pub outbox: Bytes,
    /// For a queue definition: it is relayed to the partitions `1..targets_end`. A definition that
    /// another partition sends back goes to partition 0.
    #[prost(uint32, tag = "4")]
    pub targets_end: u32,
    /// If the relayed item is a queue definition: the queue's name.
    #[prost(string, tag = "5")]
    pub queue: String,
    /// If this batch passes on messages received from another partition: the batch in which they
    /// arrived. Since version 7.
    #[prost(message, optional, tag = "6")]
    pub via: Option<Via>,
    /// If the relayed item is a `Join`: the hashes of its name and message key, by which
    /// [`super::Table::Tagged`] indexes it. Since version 7.
    #[prost(fixed64, repeated, tag = "7")]
    pub tags: Vec<u64>,
}

/// Identifies a batch that this partition received from another, and whose messages it passes on to
/// further partitions. See [`super::Table::Onward`].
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
    /// All messages with a lower relay number have been received.
    #[prost(uint64, tag = "1")]
    pub next: u64,
    /// Only before version 7: the relay numbers that this partition gave to received messages when
    /// it passed them on. The range covers all messages that the source partition may still resend.
    #[prost(message, optional, tag = "2")]
    pub onward: Option<Span>,
    /// The relay numbers of the batches that the latest out-of-order relay delivered ahead of
    /// earlier ones. Since version 7.
    #[prost(uint64, repeated, tag = "3")]
    pub overtaken: Vec<u64>,
    /// All batches that were ever relayed ahead of earlier ones have a lower relay number than
    /// this. Since version 7.
    #[prost(uint64, tag = "4")]
    pub overtaken_end: u64,
}
