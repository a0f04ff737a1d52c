//! Commands on individual messages and on parked (dead-lettered) messages.

use bytes::Bytes;

use super::Filter;

/// Cancels a message that is not due yet, or delays it until another time, in every subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Reschedule {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// Position of the message; 0 if it is named by its id.
    #[prost(uint64, tag = "3")]
    pub position: u64,
    /// The message's new due time, in milliseconds since 1970; 0 cancels the message.
    #[prost(uint64, tag = "4")]
    pub deliver_at_ms: u64,
    /// Id of the message; empty if it is named by its position.
    #[prost(string, tag = "5")]
    pub id: String,
}

/// Criteria that select parked messages. A message must match all that are given.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Selector {
    /// Selects messages from this position on. 0 means from the first.
    #[prost(uint64, tag = "1")]
    pub from_position: u64,
    /// Selects messages up to this position. 0 means up to the last.
    #[prost(uint64, tag = "2")]
    pub to_position: u64,
    /// Only messages with this key.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub key: Option<Bytes>,
    /// Only messages that match this filter.
    #[prost(message, optional, tag = "4")]
    pub filter: Option<Filter>,
}

/// What to do with parked messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Action {
    /// Invalid: the command is refused.
    Unspecified = 0,
    /// The parked messages return to their place in the delivery order, as if they had never
    /// failed.
    Redrive = 1,
    /// The messages are marked as done.
    Discard = 2,
}

/// Redrives or discards the messages that are parked at the time this command is applied.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Unpark {
    /// Namespace of the queue.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Name of the queue.
    #[prost(string, tag = "2")]
    pub queue: String,
    /// Name of the subscription; empty means `default`.
    #[prost(string, tag = "3")]
    pub subscription: String,
    /// An [`Action`]: redrive or discard.
    #[prost(enumeration = "Action", tag = "4")]
    pub action: i32,
    /// The messages to act on.
    #[prost(message, required, tag = "5")]
    pub selector: Selector,
    /// The maximum messages to redrive or discard per second. 0 means no limit.
    #[prost(uint32, tag = "6")]
    pub per_second: u32,
}
