//! The row type for the status of a finished message.

use bytes::Bytes;

use super::{EventKind, Failure};

/// The outcome and result of a finished message, kept for lookups by id. See
/// [`super::Table::Status`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Status {
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// How the message left the subscription.
    #[prost(enumeration = "EventKind", tag = "2")]
    pub outcome: i32,
    #[prost(uint32, tag = "3")]
    pub attempt: u32,
    #[prost(uint64, tag = "4")]
    pub published_at_ms: u64,
    #[prost(uint64, tag = "5")]
    pub finished_at_ms: u64,
    #[prost(uint64, tag = "6")]
    pub expires_ms: u64,
    #[prost(message, repeated, tag = "7")]
    pub failures: Vec<Failure>,
    #[prost(bytes = "bytes", tag = "8")]
    pub progress: Bytes,
    #[prost(bytes = "bytes", tag = "9")]
    pub result: Bytes,
    /// Set if this message was an event's timer (a delayed message), and was replaced by a message
    /// relayed to another partition. Holds the relay number of the replacement. Since version 7.
    #[prost(uint64, tag = "10")]
    pub relayed_as: u64,
}
