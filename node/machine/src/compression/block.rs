//! The format of a compressed block, which holds whole messages. Since version 6. Little-endian:
//!
//! ```text
//! 0 magic | 3 codec | 4 plain length u32 | 8 heads length u32 | 12 data length u32 | 16 xxh3-64
//! 24 heads | data
//! ```
//!
//! The data holds the encoded messages, as an LZ4 block or a Zstandard frame. The checksum covers
//! the decompressed bytes. The heads are an uncompressed copy of what the state machine needs from
//! each message. A head starts with the length of the message's body (varint). Then come the length
//! (varint) and bytes of all fields except the body and the content type.

use bytes::{BufMut, Bytes};
use prost::encoding::{DecodeContext, decode_key, decode_varint, encode_varint, skip_field};
use twox_hash::XxHash3_64;

use crate::command::Compression;
use crate::limits::PUBLISH_BYTES_MAX;
use crate::store::StoreError;

/// Marks a compressed block. No encoded message can begin with these bytes, because 0 is not a
/// valid protobuf tag.
pub(super) const MAGIC: [u8; 3] = *b"\0QZ";
const HEADER_BYTES: usize = 24;
const BODY_TAG: u32 = 5;
const CONTENT_TYPE_TAG: u32 = 6;
/// The Zstandard level. Higher levels cost the leader much more time, and save little space.
const ZSTD_LEVEL: i32 = 1;

/// A compressed block of messages whose header is valid. Its contents are checked when they are
/// read.
#[derive(Clone, Copy)]
pub(super) struct Block<'a> {
    /// The whole block, including the header.
    pub(super) stored: &'a [u8],
    pub(super) plain_bytes: usize,
    pub(super) heads: &'a [u8],
    codec: Compression,
    checksum: u64,
    data: &'a [u8],
}

impl<'a> Block<'a> {
    /// Parses the compressed block at the start of `bytes`.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
        let length = |at: usize| Some(u32::from_le_bytes(*header[at..].first_chunk()?) as usize);
        let codec = Compression::try_from(i32::from(header[MAGIC.len()])).ok()?;
        let (heads, rest) = rest.split_at_checked(length(8)?)?;
        let data = rest.get(..length(12)?)?;
        let plain_bytes = length(4)?;
        let is_valid = header.starts_with(&MAGIC)
            && matches!(codec, Compression::Lz4 | Compression::Zstd)
            && (1..=PUBLISH_BYTES_MAX).contains(&plain_bytes);
        let stored = &bytes[..HEADER_BYTES + heads.len() + data.len()];
        let checksum = u64::from_le_bytes(*header.last_chunk()?);
        is_valid.then_some(Self {
            stored,
            plain_bytes,
            heads,
            codec,
            checksum,
            data,
        })
    }

    /// Decompresses the block and appends its messages to `out`. Never writes more bytes than the
    /// header states.
    pub(super) fn decompress(&self, out: &mut Vec<u8>) -> Result<(), StoreError> {
        let from = out.len();
        out.resize(from + self.plain_bytes, 0);
        let plain = &mut out[from..];
        let written = match self.codec {
            Compression::Zstd => zstd::bulk::decompress_to_buffer(self.data, plain).ok(),
            _ => lz4_flex::block::decompress_into(self.data, plain).ok(),
        };
        match written == Some(self.plain_bytes) && XxHash3_64::oneshot(plain) == self.checksum {
            true => Ok(()),
            false => Err(damaged_block_error()),
        }
    }
}

pub(super) fn damaged_block_error() -> StoreError {
    StoreError("a compressed message block is damaged".into())
}

/// The part of a message that the state machine needs. A compressed block also stores it
/// uncompressed, so that applying an entry needs no decompression.
#[derive(Clone, Default)]
pub(crate) struct Head {
    /// The encoded message. It may lack its body and content type.
    pub(crate) fields: Bytes,
    /// The length of the message's body, if the body is omitted from `fields`.
    pub(crate) body_bytes: Option<u32>,
}

