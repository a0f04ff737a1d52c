//! Row keys for deadlines: see [`Table::Deadline`].

use super::{Key, QueueId, SubId};
use crate::names::KvKey;
use crate::store::StoreError;
use crate::tables::Table;
use crate::work::Kind;

/// The kinds of timer. In a timer's row key, the kind follows the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Due {
    Lease = 1,
    Retry = 2,
    IdleProducer = 3,
    Delay = 4,
    Expiry = 5,
    Job = 6,
    Retain = 7,
    Kv = 8,
    Unused = 9,
    Outbox = 10,
    Status = 11,
    Refill = 12,
    Compaction = 13,
    Appender = 14,
    Join = 15,
    Runs = 16,
    Cut = 17,
}

impl Due {
    /// The kind of background work that this timer causes, as reported to the tests' reference
    /// model.
    pub(crate) fn kind(self) -> Kind {
        match self {
            Due::Lease => Kind::Lease,
            Due::Retry => Kind::Retry,
            Due::IdleProducer => Kind::Producer,
            Due::Delay => Kind::Delay,
            Due::Expiry => Kind::Expiry,
            Due::Job => Kind::Job,
            Due::Retain => Kind::Retain,
            Due::Kv => Kind::Kv,
            Due::Unused => Kind::Unused,
            Due::Outbox => Kind::Outbox,
            Due::Status => Kind::Status,
            Due::Refill => Kind::Refill,
            Due::Compaction | Due::Appender => Kind::Log,
            Due::Join => Kind::Join,
            Due::Runs => Kind::Runs,
            Due::Cut => Kind::Cut,
        }
    }
}

/// The key of the timer that checks whether a newly partitioned queue has finished the messages
/// from before it was partitioned.
pub(crate) fn deadline_cut(time_ms: u64, id: QueueId) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(Due::Cut as u8)
        .queue(id)
}

pub(crate) fn deadline_job(time_ms: u64, job: u64) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(Due::Job as u8)
        .u64(job)
}

pub(crate) fn deadline_expiry(time_ms: u64, id: QueueId, first_position: u64) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(Due::Expiry as u8)
        .queue(id)
        .u64(first_position)
}

pub(crate) fn deadline_retain(time_ms: u64, id: QueueId) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(Due::Retain as u8)
        .queue(id)
}

pub(crate) fn deadline_run(time_ms: u64, due: Due, id: SubId, first_position: u64) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(due as u8)
        .sub(id)
        .u64(first_position)
}

pub(crate) fn deadline_producer(time_ms: u64, producer: u64) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(Due::IdleProducer as u8)
        .u64(producer)
}

/// Parses the time and kind from a [`Table::Deadline`] key. The kind is `None` if it is unknown.
pub(crate) fn deadline(key: &[u8]) -> Result<(u64, Option<Due>), StoreError> {
    let short = || StoreError("a key in the timer index is too short".into());
    let time = key
        .get(1..9)
        .and_then(|time| time.try_into().ok())
        .ok_or_else(short)?;
    let due = match *key.get(9).ok_or_else(short)? {
        1 => Some(Due::Lease),
        2 => Some(Due::Retry),
        3 => Some(Due::IdleProducer),
        4 => Some(Due::Delay),
        5 => Some(Due::Expiry),
        6 => Some(Due::Job),
        7 => Some(Due::Retain),
        8 => Some(Due::Kv),
        9 => Some(Due::Unused),
        10 => Some(Due::Outbox),
        11 => Some(Due::Status),
        12 => Some(Due::Refill),
        13 => Some(Due::Compaction),
        14 => Some(Due::Appender),
        15 => Some(Due::Join),
        16 => Some(Due::Runs),
        17 => Some(Due::Cut),
        _ => None,
    };
    Ok((u64::from_be_bytes(time), due))
}

pub(crate) fn deadline_kv(time_ms: u64, namespace: u32, key: KvKey<'_>) -> Key {
    let of_kind = Key::table(Table::Deadline).u64(time_ms).u8(Due::Kv as u8);
    of_kind.u32(namespace).raw(key.as_str().as_bytes())
}

/// Parses the namespace and KV key from a [`deadline_kv`] key.
pub(crate) fn of_deadline_kv(row: &[u8]) -> Result<(u32, String), StoreError> {
    let unreadable = || StoreError("cannot decode the expiry timer of a KV key".into());
    let (namespace, key) = row
        .get(10..)
        .and_then(<[u8]>::split_first_chunk)
        .ok_or_else(unreadable)?;
    let key = String::from_utf8(key.to_vec()).map_err(|_| unreadable())?;
    Ok((u32::from_be_bytes(*namespace), key))
}
