//! The format of a batch, which is the unit of atomic writes to the log. A batch holds new records
//! and a head: the log's metadata after those records. All numbers are little-endian:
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
//! The first batch of a new log has no head, and every other batch has one. Older releases could
//! add a blank head for another shard, or [stray](super::types::is_stray) data of shard 0. Recovery
//! ignores both.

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

/// The size of a batch's header, which precedes the log metadata and the records.
pub(crate) const BATCH_HEADER_BYTES: usize = 48;
const CHECKSUMMED_BYTES: usize = 40;
const VERSION: u16 = 1;
const MAGIC: &[u8; 4] = b"QBAT";
/// The largest write buffer that is kept for the next batch. A larger one is freed after use.
const BUFFER_BYTES_KEPT: usize = 4 << 20;
/// The largest read-ahead, in bytes. It is used when records are small, and when recovery scans
/// every block.
const WINDOW_BYTES: u64 = 2 << 20;
/// When the reader skips a payload of at least this size, it reads only two blocks and no further
/// ahead, because the next payload is probably large too.
const SKIP_BYTES: u64 = 32 << 10;

/// The values that link the next batch to the previous one. Recovery verifies these links.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Chain {
    /// The next batch's sequence number.
    pub number: u64,
    /// The previous batch's checksum.
    pub prev: u64,
    /// The seed of all batch checksums.
    pub seed: u64,
}

/// A batch's number and the previous batch's checksum.
pub(crate) type Link = (u64, u64);

impl Chain {
    pub fn link(&self) -> Link {
        (self.number, self.prev)
    }
}

/// A batch's size on disk in bytes, rounded up to whole blocks.
pub(crate) fn padded_len(heads: usize, record_bytes: u64) -> u64 {
    ((BATCH_HEADER_BYTES + heads * head::BYTES) as u64 + record_bytes).next_multiple_of(BLOCK)
}

/// The buffer for the batch being written, aligned for direct I/O.
#[derive(Default)]
pub(crate) struct Buffer {
    bytes: Pages,
    /// The number of bytes filled.
    len: usize,
}

