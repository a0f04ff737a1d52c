//! Entry points for `tests/fuzz`: the on-disk decoders, bypassing the checksums that would reject
//! random input.

use twox_hash::XxHash3_64;

use crate::identity::Identity;
use crate::log::record::{HEADER_BYTES, compute_checksum, decode};

/// Decodes `bytes` as a log record of shard 0, after correcting its checksum.
pub fn record(index: u64, bytes: &[u8]) {
    let mut value = bytes.to_vec();
    let Some((header, payload)) = value.split_first_chunk_mut::<HEADER_BYTES>() else {
        assert!(decode(0, index, &value.into()).is_err());
        return;
    };
    let right = compute_checksum(header, payload).to_le_bytes();
    header[48..].copy_from_slice(&right);
    drop(decode(0, index, &value.into()));
}

/// Decodes `bytes` as an identity file, after appending a valid checksum.
pub fn identity(bytes: &[u8]) {
    let with_sum = [bytes, &XxHash3_64::oneshot(bytes).to_le_bytes()].concat();
    if let Ok(Some((sequence, identity))) = Identity::decode(&with_sum) {
        assert!(
            Identity::decode(&identity.encode(sequence))
                .is_ok_and(|again| again == Some((sequence, identity)))
        );
    }
}
