//! Validates a record batch, and converts its records to stored messages.

use kafka_protocol::ResponseError as Code;
use quorate_machine::command::{Append, Sequence};
use quorate_machine::limits::{APPEND_MESSAGES_MAX, PUBLISH_BYTES_MAX};
use quorate_machine::message::EMPTY_MESSAGE;
use quorate_terms::routing::AMQP_PROPERTIES_HEADER;
use quorate_terms::workflows::identifies_step;

use super::compression::decompress;
use super::reader::{Reader, put_varint, varint_len, zigzag};
use super::{
    BODY, CHECKED_FROM, CONTROL, EMPTY_KEY, HEADER, HEADER_BYTES, HEADER_NAME, HEADER_VALUE, KEY,
    NULL_BODY, NULL_HEADER, TIME, TRANSACTIONAL, checksum,
};
use crate::fault::Fault;
use crate::limits::{BATCH_BYTES_MAX, HEADERS_MAX, KEY_BYTES_MAX};

/// The offset of the producer id in a batch's header.
const PRODUCER_AT: usize = 43;

/// A batch that is ready to be appended.
#[derive(Debug, Default)]
pub struct Batch {
    /// The append command, without its namespace and queue.
    pub append: Append,
    /// Its earliest and latest timestamps.
    pub times: (i64, i64),
    /// The indexes of the records without a key.
    pub keyless: Vec<i32>,
    /// Whether any record has the header that holds AMQP properties.
    pub has_amqp_properties: bool,
}

struct Head {
    attributes: u16,
    time_ms: i64,
    sequence: Option<Sequence>,
    count: usize,
}

fn invalid(problem: impl Into<String>) -> Fault {
    Fault::new(Code::InvalidRecord, problem)
}

/// Converts one record batch. Its decompressed size is deducted from `budget`, even if the batch is
/// rejected. Without `keeps_times`, the records get the time at which they are stored.
///
/// # Errors
/// The batch is malformed, damaged or too large.
pub fn batch(bytes: &[u8], keeps_times: bool, budget: &mut usize) -> Result<Batch, Fault> {
    let head = parse_head(bytes).ok_or_else(|| invalid("the record batch is truncated"))??;
    let bytes_max = BATCH_BYTES_MAX.min(*budget);
    let records = decompress(head.attributes & 7, &bytes[HEADER_BYTES..], bytes_max);
    *budget -= records.as_ref().map_or(bytes_max, |records| records.len());
    let records = records?;
    let mut batch = Batch {
        times: (i64::MAX, i64::MIN),
        ..Batch::default()
    };
    // Allow 8 more bytes per record, since stored timestamps are absolute instead of deltas.
    let mut rest = Reader(&records);
    let mut out = Vec::with_capacity(records.len() + 8 * head.count);
    for nth in 0..head.count {
        let before = out.len();
        let record = rest.record_bytes().flatten();
        let converted = record.and_then(|it| {
            convert_record(Reader(it), &head, nth, keeps_times, &mut batch, &mut out)
        });
        converted.ok_or_else(|| invalid(format!("record {nth} is malformed")))??;
        if out.len() == before {
            out.extend_from_slice(EMPTY_MESSAGE);
        }
        batch.append.lengths.push((out.len() - before) as u32);
        if out.len() > PUBLISH_BYTES_MAX {
            return Err(Fault::new(
                Code::MessageTooLarge,
                "the records exceed 16 MiB when stored",
            ));
        }
    }
    if !rest.0.is_empty() {
        return Err(invalid("the batch has more records than it announces"));
    }
    batch.append.messages = out.into();
    batch.append.sequence = head.sequence;
    batch.append.lacks_keys = !batch.keyless.is_empty();
    batch.append.time_ms = keeps_times.then_some(batch.times.1.max(0).cast_unsigned());
    Ok(batch)
}

/// The producer and sequence number that a batch claims, before it is validated.
pub(crate) fn claimed_sequence(bytes: &[u8]) -> Option<Sequence> {
    let mut from = Reader(bytes.get(PRODUCER_AT..)?);
    let producer = from.i64()?.try_into().ok()?;
    let epoch = from.i16()? as u32;
    let first = from.i32()? as u32;
    Some(Sequence {
        producer,
        epoch,
        first,
        ..Sequence::default()
    })
}

/// Whether a batch claims to be compressed, and to be part of a transaction.
pub(crate) fn claimed_attributes(bytes: &[u8]) -> (bool, bool) {
    let attributes = bytes
        .get(CHECKED_FROM..)
        .and_then(|rest| Reader(rest).i16())
        .unwrap_or(0)
        .cast_unsigned();
    (attributes & 7 != 0, attributes & TRANSACTIONAL != 0)
}

