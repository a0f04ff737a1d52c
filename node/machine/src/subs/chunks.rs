//! Manages chunks, the stored message batches shared by all subscriptions of a queue: measures
//! ranges, tracks expiry, and deletes chunks that are no longer needed.

use bytes::Bytes;

use super::{forward, ready_limit, retain, runs};
use crate::limits::ENTRY_ROWS;
use crate::log::compact;
use crate::message::EXPIRES;
use crate::store::{Read, Store, StoreError};
use crate::tables::chunk::{self, Chunk};
use crate::tables::{QueueId, SubId, key};
use crate::tx::Tx;
use crate::versions::JOINS;
use crate::{ids, shared};

/// Once a Raft entry has touched this many rows, it schedules one sweep of the whole queue instead
/// of a separate check for each chunk that may be unneeded.
const MARKING_ROWS_MAX: u64 = 3 * ENTRY_ROWS;

/// Deletes the chunks in `from..to` that nothing needs any more. Later ticks handle those that
/// exceed the work budget.
pub(crate) fn release<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    let mut at = from;
    while at < to {
        // The chunk at this position may already be deleted.
        let Some(chunk) = chunk::at_or_after(&tx.rows, queue, at)?.filter(|chunk| chunk.first < to)
        else {
            break;
        };
        if tx.version >= JOINS && tx.rows.touched() >= MARKING_ROWS_MAX {
            return tx.rows.put(&key::garbage_chunks(queue), Bytes::new());
        }
        if tx.is_full() {
            tx.rows
                .put(&key::garbage_chunk(queue, chunk.first), Bytes::new())?;
        } else {
            delete_or_compact(tx, queue, &chunk)?;
        }
        at = chunk.end();
    }
    Ok(())
}

/// Deletes a chunk if nothing needs it any more. Otherwise lets log compaction resume its work on
/// the chunk. Call when a subscription may have finished the chunk.
pub(crate) fn delete_or_compact<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<(), StoreError> {
    if is_deletable(tx, queue, chunk)? {
        delete_once_indexed(tx, queue, chunk)
    } else {
        compact::resume(tx, queue, chunk)
    }
}

/// Deletes an unneeded chunk. If log compaction has yet to index the chunk's keys, schedules
/// compaction instead, which deletes the chunk afterwards.
pub(crate) fn delete_once_indexed<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<(), StoreError> {
    if compact::must_index(tx, queue, chunk)? {
        return compact::schedule(tx, queue, tx.now_ms);
    }
    delete(tx, queue, chunk)
}

/// Whether every subscription has finished the chunk, and retention does not keep it.
pub(crate) fn is_deletable<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<bool, StoreError> {
    Ok(!retain::retains_chunk(tx, queue, chunk)? && !is_needed(tx, queue, chunk)?)
}

/// Whether some subscription has unfinished messages in the chunk.
pub(crate) fn is_needed<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<bool, StoreError> {
    // Usually one subscription lags behind the others, so try the one that needed the previous
    // chunk first.
    if let Some(last) = tx.last_needed_by(queue)
        && is_needed_by(tx, last, chunk)?
    {
        return Ok(true);
    }
    for at in 0..tx.queue(queue)?.subs.len() {
        let sub = SubId {
            queue,
            sub: tx.queue(queue)?.subs[at],
        };
        if is_needed_by(tx, sub, chunk)? {
            tx.set_last_needed_by(sub);
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the subscription has unfinished messages in the chunk. False if it was deleted.
fn is_needed_by<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    chunk: &Chunk,
) -> Result<bool, StoreError> {
    let Some(row) = *tx.find_sub(sub)? else {
        return Ok(false);
    };
    if row.cursor < chunk.end() {
        return Ok(true);
    }
    Ok(runs::before(&tx.rows, sub, chunk.end())?.is_some_and(|run| run.end() > chunk.first))
}

/// Removes a chunk and all its dependent rows.
pub(crate) fn delete<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<(), StoreError> {
    let key = key::chunk(queue, chunk.first);
    // The chunk may just have been deleted, when its last unfinished message was dropped.
    let Some(row) = tx.rows.get(&key)? else {
        return Ok(());
    };
    tx.rows.remove(&key, &row)?;
    retain::remove_from_latest_per_key_index(tx, queue, chunk)?;
    crate::log::remove_chunk_rows(tx, queue, chunk)?;
    remove_dependents(tx, queue, chunk)
}

/// Removes a chunk's dependent rows, except those in the latest-per-key index.
pub(crate) fn remove_dependents<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<(), StoreError> {
    remove_timers_and_counts(tx, queue, chunk)?;
    ids::remove_chunk_ids(tx, queue, chunk)?;
    forward::delete_body(tx, queue, chunk.first)
}

/// Removes a chunk's expiry timers, and subtracts its size from the byte counters.
pub(crate) fn remove_timers_and_counts<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<(), StoreError> {
    for (time_ms, first, _) in expiries(chunk) {
        // Timers that have fired are already deleted.
        tx.rows
            .delete(&key::deadline_expiry(time_ms, queue, first))?;
    }
    let omitted =
        shared::link_of(tx, queue, chunk.first)?.map_or(0, |link| link.omitted_bytes().into());
    let counts = tx.namespace(queue.namespace)?;
    counts.bytes = (counts.bytes + omitted).saturating_sub(chunk.bytes(chunk.first, chunk.end()));
    ready_limit::remove_sizes(tx, queue, chunk.first)
}

/// Groups a chunk's messages into ranges that expire together. Returns each range's expiry time,
/// first position and message count.
pub(crate) fn expiries(chunk: &Chunk) -> Vec<(u64, u64, u32)> {
    let mut found: Vec<(u64, u64, u32)> = Vec::new();
    if !chunk.has(EXPIRES) {
        return found;
    }
    for position in chunk.first..chunk.end() {
        let time_ms = chunk.expires_ms(position);
        match found.last_mut() {
            Some((last, first, count))
                if *last == time_ms && *first + u64::from(*count) == position =>
            {
                *count += 1
            }
            _ if time_ms != 0 => found.push((time_ms, position, 1)),
            _ => {}
        }
    }
    found
}

/// Sets the timer at which a tick expires these messages.
pub(crate) fn schedule_expiry<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    time_ms: u64,
    first: u64,
    count: u32,
) -> Result<(), StoreError> {
    let count = Bytes::copy_from_slice(&count.to_be_bytes());
    tx.rows
        .insert(&key::deadline_expiry(time_ms, queue, first), count)
}

/// Decodes an expiry timer: how many messages it covers, and how many of them have been processed.
pub(crate) fn expiry_counts(value: &[u8]) -> Result<(u32, u32), StoreError> {
    let bad = || StoreError("an expiry record has invalid message counts".into());
    let (count, done) = value.split_first_chunk().ok_or_else(bad)?;
    let done = if done.is_empty() {
        [0; 4]
    } else {
        done.try_into().map_err(|_| bad())?
    };
    let count = u32::from_be_bytes(*count);
    let done = u32::from_be_bytes(done);
    if done < count {
        Ok((count, done))
    } else {
        Err(bad())
    }
}
