//! Parses and verifies a backup that arrives in pieces of any length.

use bytes::{Buf as _, Bytes, BytesMut};
use quorate_machine::digest::Recount;
use twox_hash::XxHash3_128;

use super::frame::{self, HEADER_BYTES, MAGIC};
use super::head::Head;
use crate::error::Error;
use crate::state::chunk;

/// The magic numbers of compressed files, and the programs that write them.
const COMPRESSION_MAGICS: [(&[u8], &str); 4] = [
    (b"\x1f\x8b", "gzip"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\xfd7zXZ", "xz"),
    (b"BZh", "bzip2"),
];

/// A verified backup, or one shard's section of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// The section's metadata. For a whole backup, this is the metadata of shard 0's section.
    pub head: Head,
    /// How many rows it has.
    pub rows: u64,
    /// Its length in bytes.
    pub bytes: u64,
    /// How many shards it has.
    pub shards: u32,
}

/// One parsed item of a backup stream.
#[derive(Debug)]
pub enum Piece {
    /// The start of a shard's section.
    Head(Head),
    /// A chunk of the current section's rows.
    Chunk(Bytes),
    /// The end of a verified section.
    End(Summary),
}

/// An incremental backup parser that buffers at most one frame. Its output must not be trusted
/// until [`Reader::finish`] succeeds.
#[derive(Default)]
pub struct Reader {
    pending: BytesMut,
    /// The number of bytes consumed before `pending`.
    offset: u64,
    section: Section,
    /// The totals of the shard sections read so far, with the last section's metadata.
    whole: Option<Summary>,
}

#[derive(Default)]
struct Section {
    bytes: u64,
    hash: XxHash3_128,
    head: Option<Head>,
    rows: u64,
    recount: Recount,
}

impl Reader {
    /// Parses the next bytes of the backup. Returns the chunks of rows that are now complete.
    ///
    /// # Errors
    /// [`Error::BadBackup`], [`Error::NewerFormat`]. The reader is unusable afterwards.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<Bytes>, Error> {
        let chunk = |piece| {
            if let Piece::Chunk(chunk) = piece {
                Some(chunk)
            } else {
                None
            }
        };
        Ok(self.pieces(bytes)?.into_iter().filter_map(chunk).collect())
    }

    /// Like [`Reader::push`], but also returns the start and end of each section.
    ///
    /// # Errors
    /// As [`Reader::push`].
    pub fn pieces(&mut self, bytes: &[u8]) -> Result<Vec<Piece>, Error> {
        self.pending.extend_from_slice(bytes);
        let mut pieces = Vec::new();
        while let Some(whole) = self.next_frame()? {
            let payload = whole.slice(HEADER_BYTES..);
            let sum = self.section.hash.finish_128().to_le_bytes();
            let piece = match (whole[0], self.section.head.clone()) {
                (frame::HEAD, None) => {
                    Piece::Head(self.section.head.insert(Head::decode(&payload)?).clone())
                }
                (frame::CHUNK, Some(_)) => {
                    self.count_rows(&payload).map(|()| Piece::Chunk(payload))?
                }
                (frame::END, Some(head)) if payload[..] == sum => {
                    self.consume(&whole);
                    pieces.push(Piece::End(self.end_section(head)?));
                    continue;
                }
                (frame::END, Some(_)) => {
                    return Err(Error::bad_backup("its final checksum does not match"));
                }
                _ => return Err(self.corrupt_frame_error()),
            };
            self.consume(&whole);
            pieces.push(piece);
        }
        Ok(pieces)
    }

    /// The metadata of the shard section being read, or else of the last finished one.
    pub fn head(&self) -> Option<&Head> {
        self.section
            .head
            .as_ref()
            .or_else(|| self.whole.as_ref().map(|whole| &whole.head))
    }

    /// Ends the input and returns the backup's summary.
    ///
    /// # Errors
    /// [`Error::BadBackup`] if the backup is truncated.
    pub fn finish(self) -> Result<Summary, Error> {
        let bytes = self.offset + self.pending.len() as u64;
        let whole = self.whole.filter(|whole| whole.head.shard == 0);
        whole.ok_or_else(|| Error::bad_backup(format!("it is truncated after {bytes} bytes")))
    }

    fn end_section(&mut self, head: Head) -> Result<Summary, Error> {
        let Section {
            bytes,
            rows,
            recount,
            ..
        } = std::mem::take(&mut self.section);
        if head.digest != recount.digest() {
            return Err(Error::bad_backup(
                "its records do not match their checksum: the source node's state is corrupt",
            ));
        }
        let (before, shards) = self
            .whole
            .as_ref()
            .map_or((0, 0), |whole| (whole.rows, whole.shards));
        let section = Summary {
            head,
            rows,
            bytes,
            shards: 1,
        };
        self.whole = Some(Summary {
            rows: before + rows,
            bytes: self.offset,
            shards: shards + 1,
            ..section.clone()
        });
        Ok(section)
    }

    /// The next frame, if it has arrived completely.
    fn next_frame(&mut self) -> Result<Option<Bytes>, Error> {
        if self
            .whole
            .as_ref()
            .is_some_and(|whole| whole.head.shard == 0)
            && !self.pending.is_empty()
        {
            return Err(Error::bad_backup("it has trailing data"));
        }
        if self.section.bytes == 0 {
            if self
                .pending
                .iter()
                .zip(MAGIC)
                .any(|(found, wanted)| found != wanted)
            {
                if self.offset > 0 {
                    return Err(self.corrupt_frame_error());
                }
                let packed = COMPRESSION_MAGICS
                    .iter()
                    .find(|(magic, _)| self.pending.starts_with(magic));
                return Err(packed.map_or_else(
                    || Error::bad_backup("it is not a Quorate backup"),
                    |(_, program)| Error::PackedBackup { program },
                ));
            }
            if self.pending.len() < MAGIC.len() {
                return Ok(None);
            }
            self.pending.advance(MAGIC.len());
            self.consume(MAGIC);
        }
        let Some(mut length) = self.pending.get(1..HEADER_BYTES) else {
            return Ok(None);
        };
        let length = HEADER_BYTES + length.get_u32_le() as usize;
        if length > frame::BYTES_MAX {
            return Err(self.corrupt_frame_error());
        }
        Ok((self.pending.len() >= length).then(|| self.pending.split_to(length).freeze()))
    }

    fn count_rows(&mut self, chunk: &[u8]) -> Result<(), Error> {
        let rows = chunk::for_each_row(0, chunk, |key, value| {
            self.section.recount.add(key, value);
            Ok(())
        });
        self.section.rows += u64::from(rows.map_err(|_| self.corrupt_frame_error())?);
        Ok(())
    }

    fn consume(&mut self, bytes: &[u8]) {
        self.section.hash.write(bytes);
        self.section.bytes += bytes.len() as u64;
        self.offset += bytes.len() as u64;
    }

    fn corrupt_frame_error(&self) -> Error {
        Error::bad_backup(format!("the frame at byte {} is corrupt", self.offset))
    }
}
