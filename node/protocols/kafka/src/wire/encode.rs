//! Converts stored messages to record batches.

use bytes::{BufMut as _, Bytes};
use quorate_machine::read::Stretch;

use super::reader::{Reader, put_varint, varint_len, zigzag};
use super::{
    APPEND_TIME, BODY, CHECKED_FROM, CONTROL, CRC_AT, EMPTY_KEY, HEADER, HEADER_BYTES, HEADER_NAME,
    HEADER_VALUE, KEY, NULL_BODY, NULL_HEADER, TIME, TRANSACTIONAL, checksum,
};

/// A stored message as a Kafka client sees it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Record<'a> {
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// Its value.
    pub value: Option<&'a [u8]>,
    /// Header names and values.
    pub headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
    /// The timestamp, which is absent unless a Kafka client set it.
    pub time_ms: Option<i64>,
}

impl<'a> Record<'a> {
    /// Reads an encoded message. The node has admitted it, so it is well formed.
    pub fn of(message: &'a [u8]) -> Self {
        let mut record = Self {
            value: Some(&[]),
            ..Self::default()
        };
        let mut rest = Reader(message);
        while !rest.0.is_empty() && record.read_field(&mut rest).is_some() {}
        record
    }

    fn read_field(&mut self, from: &mut Reader<'a>) -> Option<()> {
        match from.varint()? {
            KEY => self.key = Some(from.delimited()?).filter(|key| !key.is_empty()),
            BODY => self.value = Some(from.delimited()?),
            HEADER => {
                let mut fields = Reader(from.delimited()?);
                let mut name = &[][..];
                let mut value = &[][..];
                while let Some(field) = fields.varint() {
                    match field {
                        HEADER_NAME => name = fields.delimited()?,
                        HEADER_VALUE => value = fields.delimited()?,
                        other => skip_field(&mut fields, other)?,
                    }
                }
                self.headers.push((name, Some(value)));
            }
            TIME => self.time_ms = Some(from.zigzag()?),
            EMPTY_KEY => self.key = self.key.or((from.varint()? != 0).then_some(&[])),
            NULL_BODY => self.value = self.value.filter(|_| from.varint() == Some(0)),
            NULL_HEADER => self
                .headers
                .get_mut(from.varint()? as usize)
                .into_iter()
                .for_each(|it| it.1 = None),
            other => skip_field(from, other)?,
        }
        Some(())
    }
}

fn skip_field(from: &mut Reader<'_>, field: u64) -> Option<()> {
    match field & 7 {
        0 => from.varint().map(drop),
        1 => from.take(8).map(drop),
        2 => from.delimited().map(drop),
        5 => from.take(4).map(drop),
        // The start or end of a protobuf group has no payload to skip.
        _ => Some(()),
    }
}

/// Each message of a stretch of consecutive stored messages, with its offset.
pub fn messages(stretch: &Stretch) -> impl Iterator<Item = (u64, &[u8])> {
    let mut rest = Reader(&stretch.messages);
    (stretch.offset..).zip(
        stretch
            .lengths
            .iter()
            .map_while(move |length| rest.take(*length as usize)),
    )
}

/// Writes record batches.
#[derive(Default)]
pub struct Writer {
    out: Vec<u8>,
    /// Whether the topic uses broker timestamps.
    has_append_times: bool,
    open: Option<Open>,
    /// The offset after the last record.
    next: u64,
}

struct Open {
    at: usize,
    offset: u64,
    time_ms: i64,
    latest_ms: i64,
    count: i32,
    attributes: u16,
}

impl Writer {
    /// Creates a writer sized for about `bytes` of messages.
    pub fn new(bytes: usize, has_append_times: bool) -> Self {
        let capacity = if bytes == 0 {
            0
        } else {
            bytes + bytes / 16 + 2 * HEADER_BYTES
        };
        Self {
            out: Vec::with_capacity(capacity),
            has_append_times,
            ..Self::default()
        }
    }

