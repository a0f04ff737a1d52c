//! The hashes that represent message keys and ids in rows. They are stored, so they must never
//! change.

use twox_hash::{XxHash3_64, XxHash3_128};

/// The hash of a key; 0 only for an empty one. Messages with colliding keys are ordered as if they
/// had one key, which costs parallelism but is still correct.
pub(crate) fn lane_of(key: &[u8]) -> u64 {
    if key.is_empty() {
        0
    } else {
        XxHash3_64::oneshot(key).max(1)
    }
}

/// The hash of a message id; 0 only for an empty one. Colliding ids would be treated as one, but
/// among a billion messages the odds are below 2^-68.
pub(crate) fn id_of(id: &str) -> u128 {
    if id.is_empty() {
        0
    } else {
        XxHash3_128::oneshot(id.as_bytes()).max(1)
    }
}

/// The hash that identifies a key in a queue that retains the latest message per key.
pub(crate) fn hash_of(key: &[u8]) -> u128 {
    XxHash3_128::oneshot(key)
}
