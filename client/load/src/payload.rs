//! Encodes the producer, sequence number and send time at the start of each message body.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};

/// Minimum body size: the producer, sequence number and send time.
pub const BYTES_MIN: usize = 20;

/// What bodies are filled with: something that no transport compresses to nothing. Each begins elsewhere in
/// it, so that neighbours are not alike.
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let words = std::iter::repeat_with(move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_le_bytes()
    });
    words.take(NOISE_BYTES / 8).flatten().collect()
});
const NOISE_BYTES: usize = 64 * 1024;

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
    /// Encodes a body of `size` bytes, or [`BYTES_MIN`] if that is larger.
    pub fn encode(self, size: usize) -> Bytes {
        let mut body = BytesMut::with_capacity(size);
        body.put_u32_le(self.producer);
        body.put_u64_le(self.seq);
        body.put_u64_le(u64::try_from(self.sent.as_nanos()).unwrap_or(u64::MAX));
        let begin = (u64::from(self.producer) * 4099 + self.seq * 61) as usize % NOISE_BYTES;
        let (mut rest, mut left) = (&NOISE[begin..], size.saturating_sub(body.len()));
        while left > 0 {
            let part = &rest[..left.min(rest.len())];
            body.put_slice(part);
            left -= part.len();
            rest = &NOISE;
        }
        body.freeze()
    }

    /// Decodes the header; `None` if the body is too short.
    pub fn decode(body: &[u8]) -> Option<Self> {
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
        let payload = Payload { producer: 3, seq: 1 << 40, sent: Duration::from_nanos(123_456_789) };
        for size in [BYTES_MIN, 21, 100, 1024, 200_000] {
            let body = payload.encode(size);
            assert_eq!(body.len(), size);
            assert_eq!(Payload::decode(&body), Some(payload));
        }
        assert_eq!(Payload::decode(&[0; BYTES_MIN - 1]), None);
    }
}