    /// Adds a stored message. Offsets have to ascend.
    pub fn push(&mut self, offset: u64, published_at_ms: u64, message: &[u8]) {
        let record = Record::of(message);
        let attributes = if self.has_append_times && record.time_ms.is_none() {
            APPEND_TIME
        } else {
            0
        };
        self.write(
            offset,
            record.time_ms.unwrap_or(published_at_ms as i64),
            attributes,
            &record,
        );
    }

    /// Makes the client continue at offset `next`, by writing a commit marker at the offset before
    /// it. Writes nothing if the client would continue there anyway. An empty batch would not work,
    /// because many clients do not advance past one.
    pub fn skip_to(&mut self, from: u64, next: u64) {
        if next > self.next.max(from) {
            let marker = Record {
                key: Some(&[0, 0, 0, 1]),
                value: Some(&[0; 6]),
                ..Record::default()
            };
            self.write(next - 1, 0, TRANSACTIONAL | CONTROL, &marker);
        }
    }

    pub(super) fn write(
        &mut self,
        offset: u64,
        time_ms: i64,
        attributes: u16,
        record: &Record<'_>,
    ) {
        let fits = |open: &Open| {
            let has_time = attributes != APPEND_TIME || open.time_ms == time_ms;
            open.attributes == attributes && has_time && offset - open.offset < i32::MAX as u64
        };
        if !self.open.as_ref().is_some_and(fits) {
            self.close_batch();
        }
        let out = &mut self.out;
        let open = self.open.get_or_insert_with(|| {
            out.put_bytes(0, HEADER_BYTES);
            Open {
                at: out.len() - HEADER_BYTES,
                offset,
                time_ms,
                latest_ms: time_ms,
                count: 0,
                attributes,
            }
        });
        open.count += 1;
        open.latest_ms = open.latest_ms.max(time_ms);
        self.next = offset + 1;
        let time = zigzag(time_ms.wrapping_sub(open.time_ms));
        let delta = (offset - open.offset) << 1;
        let size =
            |it: Option<&[u8]>| it.map_or(1, |it| varint_len((it.len() as u64) << 1) + it.len());
        let count = (record.headers.len() as u64) << 1;
        let headers: usize = record
            .headers
            .iter()
            .map(|(name, value)| size(Some(name)) + size(*value))
            .sum();
        let numbers = varint_len(time) + varint_len(delta) + varint_len(count);
        put_varint(
            out,
            ((1 + numbers + size(record.key) + size(record.value) + headers) as u64) << 1,
        );
        out.push(0);
        put_varint(out, time);
        put_varint(out, delta);
        put_bytes(out, record.key);
        put_bytes(out, record.value);
        put_varint(out, count);
        for (name, value) in &record.headers {
            put_bytes(out, Some(name));
            put_bytes(out, *value);
        }
    }

    fn close_batch(&mut self) {
        let Some(open) = self.open.take() else { return };
        let batch = &mut self.out[open.at..];
        let length = batch.len() as i32 - 12;
        let is_marker = open.attributes & CONTROL != 0;
        let mut head = &mut batch[..HEADER_BYTES];
        head.put_u64(open.offset);
        head.put_i32(length);
        head.put_i32(crate::log::LEADER_EPOCH);
        head.put_u8(2);
        head.put_u32(0);
        head.put_u16(open.attributes);
        head.put_u32((self.next - 1 - open.offset) as u32);
        head.put_i64(open.time_ms);
        head.put_i64(open.latest_ms);
        head.put_i64(if is_marker { 0 } else { -1 });
        head.put_i16(if is_marker { 0 } else { -1 });
        head.put_i32(-1);
        head.put_i32(open.count);
        let crc = checksum(&batch[CHECKED_FROM..]);
        batch[CRC_AT..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
    }

    /// Returns the encoded batches.
    pub fn finish(mut self) -> Bytes {
        self.close_batch();
        self.out.into()
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varint(out, bytes.map_or(1, |it| (it.len() as u64) << 1));
    out.extend_from_slice(bytes.unwrap_or_default());
}
