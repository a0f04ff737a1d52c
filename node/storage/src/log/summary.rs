//! The segment summary: an index at the end of a segment, which lets the log open without reading
//! every batch. The final summary is written when the log moves to the next segment. Before that,
//! interim summaries are written to the same place.
//!
//! A summary is only an optimization. It names the batch that follows the summarized ones. Recovery
//! uses the summary only if that batch exists, and otherwise reads the segment's batches. A summary
//! occupies whole blocks and ends at the end of the segment. All numbers are little-endian:
//!
//! ```text
//! zeros | parts
//! a part: a head | first index u64 | count u64 | count records
//! a record: term u64 | node u64 | at u32 | bytes u32 | checksum u64
//! the last 56 bytes:
//!  0 magic "QSUM", of an interim one "QINT" | 4 version u16 | 6 zero u16
//!  8 bytes u64: of the parts
//! 16 end u64: of its last batch | 24 number u64 | 32 checksum u64 of that batch
//! 40 parts u64
//! 48 checksum u64, seeded with the directory's incarnation: of the parts, then of bytes 0..48
//! ```
//!
//! A part describes one shard. This build writes only the part for the log's own shard. Parts for
//! other shards are ignored if they are blank or [stray](is_stray).

use twox_hash::XxHash3_64;

use super::batch::Chain;
use super::head::{self, Head};
use super::index::Place;
use super::segment::{BLOCK, Segment};
use super::types::{LogId, ShardId, is_stray};
use crate::error::Error;

const FINAL: &[u8; 4] = b"QSUM";
const INTERIM: &[u8; 4] = b"QINT";
const VERSION: u16 = 1;
const FOOTER_BYTES: usize = 56;
const CHECKSUMMED_BYTES: usize = 48;
/// The size of a shard's section in a segment summary, excluding its list of records.
const PART_BYTES: usize = head::BYTES + 16;
const RECORD_BYTES: usize = 32;

/// A decoded segment summary.
pub(crate) struct Summary {
    /// Whether the log has moved on to another segment.
    pub is_final: bool,
    /// Where the last batch ends.
    pub end: u64,
    /// The sequence number and previous checksum that the next batch must have. A reused segment
    /// file may still hold an old summary, so a summary is trusted only if this next batch is
    /// found.
    pub next: Chain,
    pub head: Head,
    pub records: Vec<(LogId, Place)>,
}

/// The size of a summary for this number of records, rounded up to whole blocks.
pub(crate) fn padded_len(records: u64) -> u64 {
    let bytes = PART_BYTES + FOOTER_BYTES;
    (bytes as u64 + records * RECORD_BYTES as u64).next_multiple_of(BLOCK)
}

impl Summary {
    /// Encodes the summary, padded to whole blocks.
    pub fn encode(&self, shard: ShardId) -> Vec<u8> {
        let mut body = self.head.encode(shard).to_vec();
        let first = self.records.first().map_or(0, |(id, _)| id.index);
        body.extend(first.to_le_bytes());
        body.extend((self.records.len() as u64).to_le_bytes());
        for (id, place) in &self.records {
            body.extend(id.term.to_le_bytes());
            body.extend(id.node.to_le_bytes());
            body.extend(place.at.to_le_bytes());
            body.extend(place.bytes.to_le_bytes());
            body.extend(place.checksum.to_le_bytes());
        }
        let mut footer = [0; FOOTER_BYTES];
        footer[..4].copy_from_slice(if self.is_final { FINAL } else { INTERIM });
        footer[4..6].copy_from_slice(&VERSION.to_le_bytes());
        let words = [
            body.len() as u64,
            self.end,
            self.next.number - 1,
            self.next.prev,
            1, // parts
        ];
        let (slots, _) = footer[8..CHECKSUMMED_BYTES].as_chunks_mut();
        for (slot, word) in slots.iter_mut().zip(words) {
            *slot = word.to_le_bytes();
        }
        let sum = summary_checksum(self.next.seed, &body, &footer);
        footer[CHECKSUMMED_BYTES..].copy_from_slice(&sum.to_le_bytes());
        let whole = (body.len() + FOOTER_BYTES).next_multiple_of(BLOCK as usize);
        let mut blocks = vec![0; whole - body.len() - FOOTER_BYTES];
        blocks.extend(body);
        blocks.extend(footer);
        blocks
    }
}

