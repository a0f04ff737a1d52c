//! Encodes the producer, sequence number and send time at the start of each message body.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};

/// Minimum body size: the producer, sequence number and send time.
pub const BYTES_MIN: usize = 20;

/// The size of the pool of random bytes from which bodies are taken in turn. The pool is larger
/// than a fast compressor's window, so the compressor finds no repetition in a batch.
pub(crate) const POOL_BYTES: usize = 4 << 20;

static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut pool = vec![0; POOL_BYTES];
    let mut noise = Noise::default();
    let (words, _) = pool.as_chunks_mut();
    words.fill_with(|| noise.next().to_le_bytes());
    pool
});

/// Generates the pool of random bytes in advance. Generating it on first use would delay the first
/// message of a run.
pub(crate) fn fill_pool() {
    LazyLock::force(&NOISE);
}

/// SplitMix64 with a fixed seed, so that all runs send the same data.
#[derive(Default)]
pub(crate) struct Noise(u64);

impl Noise {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

/// The header at the start of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Payload {
    /// Zero-based producer index.
    pub producer: u32,
    /// Zero-based sequence number within the producer.
    pub seq: u64,
    /// Send time, relative to the start of the run.
    pub sent: Duration,
}

impl Payload {
    /// Encodes an incompressible body of `size` bytes, or [`BYTES_MIN`] if that is larger.
    pub fn encode(self, size: usize) -> Bytes {
        let mut body = BytesMut::with_capacity(size);
        body.put_slice(&self.encode_header());
        let begin = self.pool_index(POOL_BYTES.div_ceil(size.max(1))) * size;
        let mut rest = &NOISE[begin..];
        let mut left = size.saturating_sub(body.len());
        while left > 0 {
            let part = &rest[..left.min(rest.len())];
            body.put_slice(part);
            left -= part.len();
            rest = &NOISE;
        }
        body.freeze()
    }

    pub(crate) fn encode_header(self) -> [u8; BYTES_MIN] {
        let mut header = [0; BYTES_MIN];
        let mut rest = &mut header[..];
        rest.put_u32_le(self.producer);
        rest.put_u64_le(self.seq);
        rest.put_u64_le(u64::try_from(self.sent.as_nanos()).unwrap_or(u64::MAX));
        header
    }

    /// The index of this payload's body among `count` pooled ones. Each producer starts at a
    /// different offset.
    pub(crate) fn pool_index(self, count: usize) -> usize {
        (Noise(self.producer.into()).next().wrapping_add(self.seq) % count as u64) as usize
    }

    /// Decodes the header of a random or a JSON body; `None` if the body is too short.
    pub fn decode(body: &[u8]) -> Option<Self> {
        let of_json = crate::orders::parse_header(body);
        let body = of_json.as_ref().map_or(body, |header| header);
        let (producer, rest) = body.split_first_chunk::<4>()?;
        let (seq, rest) = rest.split_first_chunk::<8>()?;
        let (nanos, _) = rest.split_first_chunk::<8>()?;
        Some(Self {
            producer: u32::from_le_bytes(*producer),
            seq: u64::from_le_bytes(*seq),
            sent: Duration::from_nanos(u64::from_le_bytes(*nanos)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payload_round_trips_its_producer_sequence_number_and_send_time() {
        let payload = Payload {
            producer: 3,
            seq: 1 << 40,
            sent: Duration::from_nanos(123_456_789),
        };
        for size in [BYTES_MIN, 21, 100, 1024, 200_000] {
            let body = payload.encode(size);
            assert_eq!(body.len(), size);
            assert_eq!(Payload::decode(&body), Some(payload));
        }
        assert_eq!(Payload::decode(&[0; BYTES_MIN - 1]), None);
    }

    #[test]
    fn random_message_bodies_contain_no_repeated_byte_sequences() {
        let mut seen = std::collections::BTreeSet::new();
        for seq in 0..100 {
            let body = Payload {
                producer: 0,
                seq,
                sent: Duration::ZERO,
            }
            .encode(1024);
            assert!(
                body[BYTES_MIN..]
                    .windows(8)
                    .all(|window| seen.insert(window.to_vec()))
            );
        }
    }
}