/// Parses and consumes one message's uncompressed metadata from `heads`, which must be a slice of
/// `stored`.
pub(super) fn next_head(stored: &Bytes, heads: &mut &[u8]) -> Option<Head> {
    let body_bytes = Some(u32::try_from(decode_varint(heads).ok()?).ok()?);
    let length = usize::try_from(decode_varint(heads).ok()?).ok()?;
    let (fields, rest) = heads.split_at_checked(length)?;
    *heads = rest;
    Some(Head {
        fields: stored.slice_ref(fields),
        body_bytes,
    })
}

/// Writes compressed blocks of messages, and reuses its buffers between them.
pub(super) struct Writer {
    zstd: Option<zstd::bulk::Compressor<'static>>,
    heads: Vec<u8>,
    fields: Vec<u8>,
    data: Vec<u8>,
}

impl Writer {
    /// Creates a writer, or returns `None` if the setting asks for no compression.
    pub(super) fn new(setting: Compression) -> Option<Self> {
        let zstd = match setting {
            Compression::None => return None,
            Compression::Unspecified | Compression::Lz4 => None,
            Compression::Zstd => Some(zstd::bulk::Compressor::new(ZSTD_LEVEL).ok()?),
        };
        Some(Self {
            zstd,
            heads: Vec::new(),
            fields: Vec::new(),
            data: Vec::new(),
        })
    }

    /// Compresses messages for the next [`Writer::finish`]. Returns their compressed size,
    /// excluding the uncompressed metadata that the block adds.
    pub(super) fn compress(&mut self, plain: &[u8]) -> Option<usize> {
        // This capacity is enough for either codec.
        let capacity = lz4_flex::block::get_maximum_output_size(plain.len()) + 128;
        self.data.resize(capacity.max(self.data.len()), 0);
        match &mut self.zstd {
            Some(zstd) => zstd.compress_to_buffer(plain, &mut self.data[..]).ok(),
            None => lz4_flex::block::compress_into(plain, &mut self.data).ok(),
        }
    }

    /// Appends a block with the most recently compressed messages to `out`. Returns `None` if a
    /// message is malformed.
    pub(super) fn finish(
        &mut self,
        lengths: &[u32],
        plain: &[u8],
        data_bytes: usize,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        self.heads.clear();
        let mut rest = plain;
        for length in lengths {
            self.add_head(rest.split_off(..*length as usize)?)?;
        }
        out.put_slice(&MAGIC);
        out.put_u8(if self.zstd.is_some() {
            Compression::Zstd
        } else {
            Compression::Lz4
        } as u8);
        for length in [plain.len(), self.heads.len(), data_bytes] {
            out.put_u32_le(u32::try_from(length).ok()?);
        }
        out.put_u64_le(XxHash3_64::oneshot(plain));
        out.put_slice(&self.heads);
        out.put_slice(&self.data[..data_bytes]);
        Some(())
    }

    /// Appends a message's uncompressed metadata to `heads`. Returns `None` if it is malformed.
    fn add_head(&mut self, mut message: &[u8]) -> Option<()> {
        self.fields.clear();
        let mut body_bytes = 0;
        while !message.is_empty() {
            let field = message;
            let (tag, wire_type) = decode_key(&mut message).ok()?;
            let mut value = message;
            skip_field(wire_type, tag, &mut message, DecodeContext::default()).ok()?;
            match tag {
                BODY_TAG => body_bytes = decode_varint(&mut value).ok()?,
                CONTENT_TYPE_TAG => {}
                _ => self.fields.put_slice(&field[..field.len() - message.len()]),
            }
        }
        encode_varint(body_bytes, &mut self.heads);
        encode_varint(self.fields.len() as u64, &mut self.heads);
        self.heads.put_slice(&self.fields);
        Some(())
    }
}
