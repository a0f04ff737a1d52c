//! Decides which batches are sent compressed.

use prost::Message as _;
use quorate_proto::compressed::{PLAIN_BYTES_MAX, compress};
use quorate_proto::v1::PublishBatch;
use quorate_proto::v1::publish_request::Request;

/// Smaller batches are not compressed, because they have too little repetition.
const PLAIN_BYTES_MIN: usize = 4096;
/// Maximum batches sent uncompressed after one that did not shrink.
const BATCHES_SKIPPED_MAX: u32 = 32;

/// Encodes the batches of one stream.
pub(super) struct Compressor {
    is_enabled: bool,
    left_to_skip: u32,
    /// How many batches to send uncompressed the next time a batch does not shrink. The pause
    /// starts at 0, so a single incompressible batch causes none. It doubles with each further one
    /// in a row.
    next_pause: u32,
}

impl Compressor {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self {
            is_enabled,
            left_to_skip: 0,
            next_pause: 0,
        }
    }

    /// Compresses the batch if that saves at least an eighth.
    pub(super) fn encode_batch(&mut self, batch: PublishBatch) -> Request {
        let bytes = if self.is_enabled {
            batch.encoded_len()
        } else {
            0
        };
        if !(PLAIN_BYTES_MIN..=PLAIN_BYTES_MAX).contains(&bytes) {
            return Request::Batch(batch);
        }
        if self.left_to_skip > 0 {
            self.left_to_skip -= 1;
            return Request::Batch(batch);
        }
        let compressed = compress(&batch);
        if compressed.len() > bytes - bytes / 8 {
            self.left_to_skip = self.next_pause;
            self.next_pause = (2 * self.next_pause).clamp(1, BATCHES_SKIPPED_MAX);
            return Request::Batch(batch);
        }
        self.next_pause = 0;
        Request::CompressedBatch(compressed)
    }
}

#[cfg(test)]
mod tests {
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    fn compresses(compressor: &mut Compressor, message: &[u8]) -> bool {
        let batch = PublishBatch {
            messages: vec![message.to_vec().into()],
            ..PublishBatch::default()
        };
        matches!(compressor.encode_batch(batch), Request::CompressedBatch(_))
    }

    #[test]
    fn only_batches_within_the_limits_are_compressed() {
        for (bytes, expected) in [(4000, false), (5000, true), (PLAIN_BYTES_MAX, false)] {
            assert_eq!(
                compresses(&mut Compressor::new(true), &vec![0; bytes]),
                expected
            );
        }
        assert!(!compresses(&mut Compressor::new(false), &[0; 5000]));
    }

    #[test]
    fn compression_pauses_only_after_several_batches_that_do_not_shrink() {
        let mut random = [0; 5000];
        rand::rngs::SmallRng::seed_from_u64(1).fill_bytes(&mut random);
        let mut compressor = Compressor::new(true);
        assert!(!compresses(&mut compressor, &random));
        assert!(compresses(&mut compressor, &[0; 5000]));
        // Seven attempts, with pauses of 0, 1, 2, 4, 8 and 16 batches between them.
        assert!((0..38).all(|_| !compresses(&mut compressor, &random)));
        let skipped = (0..100).position(|_| compresses(&mut compressor, &[0; 5000]));
        assert_eq!(skipped, Some(BATCHES_SKIPPED_MAX as usize));
    }
}
