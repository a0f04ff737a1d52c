//! Requests served by a partition's leader.

pub(crate) mod fetch;
pub(crate) mod offsets;
pub(crate) mod produce;
pub(crate) mod sizes;
pub(crate) mod unconfirmed;

/// The leader epoch is constant. Committed records are never truncated, so clients do not need it
/// to change. A Raft term could also go back after a restore, which would make clients ignore all
/// metadata.
pub(crate) const LEADER_EPOCH: i32 = 0;
