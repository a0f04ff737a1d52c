//! A batch, the unit of atomic writes to the log: the pending records of all shards and the heads that they
//! change. All numbers are little-endian:
//!
//! ```text
//!  0 magic "QBAT" | 4 version u16 | 6 zero u16
//!  8 segment number u32 | 12 heads u32 | 16 records u32 | 20 bytes u32 that follow this header
//! 24 number u64: the previous batch's number plus one
//! 32 prev u64: the previous batch's checksum
//! 40 checksum u64, seeded with the directory's incarnation: of bytes 0..40, each head, each record's header
//! 48 heads | records | zeros up to the next block
//! ```
//!
//! A reused segment still contains old batches. Their segment and batch numbers are lower, so they cannot be
//! mistaken for new ones. A payload cannot be mistaken for a batch either, because the checksum seed is
//! unique to the directory.

use std::ops::Range;

use quorate_simpoint::{Bug, planted};
use twox_hash::XxHash3_64;

use super::head::{self, Head};
use super::index::Place;
use super::pages::Pages;
use super::record::{self, HEADER_BYTES};
use super::segment::{BLOCK, Segment};
use super::types::{Record, ShardId};
use crate::error::Error;

/// Bytes before the heads.
pub(crate) const BATCH_HEADER_BYTES: usize = 48;
const SUMMED: usize = 40;
const VERSION: u16 = 1;
const MAGIC: &[u8; 4] = b"QBAT";
/// A longer buffer is not kept.
const BUFFER_BYTES_KEPT: usize = 4 << 20;
/// How much of a segment is read at once where its records are short, or each block is looked at.
const WINDOW_BYTES: u64 = 2 << 20;
/// Behind a payload of this length only two blocks are read: the next payload is probably skipped, too.
const SKIP_BYTES: u64 = 32 << 10;

/// Where a batch stands: what the next one must say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Chain {
    /// Number of the batch.
    pub number: u64,
    /// The checksum of the one before.
    pub prev: u64,
    /// Of all checksums.
    pub seed: u64,
}

/// The number of a batch, and the checksum of the one before.
pub(crate) type Link = (u64, u64);

impl Chain {
    pub fn link(&self) -> Link {
        (self.number, self.prev)
    }
}

/// So many bytes a batch takes of its segment.
pub(crate) fn blocks(heads: usize, record_bytes: u64) -> u64 {
    ((BATCH_HEADER_BYTES + heads * head::BYTES) as u64 + record_bytes).next_multiple_of(BLOCK)
}

/// A batch on its way to the disk, which may want it aligned.
#[derive(Default)]
pub(crate) struct Buffer {
    bytes: Pages,
    /// So much of the batch is there.
    len: usize,
}

impl Buffer {
    /// Lays out a batch for this place. Returns where each record is in it.
    pub fn fill(
        &mut self,
        segment: u32,
        chain: Chain,
        heads: &[(ShardId, Head)],
        records: &[([u8; HEADER_BYTES], &Record)],
    ) -> (Vec<usize>, u64) {
        let record_bytes: u64 = records
            .iter()
            .map(|(_, record)| record::encoded_bytes(record))
            .sum();
        self.begin(blocks(heads.len(), record_bytes) as usize);
        let mut h = [0; BATCH_HEADER_BYTES];
        h[..4].copy_from_slice(MAGIC);
        h[4..6].copy_from_slice(&VERSION.to_le_bytes());
        h[8..12].copy_from_slice(&segment.to_le_bytes());
        h[12..16].copy_from_slice(&(heads.len() as u32).to_le_bytes());
        h[16..20].copy_from_slice(&(records.len() as u32).to_le_bytes());
        let bytes = (heads.len() * head::BYTES) as u32 + record_bytes as u32;
        h[20..24].copy_from_slice(&bytes.to_le_bytes());
        h[24..32].copy_from_slice(&chain.number.to_le_bytes());
        h[32..40].copy_from_slice(&chain.prev.to_le_bytes());
        let mut sum = XxHash3_64::oneshot_with_seed(chain.seed, &h[..SUMMED]);
        self.put(&h);
        for (shard, head) in heads {
            let row = head.encode(*shard);
            sum = XxHash3_64::oneshot_with_seed(sum, &row);
            self.put(&row);
        }
        let mut places = Vec::with_capacity(records.len());
        for (header, record) in records {
            places.push(self.len);
            sum = XxHash3_64::oneshot_with_seed(sum, header);
            self.put(header);
            self.put(&record.payload);
        }
        let rest = self.len.next_multiple_of(BLOCK as usize) - self.len;
        self.put(&[0; BLOCK as usize][..rest]);
        self.bytes[SUMMED..SUMMED + 8].copy_from_slice(&sum.to_le_bytes());
        (places, sum)
    }

