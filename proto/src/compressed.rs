//! The format of `PublishRequest.compressed_batch`.

use bytes::Bytes;
use prost::Message as _;
use tonic::Status;

use crate::codec::{self, Parts, REQUEST_PARTS_MAX};
use crate::v1::PublishBatch;

/// The maximum decompressed size of a batch. It is small because a node decompresses without
/// yielding.
pub const PLAIN_BYTES_MAX: usize = 1 << 20;

impl Parts for PublishBatch {
    const MAX: usize = REQUEST_PARTS_MAX;
    const DEPTH: usize = 1;
}

/// Compresses a batch of at most [`PLAIN_BYTES_MAX`].
pub fn compress(batch: &PublishBatch) -> Bytes {
    lz4_flex::block::compress_prepend_size(&batch.encode_to_vec()).into()
}

/// The memory that [`decompress`] needs.
///
/// # Errors
/// The length is missing or too large.
pub fn plain_bytes(compressed: &[u8]) -> Result<usize, Status> {
    let length =
        u32::from_le_bytes(*compressed.first_chunk().ok_or_else(damaged_batch_error)?) as usize;
    if length > PLAIN_BYTES_MAX {
        return Err(Status::out_of_range(format!(
            "the compressed batch has {length} bytes, but the limit is {PLAIN_BYTES_MAX}"
        )));
    }
    Ok(length)
}

/// Decompresses and decodes a batch.
///
/// # Errors
/// It is damaged, or exceeds a limit.
pub fn decompress(compressed: &[u8]) -> Result<PublishBatch, Status> {
    let mut plain = vec![0; plain_bytes(compressed)?];
    let written = lz4_flex::block::decompress_into(&compressed[size_of::<u32>()..], &mut plain);
    if written.ok() != Some(plain.len()) {
        return Err(damaged_batch_error());
    }
    codec::decode(plain.into())
}

fn damaged_batch_error() -> Status {
    Status::invalid_argument("the compressed batch is not an LZ4 block of the stated length")
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn batch(count: usize, bytes: usize) -> PublishBatch {
        PublishBatch {
            queue: "orders".into(),
            messages: vec![vec![7; bytes].into(); count],
            ..PublishBatch::default()
        }
    }

    #[test]
    fn batch_is_unchanged_by_compression() {
        let batch = batch(100, 1000);
        let compressed = compress(&batch);
        assert!(compressed.len() < 2000);
        assert_eq!(plain_bytes(&compressed).unwrap(), batch.encoded_len());
        assert_eq!(decompress(&compressed).unwrap(), batch);
    }

    #[test]
    fn damaged_or_oversized_batch_is_refused() {
        let whole = compress(&batch(1, 1000));
        let with_length = |length: u32| [&length.to_le_bytes(), &whole[4..]].concat();
        for (compressed, code) in [
            (Vec::new(), Code::InvalidArgument),
            (whole[..whole.len() - 1].to_vec(), Code::InvalidArgument),
            (with_length(10), Code::InvalidArgument),
            (with_length(5000), Code::InvalidArgument),
            (with_length(u32::MAX), Code::OutOfRange),
            (
                compress(&batch(1, PLAIN_BYTES_MAX)).into(),
                Code::OutOfRange,
            ),
            (compress(&batch(400_000, 0)).into(), Code::InvalidArgument),
        ] {
            assert_eq!(decompress(&compressed).unwrap_err().code(), code);
        }
    }
}
