//! The on-disk format of a log record. All numbers are little-endian.
//!
//! ```text
//!  0 magic "QREC" | 4 version u16 | 6 kind u8 | 7 zero
//!  8 shard u32    | 12 payload length u32
//! 16 index u64    | 24 term u64 | 32 node u64
//! 40 prev u64: the checksum of the record before, 0 for the first
//! 48 checksum u64: xxh3-64 of the payload, seeded with the xxh3-64 of bytes 0..48
//! 56 payload
//! ```
//!
//! Disks do not report flipped bits or misdirected writes, so each record carries its own identity
//! and checksum.

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};
use twox_hash::XxHash3_64;

use super::types::{Kind, LogId, Record, ShardId};
use crate::error::Error;

/// The record version that is written, and the newest that is read.
pub const VERSION: u16 = 1;
/// Bytes before the payload.
pub const HEADER_BYTES: usize = 56;
/// The number of header bytes that the checksum covers.
const CHECKSUMMED_BYTES: usize = 48;
const MAGIC: &[u8; 4] = b"QREC";

/// A record's decoded header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub shard: ShardId,
    pub id: LogId,
    /// Length of the payload.
    pub len: u32,
    /// The previous record's checksum.
    pub prev: u64,
    pub checksum: u64,
    version: u16,
    kind: u8,
}

/// A record's size on disk, including its header.
pub(crate) fn encoded_bytes(record: &Record) -> u64 {
    (HEADER_BYTES + record.payload.len()) as u64
}

/// Builds the header of `record`, where `prev` is the previous record's checksum. Returns the
/// header and the new record's checksum.
pub(crate) fn encode_header(
    shard: ShardId,
    record: &Record,
    prev: u64,
) -> ([u8; HEADER_BYTES], u64) {
    let mut h = [0; HEADER_BYTES];
    h[..4].copy_from_slice(MAGIC);
    h[4..6].copy_from_slice(&VERSION.to_le_bytes());
    h[6] = record.kind as u8;
    h[8..12].copy_from_slice(&shard.to_le_bytes());
    h[12..16].copy_from_slice(&(record.payload.len() as u32).to_le_bytes());
    h[16..24].copy_from_slice(&record.id.index.to_le_bytes());
    h[24..32].copy_from_slice(&record.id.term.to_le_bytes());
    h[32..40].copy_from_slice(&record.id.node.to_le_bytes());
    h[40..48].copy_from_slice(&prev.to_le_bytes());
    let checksum = compute_checksum(&h, &record.payload);
    h[CHECKSUMMED_BYTES..].copy_from_slice(&checksum.to_le_bytes());
    (h, checksum)
}

pub(crate) fn compute_checksum(header: &[u8; HEADER_BYTES], payload: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(&header[..CHECKSUMMED_BYTES]), payload)
}

/// Parses the header at the start of `bytes`, checking only its length and magic number.
pub(crate) fn parse_header(bytes: &[u8]) -> Option<Header> {
    let h = bytes
        .first_chunk::<HEADER_BYTES>()
        .filter(|h| h[..4] == *MAGIC)?;
    let u32_at = |i: usize| u32::from_le_bytes([h[i], h[i + 1], h[i + 2], h[i + 3]]);
    let u64_at = |i: usize| u64::from(u32_at(i)) | u64::from(u32_at(i + 4)) << 32;
    Some(Header {
        shard: u32_at(8),
        id: LogId {
            term: u64_at(24),
            node: u64_at(32),
            index: u64_at(16),
        },
        len: u32_at(12),
        prev: u64_at(40),
        checksum: u64_at(CHECKSUMMED_BYTES),
        version: u16::from_le_bytes([h[4], h[5]]),
        kind: h[6],
    })
}

pub(crate) fn corrupt_record_error(shard: ShardId, index: u64, what: impl Into<String>) -> Error {
    Error::corrupt(format!("the log of shard {shard} at index {index}"), what)
}

/// Decodes `value` as the record at `(shard, index)`, verifying its checksum, version, position,
/// length and kind.
pub(crate) fn decode(shard: ShardId, index: u64, value: &Bytes) -> Result<(Record, Header), Error> {
    let bad = |what: &str| corrupt_record_error(shard, index, what);
    let (Some(header), Some((h, payload))) = (
        parse_header(value),
        value.split_first_chunk::<HEADER_BYTES>(),
    ) else {
        return Err(bad("invalid record header"));
    };
    // Verify the checksum before the version, so that a corrupt version field is not mistaken for a
    // newer format. All versions compute the checksum in the same way.
    if compute_checksum(h, payload) != header.checksum && !planted(Bug::ChecksumIgnored) {
        return Err(bad("checksum mismatch"));
    }
    if header.version > VERSION {
        return Err(Error::NewerFormat {
            what: format!("the record of shard {shard} at index {index}"),
            found: header.version,
            supported: VERSION,
        });
    }
    if header.shard != shard || header.id.index != index {
        return Err(bad(&format!(
            "it is the record of shard {} index {}",
            header.shard, header.id.index
        )));
    }
    if header.len as usize != payload.len() {
        return Err(bad("length mismatch"));
    }
    // The checksum matches, so an unknown kind comes from a newer build.
    let kind = Kind::from_byte(header.kind).ok_or_else(|| Error::NewerFormat {
        what: format!("the kind of the record of shard {shard} at index {index}"),
        found: u16::from(header.kind),
        supported: Kind::Membership as u16,
    })?;
    Ok((
        Record {
            id: header.id,
            kind,
            payload: value.slice(HEADER_BYTES..),
        },
        header,
    ))
}

#[cfg(test)]
#[path = "record_tests.rs"]
mod tests;
