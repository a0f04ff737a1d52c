//! Row types for what consumers have reported about a message: its failures and its progress.

/// A message's recent failures and reported progress. See [`super::Table::Failures`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Failures {
    /// The most recent failures, oldest first.
    #[prost(message, repeated, tag = "1")]
    pub failures: Vec<Failure>,
    #[prost(bytes = "bytes", tag = "2")]
    pub progress: bytes::Bytes,
    /// The bytes that this row adds to its namespace's `failure_bytes`, which count against the
    /// byte quota. 0 if the row was written before version 7.
    #[prost(uint64, tag = "3")]
    pub counted_bytes: u64,
}

/// One failed attempt to process a message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Failure {
    /// When the attempt failed, in replicated time.
    #[prost(uint64, tag = "1")]
    pub time_ms: u64,
    /// The number of the delivery attempt that failed.
    #[prost(uint32, tag = "2")]
    pub attempt: u32,
    /// The reason that the consumer gave.
    #[prost(string, tag = "3")]
    pub reason: String,
    /// The stack trace. Only the latest stack trace of a message is kept.
    #[prost(string, tag = "4")]
    pub stack: String,
}
