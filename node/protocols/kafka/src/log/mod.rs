//! Requests served by a partition's leader.

pub(crate) mod fetch;
pub(crate) mod offsets;
pub(crate) mod produce;
pub(crate) mod sizes;
pub(crate) mod unconfirmed;

/// The leader epoch is constant. Committed records are never truncated, so clients do not need it
/// to change. The Raft term would not do: it can decrease after a restore, and clients would then
/// ignore all metadata.
pub(crate) const LEADER_EPOCH: i32 = 0;