fn summary_checksum(seed: u64, body: &[u8], footer: &[u8; FOOTER_BYTES]) -> u64 {
    XxHash3_64::oneshot_with_seed(
        XxHash3_64::oneshot_with_seed(seed, body),
        &footer[..CHECKSUMMED_BYTES],
    )
}

/// Reads the summary of segment `number`; `None` if there is no valid one. The summary may be left
/// over from an earlier use of the segment file; see [`Summary::next`].
///
/// # Errors
/// [`Error::Disk`].
pub(crate) fn read(
    segment: &Segment,
    shard: ShardId,
    number: u32,
    seed: u64,
) -> Result<Option<Summary>, Error> {
    let Some(at) = segment.len.checked_sub(FOOTER_BYTES as u64) else {
        return Ok(None);
    };
    let footer = segment.read(at, FOOTER_BYTES)?;
    let Some(footer) = footer.first_chunk::<FOOTER_BYTES>() else {
        return Ok(None);
    };
    let word = |i: usize| {
        footer[i..i + 8]
            .iter()
            .rev()
            .fold(0, |n, byte| n << 8 | u64::from(*byte))
    };
    let bytes = word(8);
    let is_final = footer.starts_with(FINAL);
    if !(is_final || footer.starts_with(INTERIM))
        || footer[4..6] != VERSION.to_le_bytes()
        || bytes > at
    {
        return Ok(None);
    }
    let body = segment.read(at - bytes, bytes as usize)?;
    if summary_checksum(seed, &body, footer) != word(CHECKSUMMED_BYTES) {
        return Ok(None);
    }
    let next = Chain {
        number: word(24) + 1,
        prev: word(32),
        seed,
    };
    let part = decode_shard_part(&body, shard, number, word(40));
    Ok(part.map(|(head, records)| Summary {
        is_final,
        end: word(16),
        next,
        head,
        records,
    }))
}

/// Decodes the log metadata and record locations of `shard` from a segment summary. Returns `None`
/// if the summary lists data of another shard. Recovery then reads the batches and refuses the log.
fn decode_shard_part(
    mut body: &[u8],
    shard: ShardId,
    segment: u32,
    parts: u64,
) -> Option<(Head, Vec<(LogId, Place)>)> {
    let mut own = None;
    for _ in 0..parts {
        let (owner, head) = Head::read(take_array(&mut body)?).ok()?;
        let first = u64::from_le_bytes(*take_array(&mut body)?);
        let count = u64::from_le_bytes(*take_array(&mut body)?);
        let mut records = Vec::new();
        for index in first..first.checked_add(count)? {
            let term = u64::from_le_bytes(*take_array(&mut body)?);
            let node = u64::from_le_bytes(*take_array(&mut body)?);
            let at = u32::from_le_bytes(*take_array(&mut body)?);
            let bytes = u32::from_le_bytes(*take_array(&mut body)?);
            let checksum = u64::from_le_bytes(*take_array(&mut body)?);
            records.push((
                LogId { term, node, index },
                Place {
                    segment,
                    at,
                    bytes,
                    checksum,
                },
            ));
        }
        if owner == shard {
            own = Some((head, records));
        } else if !head.is_blank() && !is_stray(owner, shard) {
            return None;
        }
    }
    own
}

fn take_array<'a, const N: usize>(body: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    let (taken, rest) = body.split_first_chunk()?;
    *body = rest;
    Some(taken)
}
