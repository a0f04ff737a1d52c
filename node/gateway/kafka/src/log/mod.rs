//! The requests that the leader of a partition answers.

pub(crate) mod fetch;
pub(crate) mod offsets;
pub(crate) mod produce;
pub(crate) mod sizes;
pub(crate) mod unconfirmed;

/// Committed records are never truncated, so clients have no use for a changing epoch. A Raft term would also
/// go back after a restore, and they would then ignore all metadata.
pub(crate) const LEADER_EPOCH: i32 = 0;
