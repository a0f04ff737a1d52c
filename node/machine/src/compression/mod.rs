//! Compressed batches (`docs/adr/025-compression.md`).
//!
//! The messages of a command, and the body row of a chunk, are either plain or a sequence of
//! [blocks](block). The first bytes tell the two forms apart. Lengths and offsets always count
//! plain bytes. Only the leader compresses, before it proposes an entry, so replicas need not agree
//! on a compressor.

mod block;
mod body;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;

use crate::command::Compression;
use crate::limits::CHUNK_MESSAGES_WITH_ROWS_MAX;
use crate::store::StoreError;
use block::{Block, Writer, damaged_block_error};

pub(crate) use block::Head;
pub(crate) use body::Body;

/// Which batches are compressed, and how they are divided into blocks.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Batches smaller than this are not compressed.
    pub batch_bytes_min: usize,
    /// The maximum uncompressed size of a block, unless one message is larger. Reading a message
    /// decompresses its whole block.
    pub block_bytes: usize,
    /// If set, a batch is stored compressed only if that shrinks it by at least an eighth.
    pub must_shrink: bool,
}

impl Policy {
    /// The compression policy that a leader uses in production.
    pub const DEFAULT: Self = Self {
        batch_bytes_min: 4096,
        block_bytes: 64 * 1024,
        must_shrink: true,
    };
    /// Compresses even the smallest batch, in tiny blocks. For tests and simulations.
    pub const EVERYTHING: Self = Self {
        batch_bytes_min: 1,
        block_bytes: 200,
        must_shrink: false,
    };
}

/// How much of a large batch is compressed first, to find out cheaply whether it is incompressible.
const SAMPLE_BYTES: usize = 16 * 1024;

/// Compresses plain messages. Returns `None` if they should stay uncompressed.
pub fn compress(
    setting: Compression,
    policy: Policy,
    lengths: &[u32],
    plain: &[u8],
) -> Option<Bytes> {
    if plain.len() < policy.batch_bytes_min
        || sum_lengths(lengths) != plain.len()
        || is_compressed(plain)
    {
        return None;
    }
    let mut writer = Writer::new(setting)?;
    let is_sampled = policy.must_shrink && plain.len() >= 2 * SAMPLE_BYTES;
    if is_sampled && writer.compress(&plain[..SAMPLE_BYTES])? >= SAMPLE_BYTES {
        return None;
    }
    let mut out = Vec::new();
    let mut rest = plain;
    // A long batch may be stored as several chunks, so end a compressed block at each chunk
    // boundary.
    for mut lengths in lengths.chunks(CHUNK_MESSAGES_WITH_ROWS_MAX) {
        while !lengths.is_empty() {
            let some = lengths.split_off(..messages_in_next_block(lengths, policy.block_bytes))?;
            let messages = rest
                .split_off(..sum_lengths(some))
                .filter(|bytes| !bytes.is_empty())?;
            let data_bytes = writer.compress(messages)?;
            writer.finish(some, messages, data_bytes, &mut out)?;
        }
    }
    (!policy.must_shrink || out.len() <= plain.len() - plain.len() / 8).then(|| out.into())
}

/// How many of the messages with these lengths go into the next compressed block. Empty messages
/// never begin a block.
fn messages_in_next_block(lengths: &[u32], block_bytes: usize) -> usize {
    let mut bytes = 0;
    let fits = |length: &&u32| {
        let before = bytes;
        let length = **length as usize;
        bytes += length;
        before == 0 || length == 0 || bytes <= block_bytes
    };
    lengths.iter().take_while(fits).count()
}

/// The sum of message lengths, in bytes.
pub(crate) fn sum_lengths(lengths: &[u32]) -> usize {
    lengths.iter().map(|length| *length as usize).sum()
}

/// Whether encoded messages are compressed.
pub fn is_compressed(stored: &[u8]) -> bool {
    stored.starts_with(&block::MAGIC)
}

/// Iterates over the compressed blocks, each with its offset in the uncompressed bytes. Stops at
/// the first invalid one.
fn blocks(mut stored: &[u8]) -> impl Iterator<Item = (usize, Block<'_>)> {
    let mut end = 0;
    std::iter::from_fn(move || {
        let block = Block::parse(stored)?;
        stored = &stored[block.stored.len()..];
        end += block.plain_bytes;
        Some((end - block.plain_bytes, block))
    })
}

/// The uncompressed size of stored messages. For compressed messages, it is read from the block
/// headers.
pub(crate) fn plain_bytes(stored: &[u8]) -> usize {
    if is_compressed(stored) {
        blocks(stored).map(|(_, block)| block.plain_bytes).sum()
    } else {
        stored.len()
    }
}

/// Whether the compressed blocks, if any, are complete and hold uncompressed metadata for each of
/// their messages.
pub(crate) fn is_well_formed(lengths: &[u32], stored: &Bytes) -> bool {
    if !is_compressed(stored) {
        return true;
    }
    let mut lengths = lengths.iter();
    let mut stored_bytes = 0;
    for (
        _,
        Block {
            stored: whole,
            mut heads,
            plain_bytes,
            ..
        },
    ) in blocks(stored)
    {
        let mut bytes = 0;
        while !heads.is_empty() {
            match (block::next_head(stored, &mut heads), lengths.next()) {
                (Some(head), Some(length)) if head.body_bytes <= Some(*length) => {
                    bytes += *length as usize
                }
                _ => return false,
            }
        }
        if bytes != plain_bytes {
            return false;
        }
        stored_bytes += whole.len();
    }
    stored_bytes == stored.len() && lengths.next().is_none()
}

/// The uncompressed metadata of each compressed message.
pub(crate) fn heads(stored: &Bytes) -> impl Iterator<Item = Head> {
    blocks(stored).flat_map(move |(_, Block { mut heads, .. })| {
        std::iter::from_fn(move || block::next_head(stored, &mut heads))
    })
}

/// Returns all messages, uncompressed.
///
/// # Errors
/// A block is damaged.
pub fn decompress(stored: &Bytes) -> Result<Bytes, StoreError> {
    let all = 0..plain_bytes(stored);
    if all.is_empty() && !stored.is_empty() {
        Err(damaged_block_error())
    } else {
        Body::new(stored.clone()).read_plain(all)
    }
}

/// Extracts a range of messages from a batch. They stay compressed if they fill whole blocks.
pub(crate) fn slice(
    lengths: &[u32],
    stored: &Bytes,
    some: Range<usize>,
) -> Result<Bytes, StoreError> {
    if some.len() == lengths.len() {
        return Ok(stored.clone());
    }
    let from = sum_lengths(&lengths[..some.start]);
    let bytes = from..from + sum_lengths(&lengths[some.clone()]);
    let mut count = 0;
    let mut at = 0;
    let mut begin = None;
    for (_, block) in blocks(stored) {
        if count == some.start {
            begin = Some(at);
        }
        let mut heads = block.heads;
        count += std::iter::from_fn(|| block::next_head(stored, &mut heads)).count();
        at += block.stored.len();
        if let Some(begin) = begin.filter(|_| count == some.end) {
            return Ok(stored.slice(begin..at));
        }
    }
    Body::new(stored.clone()).read_plain(bytes)
}
