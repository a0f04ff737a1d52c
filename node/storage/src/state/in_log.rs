//! Keeps message bodies in the Raft log instead of copying them into the state. A row only points
//! to the body in the log. The body is thus written to disk just once, provided that the message is
//! acknowledged before that part of the log is purged.
//!
//! The LMDB table `in_log` lists the log records that rows still point to. Its keys are
//! `index u64 BE | key of the row`, and its values `length u32 LE | xxh3-64 of key and length`. It
//! is updated in the same transactions as the rows. Before a listed record is purged, its bodies
//! are copied into their rows.

use bytes::Bytes;
use heed::{RoTxn, RwTxn};
use quorate_machine::tables::Table;
use quorate_simpoint::buggify;
use twox_hash::XxHash3_64;

use crate::error::Error;
use crate::log::Log;
use crate::map::{FillError, Map};

/// The minimum size of a message body that stays in the Raft log. A smaller body is stored in its
/// row, because a reference to the log would take about as much space as the body.
const BYTES_MIN: usize = 256;

/// A value's location in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    /// The record's index.
    pub index: u64,
    /// The value's byte offset in the record's payload.
    pub offset: u32,
    pub len: u32,
}

/// The size of an encoded `Place`, in bytes.
pub(crate) const PLACE_BYTES: usize = 16;

