//! Requests served by a partition's leader.

pub(crate) mod fetch;
pub(crate) mod offsets;
pub(crate) mod produce;
pub(crate) mod sizes;
pub(crate) mod unconfirmed;

/// The leader epoch reported to clients. It is constant: clients use it to detect truncation, and
/// committed records are never truncated. The Raft term cannot be used, because it can decrease
/// after a restore, and clients would then ignore all metadata.
pub(crate) const LEADER_EPOCH: i32 = 0;