    fn begin(&mut self, bytes: usize) {
        if self.bytes.len() < bytes {
            self.bytes = Pages::new(bytes);
        }
        self.len = 0;
    }

    fn put(&mut self, bytes: &[u8]) {
        self.bytes[self.len..self.len + bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    /// So many zeros, in the place of the last batch.
    pub fn zeros(&mut self, bytes: usize) -> &[u8] {
        self.begin(bytes);
        self.bytes[..bytes].fill(0);
        &self.bytes[..bytes]
    }

    /// The blocks of the batch.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    /// Gives back the memory of a batch that was longer than most.
    pub fn shrink(&mut self) {
        if self.bytes.len() > BUFFER_BYTES_KEPT {
            *self = Buffer::default();
        }
    }
}

/// A batch that was found on disk. Of its records the headers were checked, and not the payloads.
#[derive(Debug)]
pub(crate) struct Found {
    pub heads: Vec<(ShardId, Head)>,
    pub records: Vec<(record::Header, Place)>,
    pub segment: u32,
    pub number: u64,
    pub prev: u64,
    pub checksum: u64,
    /// Where the next one would begin.
    pub end: u64,
}

/// The first bytes of a batch.
struct Header([u8; BATCH_HEADER_BYTES]);

impl Header {
    fn u32_at(&self, at: usize) -> u32 {
        u32::from_le_bytes([self.0[at], self.0[at + 1], self.0[at + 2], self.0[at + 3]])
    }

    fn u64_at(&self, at: usize) -> u64 {
        u64::from(self.u32_at(at)) | u64::from(self.u32_at(at + 4)) << 32
    }
}

/// Reads a segment from its beginning to its end, a stretch at a time. It bypasses the page cache, which
/// would read ahead into the payloads.
pub(crate) struct Window<'a> {
    pub segment: &'a Segment,
    bytes: Pages,
    /// The blocks that `bytes` begins with.
    held: Range<u64>,
    /// The place that was asked for last.
    asked: u64,
}

impl<'a> Window<'a> {
    pub fn new(segment: &'a Segment) -> Window<'a> {
        Window {
            segment,
            bytes: Pages::default(),
            held: 0..0,
            asked: 0,
        }
    }

    /// `len` bytes from there; `None` beyond the end.
    fn get(&mut self, at: u64, len: usize) -> Result<Option<&[u8]>, Error> {
        let end = at + len as u64;
        if end > self.segment.len {
            return Ok(None);
        }
        if at < self.held.start || end > self.held.end {
            let is_dense = (self.asked + 1..self.asked + SKIP_BYTES).contains(&at);
            let ahead = if is_dense {
                2 * (self.held.end - self.held.start)
            } else {
                0
            };
            let from = at / BLOCK * BLOCK;
            self.load(from, (from + ahead.clamp(2 * BLOCK, WINDOW_BYTES)).max(end))?;
        }
        self.asked = at;
        let from = (at - self.held.start) as usize;
        Ok(Some(&self.bytes[from..from + len]))
    }

    /// Reads from the beginning of a block up to the block that holds the byte before `until`.
    fn load(&mut self, from: u64, until: u64) -> Result<(), Error> {
        let until = until.next_multiple_of(BLOCK).min(self.segment.len);
        let len = (until - from) as usize;
        if self.bytes.len() < len {
            self.bytes = Pages::new(len);
        }
        self.held = 0..0;
        self.segment.read_blocks(from, &mut self.bytes[..len])?;
        self.held = from..until;
        Ok(())
    }

    /// What looks like the header of a batch there.
    fn header(&mut self, at: u64) -> Result<Option<Header>, Error> {
        let header = self
            .get(at, BATCH_HEADER_BYTES)?
            .and_then(|bytes| bytes.first_chunk());
        Ok(header
            .filter(|bytes| bytes.starts_with(MAGIC))
            .map(|bytes| Header(*bytes)))
    }

    /// The number of the segment and the place of its first batch, as that batch's header has them. Nothing
    /// of it is checked.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn claim(&mut self) -> Result<Option<(u32, Link)>, Error> {
        Ok(self
            .header(0)?
            .map(|h| (h.u32_at(8), (h.u64_at(24), h.u64_at(32)))))
    }