fn parse_head(bytes: &[u8]) -> Option<Result<Head, Fault>> {
    let mut from = Reader(bytes);
    let _base_offset = from.i64()?;
    let length = from.i32()?;
    let _leader_epoch = from.i32()?;
    let [magic] = from.array()?;
    if magic != 2 {
        return Some(Err(Fault::new(
            Code::UnsupportedForMessageFormat,
            "only record format 2 is supported",
        )));
    }
    let crc = from.i32()?.cast_unsigned();
    let attributes = from.i16()?.cast_unsigned();
    let last_delta = from.i32()?;
    let time_ms = from.i64()?;
    let _max_time_ms = from.i64()?;
    let producer = from.i64()?;
    let epoch = from.i16()?;
    let first = from.i32()?;
    let count = from.i32()?;
    let is_transactional = attributes & TRANSACTIONAL != 0;
    Some(if i64::from(length) + 12 != bytes.len() as i64 {
        Err(invalid(
            "a partition takes exactly one record batch per request",
        ))
    } else if crc != checksum(&bytes[CHECKED_FROM..]) {
        Err(Fault::new(
            Code::CorruptMessage,
            "the record batch has a wrong checksum",
        ))
    } else if attributes & CONTROL != 0 {
        Err(invalid("clients cannot write control records"))
    } else if count < 1 || last_delta != count - 1 {
        Err(invalid(
            "the record count does not match the last offset delta",
        ))
    } else if count as usize > APPEND_MESSAGES_MAX {
        Err(Fault::new(
            Code::MessageTooLarge,
            format!("a batch has at most {APPEND_MESSAGES_MAX} records"),
        ))
    } else if if producer < 0 {
        is_transactional
    } else {
        epoch < 0 || first < 0
    } {
        Err(invalid(
            "the producer id, epoch or sequence number is negative",
        ))
    } else {
        let epoch = epoch as u32;
        let first = first as u32;
        let sequence = |producer| Sequence {
            producer,
            epoch,
            first,
            is_transactional,
            ..Sequence::default()
        };
        Ok(Head {
            attributes,
            time_ms,
            sequence: u64::try_from(producer).ok().map(sequence),
            count: count as usize,
        })
    })
}

fn convert_record(
    mut record: Reader<'_>,
    head: &Head,
    nth: usize,
    keeps_times: bool,
    batch: &mut Batch,
    out: &mut Vec<u8>,
) -> Option<Result<(), Fault>> {
    let _attributes = record.take(1)?;
    let time_ms = head.time_ms.wrapping_add(record.zigzag()?);
    (record.zigzag()? == nth as i64).then_some(())?;
    let key = record.record_bytes()?;
    let body = record.record_bytes()?;
    let headers = record.zigzag()?;
    if key.is_some_and(|key| key.len() > KEY_BYTES_MAX)
        || usize::try_from(headers).ok()? > HEADERS_MAX
    {
        return Some(Err(invalid(format!(
            "a record has at most {KEY_BYTES_MAX} bytes of key and {HEADERS_MAX} headers"
        ))));
    }
    batch.keyless.extend(key.is_none().then_some(nth as i32));
    batch.append.has_keys |= key.is_some_and(|key| !key.is_empty());
    match key {
        Some([]) => put_number(out, EMPTY_KEY, 1),
        key => put_bytes(out, KEY, key.unwrap_or_default()),
    }
    let mut stored = 0;
    for _ in 0..headers {
        let name = str::from_utf8(record.record_bytes()??).ok()?;
        let value = record.record_bytes()?;
        if identifies_step(name, value.unwrap_or_default()) {
            continue;
        }
        batch.has_amqp_properties |= name == AMQP_PROPERTIES_HEADER;
        let size = |it: &[u8]| {
            if it.is_empty() {
                0
            } else {
                1 + varint_len(it.len() as u64) + it.len()
            }
        };
        put_number(
            out,
            HEADER,
            (size(name.as_bytes()) + size(value.unwrap_or_default())) as u64,
        );
        put_bytes(out, HEADER_NAME, name.as_bytes());
        match value {
            Some(value) => put_bytes(out, HEADER_VALUE, value),
            None => put_number(out, NULL_HEADER, stored),
        }
        stored += 1;
    }
    match body {
        Some(body) => put_bytes(out, BODY, body),
        None => put_number(out, NULL_BODY, 1),
    }
    if keeps_times {
        put_number(out, TIME, zigzag(time_ms));
    }
    batch.times = (batch.times.0.min(time_ms), batch.times.1.max(time_ms));
    record.0.is_empty().then_some(Ok(()))
}

fn put_number(out: &mut Vec<u8>, field: u64, value: u64) {
    put_varint(out, field);
    put_varint(out, value);
}

fn put_bytes(out: &mut Vec<u8>, field: u64, bytes: &[u8]) {
    if !bytes.is_empty() {
        put_number(out, field, bytes.len() as u64);
        out.extend_from_slice(bytes);
    }
}