impl Place {
    pub fn encode(self) -> [u8; PLACE_BYTES] {
        let mut bytes = [0; PLACE_BYTES];
        bytes[..8].copy_from_slice(&self.index.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.offset.to_le_bytes());
        bytes[12..].copy_from_slice(&self.len.to_le_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Option<Place> {
        let (index, rest) = bytes.split_first_chunk()?;
        let (offset, len) = rest.split_first_chunk()?;
        let len = u32::from_le_bytes(len.try_into().ok()?);
        Some(Place {
            index: u64::from_le_bytes(*index),
            offset: u32::from_le_bytes(*offset),
            len,
        })
    }

    /// Slices the value out of its log record's `payload`; `None` if it is out of bounds.
    pub fn of(self, payload: &Bytes) -> Option<Bytes> {
        let from = self.offset as usize;
        let len = self.len as usize;
        (from + len <= payload.len()).then(|| payload.slice(from..from + len))
    }
}

/// The entry that is being applied.
pub(crate) struct Entry {
    pub index: u64,
    pub payload: Bytes,
}

impl Entry {
    /// The location of `value` in this log entry, if `value` is a message body and a slice of the
    /// entry's payload. Other rows may be rewritten, so they never point into the log.
    pub fn place(&self, key: &[u8], value: &Bytes) -> Option<Place> {
        let offset = (value.as_ptr() as usize).checked_sub(self.payload.as_ptr() as usize)?;
        let inside = offset + value.len() <= self.payload.len();
        let offset = u32::try_from(offset).ok()?;
        let len = u32::try_from(value.len()).ok()?;
        let stays = inside
            && is_body(key)
            && (value.len() >= BYTES_MIN || buggify("storage/in_log/short_too"));
        stays.then_some(Place {
            index: self.index,
            offset,
            len,
        })
    }
}

/// Whether the row is a message body, and so may point into the log.
pub(crate) fn is_body(key: &[u8]) -> bool {
    key.first() == Some(&(Table::Body as u8))
}

/// The part of the Raft log that cannot be purged, because rows on disk point to message bodies in
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Needed {
    /// The lowest log index that a row references.
    pub from: Option<u64>,
    /// The total size of the referenced values.
    pub bytes: u64,
}

/// Reads and verifies all references from rows to the log, and checks that the log still has those
/// records.
pub(crate) fn load(map: &Map, txn: &RoTxn, log: &Log) -> Result<Needed, Error> {
    let mut needed = Needed::default();
    let mut last = None;
    for row in map.in_log.iter(txn).map_err(|e| read_error(map, &e))? {
        let (key, value) = row.map_err(|e| read_error(map, &e))?;
        let (index, _, len) = parse_reference(map, key, value)?;
        needed.from.get_or_insert(index);
        needed.bytes += u64::from(len);
        last = Some(index);
    }
    let first = log.first();
    let end = log.last().map_or(0, |id| id.index + 1);
    if needed.from.is_some_and(|from| from < first) || last.is_some_and(|last| last >= end) {
        let what = format!(
            "it needs log entries {:?} to {last:?}, but the log has {first} to {end}",
            needed.from
        );
        return Err(Error::corrupt(map.path().display().to_string(), what));
    }
    Ok(needed)
}

/// The lowest log index that a row references.
pub(crate) fn first_referenced_index(map: &Map, txn: &RoTxn) -> Result<Option<u64>, Error> {
    let row = map.in_log.first(txn).map_err(|e| read_error(map, &e))?;
    row.map(|(key, value)| parse_reference(map, key, value).map(|(index, ..)| index))
        .transpose()
}

/// Lists the rows whose message bodies are in log records up to index `upto`, oldest first. Stops
/// once the listed bodies total `max_bytes`.
pub(crate) fn oldest_references(
    map: &Map,
    txn: &RoTxn,
    upto: u64,
    max_bytes: u64,
) -> Result<Vec<(u64, Vec<u8>)>, Error> {
    let mut rows = Vec::new();
    let mut bytes = 0;
    for row in map.in_log.iter(txn).map_err(|e| read_error(map, &e))? {
        let (key, value) = row.map_err(|e| read_error(map, &e))?;
        let (index, key, len) = parse_reference(map, key, value)?;
        if index > upto || bytes >= max_bytes {
            break;
        }
        bytes += u64::from(len);
        rows.push((index, key.to_vec()));
    }
    Ok(rows)
}

/// Adds a reference from the row at `key` to the log.
pub(crate) fn add_reference(
    map: &Map,
    txn: &mut RwTxn,
    key: &[u8],
    place: Place,
) -> Result<(), heed::Error> {
    let key = reference_key(place.index, key);
    map.in_log
        .put(txn, &key, &encode_reference_value(&key, place.len))
}

/// Removes the reference from the row at `key` to record `index`.
pub(crate) fn remove_reference(
    map: &Map,
    txn: &mut RwTxn,
    key: &[u8],
    index: u64,
) -> Result<(), FillError> {
    if map.in_log.delete(txn, &reference_key(index, key))? {
        return Ok(());
    }
    let what = format!(
        "the reference from record {} to log record {index} is missing",
        key.escape_ascii()
    );
    Err(Error::corrupt(map.path().display().to_string(), what).into())
}

fn reference_key(index: u64, key: &[u8]) -> Vec<u8> {
    [&index.to_be_bytes(), key].concat()
}

fn encode_reference_value(key: &[u8], len: u32) -> [u8; 12] {
    let mut value = [0; 12];
    value[..4].copy_from_slice(&len.to_le_bytes());
    value[4..].copy_from_slice(
        &XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(&len.to_le_bytes()), key).to_le_bytes(),
    );
    value
}

fn parse_reference<'a>(
    map: &Map,
    key: &'a [u8],
    stored: &[u8],
) -> Result<(u64, &'a [u8], u32), Error> {
    let parts = key.split_first_chunk().zip(stored.first_chunk());
    match parts {
        Some(((index, row), len))
            if stored == encode_reference_value(key, u32::from_le_bytes(*len)) =>
        {
            Ok((u64::from_be_bytes(*index), row, u32::from_le_bytes(*len)))
        }
        _ => {
            let place = format!(
                "the log reference {} of {}",
                key.escape_ascii(),
                map.path().display()
            );
            Err(Error::corrupt(place, "checksum mismatch"))
        }
    }
}

fn read_error(map: &Map, error: &heed::Error) -> Error {
    Error::lmdb("reading", map.path(), error)
}
