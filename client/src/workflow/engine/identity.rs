//! Derives step ids and random values from a run's identity, so that they are the same in every
//! replay.

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

/// Identifies a workflow run. `seed` differs between all runs, and between the restarts of one.
pub(super) struct Identity {
    pub(super) workflow: String,
    pub(super) id: String,
    pub(super) key: Bytes,
    pub(super) seed: [u8; 16],
}

/// Hashes a list of fields, including their lengths, so that field boundaries affect the hash.
pub(super) fn hash(fields: &[&[u8]]) -> [u8; 16] {
    let mut hasher = Sha256::new();
    for field in fields {
        hasher.update((field.len() as u64).to_le_bytes());
        hasher.update(field);
    }
    let digest = hasher.finalize();
    std::array::from_fn(|index| digest[index])
}

/// A short hash, which is never 0.
pub(super) fn fingerprint(bytes: &[u8]) -> u64 {
    (u128::from_le_bytes(hash(&[bytes])) as u64).max(1)
}

/// Hashes a step's argument. The keys of JSON objects are sorted first, because a hash map
/// serializes them in a different order in each process.
pub(super) fn fingerprint_of_argument(argument: &[u8]) -> u64 {
    match serde_json::from_slice::<serde_json::Value>(argument) {
        Ok(mut value) => {
            value.sort_all_objects();
            fingerprint(value.to_string().as_bytes())
        }
        Err(_) => fingerprint(argument),
    }
}

/// Formats random bits as a UUID of version 4.
pub(crate) fn uuid(mut bits: [u8; 16]) -> String {
    bits[6] = bits[6] & 0x0f | 0x40;
    bits[8] = bits[8] & 0x3f | 0x80;
    let hex = format!("{:032x}", u128::from_be_bytes(bits));
    [0..8, 8..12, 12..16, 16..20, 20..32]
        .map(|part| &hex[part])
        .join("-")
}

/// The kinds of random value.
#[derive(Clone, Copy)]
pub(super) enum Draw {
    Number,
    Uuid,
}

impl Identity {
    /// Derives the seed that the run uses after a restart. It depends only on the current seed,
    /// because times and positions can differ after a restore from backup.
    pub(super) fn next_seed(&self) -> String {
        uuid(hash(&[&self.seed, b"restart"]))
    }

    pub(super) fn step_id(&self, name: &str, is_undo: bool) -> String {
        uuid(hash(&[
            &self.seed,
            b"step",
            name.as_bytes(),
            &[is_undo.into()],
        ]))
    }

    /// The `nth` random value of its kind since the result of the operation `after`. The count
    /// restarts at each result. Code that draws an extra value therefore does not change the values
    /// after later operations.
    pub(super) fn random(&self, after: &str, kind: Draw, nth: u64) -> [u8; 16] {
        hash(&[
            &self.seed,
            b"random",
            &[kind as u8],
            after.as_bytes(),
            &nth.to_le_bytes(),
        ])
    }
}
