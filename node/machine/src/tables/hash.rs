//! The hashes that represent message keys and ids in rows. They are stored, so they must never change.

use twox_hash::{XxHash3_64, XxHash3_128};

/// Stands for a key: 0 only for none. Two keys of one hash share their order, which costs parallelism and
/// breaks nothing.
pub(crate) fn lane_of(key: &[u8]) -> u64 {
    if key.is_empty() {
        0
    } else {
        XxHash3_64::oneshot(key).max(1)
    }
}

/// Stands for an id: 0 only for none. Two ids of one hash would be taken for one; among a billion messages
/// the odds of that are below 2^-68.
pub(crate) fn id_of(id: &str) -> u128 {
    if id.is_empty() {
        0
    } else {
        XxHash3_128::oneshot(id.as_bytes()).max(1)
    }
}

/// Tells keys apart where the latest message of each is retained.
pub(crate) fn hash_of(key: &[u8]) -> u128 {
    XxHash3_128::oneshot(key)
}
