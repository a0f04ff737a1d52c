//! Row types for the rate and concurrency limits of a subscription.

use bytes::Bytes;

/// A subscription's rate and concurrency limits, precomputed for use during delivery. A zero means
/// no limit.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Limits {
    /// The interval between deliveries at the limited rate, in nanoseconds.
    #[prost(uint64, tag = "1")]
    pub interval_ns: u64,
    #[prost(uint32, tag = "2")]
    pub burst: u32,
    #[prost(uint32, tag = "3")]
    pub concurrency: u32,
}

/// One tenant's counters for a subscription's rate and concurrency limits. See
/// [`super::Table::Tenant`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Tenant {
    #[prost(uint64, tag = "1")]
    pub leased: u64,
    #[prost(uint64, tag = "2")]
    pub throttled: u64,
    /// The key suffix of the tenant's row in [`super::Table::Unthrottled`], or empty if it has
    /// none. That row points to the tenant's next throttled messages once the tenant is within its
    /// limits again.
    #[prost(bytes = "bytes", tag = "3")]
    pub next: Bytes,
}

/// A token bucket, kept as the time at which it is full again. See [`super::Table::Bucket`].
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Bucket {
    #[prost(uint64, tag = "1")]
    pub full_at_ns: u64,
    /// Whether the bucket is out of tokens. Only the bucket's timer clears this flag. Otherwise
    /// deliveries would depend on which Raft entry happens to read the bucket first.
    #[prost(bool, tag = "2")]
    pub is_empty: bool,
    /// When the bucket's timer in [`super::Table::Deadline`] fires.
    #[prost(uint64, tag = "3")]
    pub due_ms: u64,
    /// The revision of the subscription's limits when the bucket was written. If the limits have
    /// changed since, the bucket counts as full.
    #[prost(uint64, tag = "4")]
    pub revision: u64,
}
