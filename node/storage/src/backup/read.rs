//! Parses and verifies a backup that arrives in pieces of any length.

use bytes::{Buf as _, Bytes, BytesMut};
use quorate_machine::digest::Recount;
use twox_hash::XxHash3_128;

use super::frame::{self, HEADER_BYTES, MAGIC};
use super::head::Head;
use crate::error::Error;
use crate::state::chunk;

/// The first bytes of compressed files, and the programs that write them.
const PACKED: [(&[u8], &str); 4] =
    [(b"\x1f\x8b", "gzip"), (b"\x28\xb5\x2f\xfd", "zstd"), (b"\xfd7zXZ", "xz"), (b"BZh", "bzip2")];

/// A backup that was found whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// What it is of.
    pub head: Head,
    /// How many rows it has.
    pub rows: u64,
    /// Its length in bytes.
    pub bytes: u64,
}

/// See the module. It holds one frame at most. Nothing that it gives out counts before [`Reader::finish`].
#[derive(Default)]
pub struct Reader {
    pending: BytesMut,
    /// Bytes before the pending ones.
    offset: u64,
    hash: XxHash3_128,
    head: Option<Head>,
    rows: u64,
    recount: Recount,
    ended: bool,
}

impl Reader {
    /// Takes the next bytes. Returns the chunks that they complete.
    ///
    /// # Errors
    /// [`Error::BadBackup`], [`Error::NewerFormat`]. The reader is of no use then.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<Bytes>, Error> {
        self.pending.extend_from_slice(bytes);
        let mut chunks = Vec::new();
        while let Some(whole) = self.frame()? {
            let payload = whole.slice(HEADER_BYTES..);
            match (whole[0], &self.head) {
                (frame::HEAD, None) => self.head = Some(Head::decode(&payload)?),
                (frame::CHUNK, Some(_)) => {
                    self.count(&payload)?;
                    chunks.push(payload);
                }
                (frame::END, Some(_)) if payload[..] == self.hash.finish_128().to_le_bytes() => {
                    self.ended = true
                }
                (frame::END, Some(_)) => {
                    return Err(Error::bad_backup("its final checksum does not match"));
                }
                _ => return Err(self.damaged()),
            }
            self.pass(&whole);
        }
        Ok(chunks)
    }

    /// What it is of, as soon as that has arrived.
    pub fn head(&self) -> Option<&Head> {
        self.head.as_ref()
    }

    /// There are no more bytes.
    ///
    /// # Errors
    /// [`Error::BadBackup`] if it was cut short, or its rows are not those of its digest.
    pub fn finish(self) -> Result<Summary, Error> {
        let bytes = self.offset + self.pending.len() as u64;
        let Some(head) = self.head.filter(|_| self.ended) else {
            return Err(Error::bad_backup(format!("it is truncated after {bytes} bytes")));
        };
        if head.digest != self.recount.digest() {
            return Err(Error::bad_backup(
                "its records do not match their checksum: the source node's state is corrupt",
            ));
        }
        Ok(Summary { head, rows: self.rows, bytes })
    }

    /// The next frame, if all of it is there.
    fn frame(&mut self) -> Result<Option<Bytes>, Error> {
        if self.offset == 0 {
            if self.pending.iter().zip(MAGIC).any(|(found, wanted)| found != wanted) {
                let packed = PACKED.iter().find(|(magic, _)| self.pending.starts_with(magic));
                return Err(packed.map_or_else(
                    || Error::bad_backup("it is not a Quorate backup"),
                    |(_, program)| Error::PackedBackup { program },
                ));
            }
            if self.pending.len() < MAGIC.len() {
                return Ok(None);
            }
            self.pending.advance(MAGIC.len());
            self.pass(MAGIC);
        }
        if self.ended && !self.pending.is_empty() {
            return Err(Error::bad_backup("it has trailing data"));
        }
        let Some(mut length) = self.pending.get(1..HEADER_BYTES) else { return Ok(None) };
        let length = HEADER_BYTES + length.get_u32_le() as usize;
        if length > frame::BYTES_MAX {
            return Err(self.damaged());
        }
        Ok((self.pending.len() >= length).then(|| self.pending.split_to(length).freeze()))
    }

    fn count(&mut self, chunk: &[u8]) -> Result<(), Error> {
        let rows = chunk::rows(0, chunk, |key, value| {
            self.recount.add(key, value);
            Ok(())
        });
        self.rows += u64::from(rows.map_err(|_| self.damaged())?);
        Ok(())
    }

    fn pass(&mut self, bytes: &[u8]) {
        self.hash.write(bytes);
        self.offset += bytes.len() as u64;
    }

    fn damaged(&self) -> Error {
        Error::bad_backup(format!("the frame at byte {} is corrupt", self.offset))
    }
}