    /// The batch that begins there; `None` if there is none that is whole.
    ///
    /// # Errors
    /// [`Error::NewerFormat`], [`Error::Disk`].
    pub fn batch(&mut self, at: u64, seed: u64) -> Result<Option<Found>, Error> {
        let Some(h) = self.header(at)? else {
            return Ok(None);
        };
        let mut next = at + BATCH_HEADER_BYTES as u64;
        let end = next + u64::from(h.u32_at(20));
        let mut sum = XxHash3_64::oneshot_with_seed(seed, &h.0[..SUMMED]);
        let mut rows = Vec::new();
        for _ in 0..h.u32_at(12) {
            let row = self
                .get(next, head::BYTES)?
                .and_then(|row| row.first_chunk::<{ head::BYTES }>());
            let Some(row) = row.filter(|_| next < end) else {
                return Ok(None);
            };
            sum = XxHash3_64::oneshot_with_seed(sum, row);
            rows.push(*row);
            next += head::BYTES as u64;
        }
        let mut records = Vec::new();
        for _ in 0..h.u32_at(16) {
            let Some(header) = self.get(next, HEADER_BYTES)?.filter(|_| next < end) else {
                return Ok(None);
            };
            sum = XxHash3_64::oneshot_with_seed(sum, header);
            let Some(header) = record::peek(header) else {
                return Ok(None);
            };
            let Some(bytes) = header.len.checked_add(HEADER_BYTES as u32) else {
                return Ok(None);
            };
            let segment = h.u32_at(8);
            let checksum = header.checksum;
            records.push((
                header,
                Place {
                    segment,
                    at: next as u32,
                    bytes,
                    checksum,
                },
            ));
            next += u64::from(bytes);
        }
        if next != end || sum != h.u64_at(SUMMED) {
            return Ok(None);
        }
        let version = u16::from_le_bytes([h.0[4], h.0[5]]);
        if version > VERSION {
            let what = format!("a batch in {}", self.segment.path().display());
            return Err(Error::NewerFormat {
                what,
                found: version,
                supported: VERSION,
            });
        }
        Ok(Some(Found {
            heads: rows.iter().map(Head::read).collect::<Result<_, _>>()?,
            records,
            segment: h.u32_at(8),
            number: h.u64_at(24),
            prev: h.u64_at(32),
            checksum: sum,
            end: end.next_multiple_of(BLOCK),
        }))
    }

    /// Where the first batch begins, from the block at `from` on, that has a higher number than `chain`.
    ///
    /// # Errors
    /// [`Error::NewerFormat`], [`Error::Disk`].
    pub fn later_batch(&mut self, mut from: u64, chain: Chain) -> Result<Option<u64>, Error> {
        while let Some(start) = self.segment.next_written(from) {
            self.load(start, start + WINDOW_BYTES)?;
            for (at, block) in self
                .held
                .clone()
                .step_by(BLOCK as usize)
                .zip(self.bytes.chunks(BLOCK as usize))
            {
                let number = block[24..]
                    .first_chunk()
                    .map(|number| u64::from_le_bytes(*number));
                let seems_later = block.starts_with(MAGIC) && number > Some(chain.number);
                if seems_later && Window::new(self.segment).batch(at, chain.seed)?.is_some() {
                    return Ok(Some(at));
                }
            }
            from = self.held.end;
        }
        Ok(None)
    }

    /// Whether the payloads of a batch are whole, too.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn is_whole(&mut self, batch: &Found) -> Result<bool, Error> {
        for (header, place) in &batch.records {
            let value = self.get(u64::from(place.at), place.bytes as usize)?;
            let parts = value.and_then(|value| value.split_first_chunk::<HEADER_BYTES>());
            let fits = parts.is_some_and(|(h, payload)| record::sum(h, payload) == header.checksum);
            if !fits && !planted(Bug::TornTailBelieved) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
