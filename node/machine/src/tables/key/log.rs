//! Row keys for log queues: see [`Table::Log`].

use super::{Due, Fields, Key, QueueId, Table};
use crate::store::StoreError;

/// Identifies a producer that appends to a log: its producer id, then its owner.
pub(crate) type AppenderId = (u64, u64);

/// The kinds of rows in [`Table::Log`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum LogRow {
    /// The log queue's settings. Value: `command::LogSettings`.
    Settings = 0,
    /// A producer's state, keyed by its id and owner. Value: `row::Appender`.
    Appender = 1,
    /// An open transaction, by its first position. Value: how many of its chunks are stored (u64).
    Open = 2,
    /// An aborted transaction that still has chunks, with the same key and value as `Open`. A
    /// transaction with neither row has committed.
    Aborted = 3,
    /// A chunk's log metadata, keyed by the chunk's first position. Value: `row::LogChunk`.
    Chunk = 4,
    /// The compaction index, keyed by the hash of a message key (u128). Value: the latest position
    /// at which compaction has seen that key (u64).
    Latest = 5,
    /// Marks a chunk that compaction has emptied enough to be worth rewriting. Keyed by the chunk's
    /// first position. No value.
    Sparse = 6,
}

/// The key prefix of a log queue's rows of one kind.
pub(crate) fn log_rows(id: QueueId, kind: LogRow) -> Key {
    Key::table(Table::Log).queue(id).u8(kind as u8)
}

pub(crate) fn log_row(id: QueueId, kind: LogRow, number: u64) -> Key {
    log_rows(id, kind).u64(number)
}

pub(crate) fn log_appender(id: QueueId, (producer, owner): AppenderId) -> Key {
    log_row(id, LogRow::Appender, producer).u64(owner)
}

impl Fields<'_> {
    pub(crate) fn appender(&mut self) -> Result<AppenderId, StoreError> {
        let owner = self.u64()?;
        Ok((self.u64()?, owner))
    }
}

pub(crate) fn log_latest(id: QueueId, hash: u128) -> Key {
    log_rows(id, LogRow::Latest).u128(hash)
}

pub(crate) fn deadline_compaction(time_ms: u64, id: QueueId) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(Due::Compaction as u8)
        .queue(id)
}

pub(crate) fn deadline_appender(time_ms: u64, id: QueueId, (producer, owner): AppenderId) -> Key {
    Key::table(Table::Deadline)
        .u64(time_ms)
        .u8(Due::Appender as u8)
        .queue(id)
        .u64(producer)
        .u64(owner)
}

/// The queue in a [`log_appender`] key; `None` for any other key.
pub(crate) fn queue_of_appender(key: &[u8]) -> Option<QueueId> {
    let id = super::Fields::of(key.get(..1 + size_of::<u32>() + size_of::<u64>())?)
        .queue()
        .ok()?;
    key.starts_with(&log_rows(id, LogRow::Appender))
        .then_some(id)
}