impl Buffer {
    /// Encodes a batch for this segment, linked to the previous batch by `chain`. Returns each
    /// record's offset in the batch, and the batch's checksum.
    pub fn fill(
        &mut self,
        segment: u32,
        chain: Chain,
        head: Option<[u8; head::BYTES]>,
        records: &[([u8; HEADER_BYTES], &Record)],
    ) -> (Vec<usize>, u64) {
        let record_bytes: u64 = records
            .iter()
            .map(|(_, record)| record::encoded_bytes(record))
            .sum();
        let heads = usize::from(head.is_some());
        self.reset_with_capacity(padded_len(heads, record_bytes) as usize);
        let mut h = [0; BATCH_HEADER_BYTES];
        h[..4].copy_from_slice(MAGIC);
        h[4..6].copy_from_slice(&VERSION.to_le_bytes());
        h[8..12].copy_from_slice(&segment.to_le_bytes());
        h[12..16].copy_from_slice(&(heads as u32).to_le_bytes());
        h[16..20].copy_from_slice(&(records.len() as u32).to_le_bytes());
        let bytes = (heads * head::BYTES) as u32 + record_bytes as u32;
        h[20..24].copy_from_slice(&bytes.to_le_bytes());
        h[24..32].copy_from_slice(&chain.number.to_le_bytes());
        h[32..40].copy_from_slice(&chain.prev.to_le_bytes());
        let mut sum = XxHash3_64::oneshot_with_seed(chain.seed, &h[..CHECKSUMMED_BYTES]);
        self.put(&h);
        if let Some(row) = head {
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
        self.bytes[CHECKSUMMED_BYTES..CHECKSUMMED_BYTES + 8].copy_from_slice(&sum.to_le_bytes());
        (places, sum)
    }

    fn reset_with_capacity(&mut self, bytes: usize) {
        if self.bytes.len() < bytes {
            self.bytes = Pages::new(bytes);
        }
        self.len = 0;
    }

    fn put(&mut self, bytes: &[u8]) {
        self.bytes[self.len..self.len + bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    /// Overwrites the buffer with `bytes` zeros and returns them.
    pub fn zeros(&mut self, bytes: usize) -> &[u8] {
        self.reset_with_capacity(bytes);
        self.bytes[..bytes].fill(0);
        &self.bytes[..bytes]
    }

    /// The encoded batch, padded to whole blocks.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    /// Frees the buffer after an unusually large batch.
    pub fn shrink(&mut self) {
        if self.bytes.len() > BUFFER_BYTES_KEPT {
            *self = Buffer::default();
        }
    }
}

/// A batch read from disk. Its record headers were verified, but not the payloads.
#[derive(Debug)]
pub(crate) struct Found {
    pub heads: Vec<(ShardId, Head)>,
    pub records: Vec<(record::Header, Place)>,
    pub segment: u32,
    pub number: u64,
    pub prev: u64,
    pub checksum: u64,
    /// The offset at which the next batch would start.
    pub end: u64,
}

/// A batch's raw header.
struct Header([u8; BATCH_HEADER_BYTES]);

impl Header {
    fn u32_at(&self, at: usize) -> u32 {
        u32::from_le_bytes([self.0[at], self.0[at + 1], self.0[at + 2], self.0[at + 3]])
    }

    fn u64_at(&self, at: usize) -> u64 {
        u64::from(self.u32_at(at)) | u64::from(self.u32_at(at + 4)) << 32
    }
}

/// Reads a segment front to back through a sliding window. Reads bypass the page cache, because the
/// kernel's read-ahead would also load the payloads that recovery skips.
pub(crate) struct Window<'a> {
    pub segment: &'a Segment,
    bytes: Pages,
    /// The range of the file that `bytes` holds.
    held: Range<u64>,
    /// The most recently requested offset.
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

    /// The `len` bytes at offset `at`; `None` beyond the end.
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

    /// Loads the range from the block boundary `from` to `until`, rounded up to a whole block.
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

    /// The batch header at `at`, if the magic number matches.
    fn read_header(&mut self, at: u64) -> Result<Option<Header>, Error> {
        let header = self
            .get(at, BATCH_HEADER_BYTES)?
            .and_then(|bytes| bytes.first_chunk());
        Ok(header
            .filter(|bytes| bytes.starts_with(MAGIC))
            .map(|bytes| Header(*bytes)))
    }

    /// Returns the segment number, the batch number and the previous batch's checksum from the
    /// header of the segment's first batch. The batch is not verified.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn unverified_link(&mut self) -> Result<Option<(u32, Link)>, Error> {
        Ok(self
            .read_header(0)?
            .map(|h| (h.u32_at(8), (h.u64_at(24), h.u64_at(32)))))
    }

    /// The batch at offset `at`; `None` if there is no valid one.
    ///
    /// # Errors
    /// [`Error::NewerFormat`], [`Error::Disk`].
    pub fn batch(&mut self, at: u64, seed: u64) -> Result<Option<Found>, Error> {
        let Some(h) = self.read_header(at)? else {
            return Ok(None);
        };
        let mut next = at + BATCH_HEADER_BYTES as u64;
        let end = next + u64::from(h.u32_at(20));
        let mut sum = XxHash3_64::oneshot_with_seed(seed, &h.0[..CHECKSUMMED_BYTES]);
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
            let Some(header) = record::parse_header(header) else {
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
        if next != end || sum != h.u64_at(CHECKSUMMED_BYTES) {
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

    /// Searches from offset `from` for a valid batch with a higher sequence number than `chain`
    /// expects next. Returns the offset of the first such batch.
    ///
    /// # Errors
    /// [`Error::NewerFormat`], [`Error::Disk`].
    pub fn find_later_batch(&mut self, mut from: u64, chain: Chain) -> Result<Option<u64>, Error> {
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

    /// Whether all payloads of a batch match their checksums.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn is_whole(&mut self, batch: &Found) -> Result<bool, Error> {
        for (header, place) in &batch.records {
            let value = self.get(u64::from(place.at), place.bytes as usize)?;
            let parts = value.and_then(|value| value.split_first_chunk::<HEADER_BYTES>());
            let fits = parts.is_some_and(|(h, payload)| {
                record::compute_checksum(h, payload) == header.checksum
            });
            if !fits && !planted(Bug::TornTailBelieved) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
