//! Converts the record formats 0 and 1, of Produce before version 3 and Fetch before version 4.

use bytes::{BufMut as _, Bytes};
use kafka_protocol::ResponseError as Code;
use quorate_machine::limits::APPEND_MESSAGES_MAX;

use super::APPEND_TIME;
use super::compression::decompress;
use super::encode::{Record, Writer};
use super::reader::Reader;
use crate::fault::Fault;
use crate::limits::BATCH_BYTES_MAX;

/// The offset of the format byte, after a message's offset, length and checksum. It is the same in
/// a record batch.
const FORMAT_AT: usize = 16;
/// The decompression budget charged for each compressed message in a message set, except the first.
/// The charge covers the decoder's setup, which may zero 4 MiB of memory even for one byte of
/// input.
const FURTHER_FRAME_BYTES: usize = 1 << 20;

/// Whether these records are in format 0 or 1.
pub fn is_one(records: &[u8]) -> bool {
    matches!(records.get(FORMAT_AT), Some(0 | 1))
}

/// Converts a message set to a record batch. Its decompressed size is deducted from `budget`.
///
/// # Errors
/// The set is malformed, damaged or too large.
pub fn to_batch(set: &[u8], budget: &mut usize) -> Result<Bytes, Fault> {
    let allowed = BATCH_BYTES_MAX.min(*budget);
    let mut conversion = Conversion {
        writer: Writer::default(),
        count: 0,
        left: allowed,
    };
    let done = conversion.add(set, false);
    *budget -= allowed - conversion.left;
    done.map(|()| conversion.writer.finish())
}

struct Conversion {
    writer: Writer,
    count: usize,
    /// The bytes that may still be decompressed.
    left: usize,
}

impl Conversion {
    fn add(&mut self, set: &[u8], is_inner: bool) -> Result<(), Fault> {
        let mut rest = Reader(set);
        // Read at least one message, so that an empty set is rejected as malformed.
        loop {
            let (codec, record) = read_message(&mut rest)
                .filter(|it| it.0 == 0 || !is_inner)
                .ok_or(Code::CorruptMessage)?;
            if self.count == APPEND_MESSAGES_MAX {
                return Err(Code::MessageTooLarge.into());
            }
            if codec == 0 {
                self.writer
                    .write(self.count as u64, record.time_ms.unwrap_or(-1), 0, &record);
                self.count += 1;
            } else {
                let setup = if self.count == 0 {
                    0
                } else {
                    FURTHER_FRAME_BYTES
                };
                let left = std::mem::take(&mut self.left)
                    .checked_sub(setup)
                    .ok_or(Code::MessageTooLarge)?;
                let inner = decompress(codec, record.value.unwrap_or_default(), left)?;
                self.left = left - inner.len();
                self.add(&inner, true)?;
            }
            if rest.0.is_empty() {
                return Ok(());
            }
        }
    }
}

/// Reads a message and its codec. A compressed message's value is another set.
fn read_message<'a>(set: &mut Reader<'a>) -> Option<(u16, Record<'a>)> {
    let blob = |from: &mut Reader<'a>| from.i32().and_then(|length| from.nullable(length.into()));
    let _offset = set.i64()?;
    let mut from = Reader(blob(set)??);
    (from.i32()?.cast_unsigned() == crc_fast::crc32_iso_hdlc(from.0)).then_some(())?;
    let [format @ (0 | 1), attributes] = from.array()? else {
        return None;
    };
    let time_ms = if format == 1 { Some(from.i64()?) } else { None };
    let record = Record {
        key: blob(&mut from)?,
        value: blob(&mut from)?,
        headers: Vec::new(),
        time_ms,
    };
    from.0
        .is_empty()
        .then_some((u16::from(attributes & 7), record))
}

/// Appends a stored message. As in Kafka, it loses its headers, and in format 0 its timestamp.
pub(crate) fn write(
    out: &mut Vec<u8>,
    format: u8,
    offset: u64,
    published_at_ms: u64,
    message: &[u8],
) {
    let Record {
        key,
        value,
        time_ms,
        ..
    } = Record::of(message);
    let start = out.len();
    out.put_bytes(0, FORMAT_AT);
    out.extend([
        format,
        if format == 1 && time_ms.is_none() {
            APPEND_TIME as u8
        } else {
            0
        },
    ]);
    if format == 1 {
        out.put_i64(time_ms.unwrap_or(published_at_ms as i64));
    }
    for bytes in [key, value] {
        out.put_i32(bytes.map_or(-1, |it| it.len() as i32));
        out.extend_from_slice(bytes.unwrap_or_default());
    }
    let (mut head, checked) = out[start..].split_at_mut(FORMAT_AT);
    head.put_u64(offset);
    head.put_u32(checked.len() as u32 + 4);
    head.put_u32(crc_fast::crc32_iso_hdlc(checked));
}
