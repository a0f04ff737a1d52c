//! Maintains a log queue's metadata for each chunk: event times, transactions, and compacted
//! messages.
//!
//! Readers and subscriptions stop at the first message of an open transaction, and skip the
//! messages that were compacted away or aborted ([`Hidden`]).

pub(crate) mod compact;
pub(crate) mod size;
mod split;

use crate::store::{Read, Store, StoreError};
use crate::tables::chunk::Chunk;
use crate::tables::key::LogRow;
use crate::tables::row::{self, Log, LogChunk};
use crate::tables::{QueueId, key};
use crate::tx::Tx;

/// Metadata from the `Append` command that is being applied, for the log chunks that it writes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Appending {
    pub(crate) time_ms: Option<u64>,
    /// The first position of the open transaction that the chunks belong to, or 0 if there is none.
    /// See [`LogChunk::transaction`].
    pub(crate) transaction: u64,
    /// The batch's compression ratio in fixed point, as in [`LogChunk::byte_weight`].
    pub(crate) byte_weight: Option<u64>,
}

/// The log state in a queue's row. The caller must know that the queue is a log.
pub(crate) fn state<'t, S: Store>(
    tx: &'t mut Tx<'_, S>,
    id: QueueId,
) -> Result<&'t mut Log, StoreError> {
    tx.queue(id)?
        .log
        .as_mut()
        .ok_or_else(|| StoreError(format!("{id:?} is not a log")))
}

/// Reads a chunk's log metadata, which must exist.
pub(crate) fn read_chunk_info(
    rows: &impl Read,
    id: QueueId,
    chunk: &Chunk,
) -> Result<LogChunk, StoreError> {
    row::get(rows, &key::log_row(id, LogRow::Chunk, chunk.first))?.ok_or_else(|| {
        StoreError(format!(
            "the message block at {} has no log record",
            chunk.first
        ))
    })
}

/// The messages of a log chunk that readers must skip, because they were compacted away or their
/// transaction was aborted.
#[derive(Default)]
pub(crate) struct Hidden {
    first: u64,
    pub(crate) info: LogChunk,
    pub(crate) is_aborted: bool,
}

impl Hidden {
    /// Loads which of a chunk's messages were compacted away or aborted. Reads nothing unless the
    /// queue is a log.
    pub(crate) fn of(
        rows: &impl Read,
        id: QueueId,
        is_log: bool,
        chunk: &Chunk,
    ) -> Result<Self, StoreError> {
        if !is_log {
            return Ok(Self::default());
        }
        let info = read_chunk_info(rows, id, chunk)?;
        let is_aborted = info.transaction != 0
            && rows
                .get(&key::log_row(id, LogRow::Aborted, info.transaction))?
                .is_some();
        Ok(Self {
            first: chunk.first,
            info,
            is_aborted,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_aborted && self.info.removed.is_empty()
    }

    pub(crate) fn contains(&self, position: u64) -> bool {
        self.is_aborted || self.info.is_removed(position - self.first)
    }
}

/// Writes the log metadata for a new chunk, if its queue is a log.
pub(crate) fn record_chunk<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
) -> Result<(), StoreError> {
    let Appending {
        time_ms,
        transaction,
        byte_weight,
    } = tx.appending;
    let now_ms = tx.now_ms;
    let Some(log) = &mut tx.queue(id)?.log else {
        return Ok(());
    };
    let time_ms = time_ms.unwrap_or(now_ms);
    log.latest_ms = log.latest_ms.max(time_ms);
    if log.undecided == 0 {
        log.undecided = transaction;
    }
    let latest_ms = log.latest_ms;
    let compaction = log.compaction;
    let mut info = LogChunk {
        time_ms,
        latest_ms,
        transaction,
        ..LogChunk::default()
    };
    if log.size.is_some() {
        let stored = size::byte_weight(
            chunk.bytes(chunk.first, chunk.end()),
            chunk.compressed_bytes(),
        );
        info.byte_weight = stored.min(byte_weight.unwrap_or(stored));
        size::add(tx.queue(id)?, chunk, &info);
    }
    tx.put_message(&key::log_row(id, LogRow::Chunk, chunk.first), &info)?;
    if transaction != 0 {
        let open = key::log_row(id, LogRow::Open, transaction);
        tx.rows.put(
            &open,
            row::of_u64(row::get_u64(&tx.rows, &open)?.unwrap_or(0) + 1),
        )?;
    }
    compaction.map_or(Ok(()), |it| {
        compact::schedule(tx, id, now_ms.saturating_add(it.lag_ms))
    })
}

/// Removes the log rows of a chunk that is being deleted. Its body must still exist.
pub(crate) fn remove_chunk_rows<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
) -> Result<(), StoreError> {
    if tx.loaded_queue(id).is_none_or(|queue| queue.log.is_none()) {
        return Ok(());
    }
    let info = read_chunk_info(&tx.rows, id, chunk)?;
    size::subtract(tx.queue(id)?, chunk, &info);
    tx.rows
        .delete(&key::log_row(id, LogRow::Chunk, chunk.first))?;
    if info.indexed_at_ms != 0 {
        compact::remove_from_key_index(tx, id, chunk, &info)?;
    }
    for kind in [LogRow::Open, LogRow::Aborted]
        .into_iter()
        .filter(|_| info.transaction != 0)
    {
        let place = key::log_row(id, kind, info.transaction);
        match row::get_u64(&tx.rows, &place)? {
            Some(1) if kind == LogRow::Aborted => tx.rows.delete(&place)?,
            Some(chunks) => tx.rows.put(&place, row::of_u64(chunks.saturating_sub(1)))?,
            None => {}
        }
    }
    Ok(())
}
