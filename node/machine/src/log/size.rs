//! Measures a log's size as Kafka does. The size counts compressed bytes, and leaves out the
//! messages that compaction has removed. Since version 7.
//!
//! Each chunk stores its compression ratio as a fixed-point weight per uncompressed byte. When
//! compaction splits a chunk, the sizes of the pieces therefore add up exactly.

use super::{read_chunk_info, state};
use crate::ops::log_settings;
use crate::store::{Read as _, Store, StoreError};
use crate::tables::chunk::Chunk;
use crate::tables::row::{LogChunk, LogSize, Queue};
use crate::tables::{Key, QueueId, Table, key};
use crate::tx::Tx;
use crate::versions::JOINS;

/// The value 1 in fixed point: how much an uncompressed byte counts towards a log's size.
pub(crate) const BYTE: u64 = 1 << 16;

/// A chunk's compression ratio as a fixed-point weight per byte; [`BYTE`] if the compressed size is
/// unknown.
pub(crate) fn byte_weight(plain: u64, compressed: Option<u64>) -> u64 {
    compressed.map_or(BYTE, |bytes| (bytes * BYTE / plain.max(1)).clamp(1, BYTE))
}

/// Starts measuring a log's size, or applies changed settings.
pub(crate) fn configure<S: Store>(tx: &mut Tx<'_, S>, id: QueueId) -> Result<(), StoreError> {
    if tx.version < JOINS {
        return Ok(());
    }
    let settings = log_settings(&tx.rows, id)?.unwrap_or_default();
    let log = state(tx, id)?;
    if log.size.is_none() && log.indexed_to > 0 {
        // Schedule another pass over the chunks that compaction has indexed. Version 6 chose chunks
        // to rewrite only by their number of replaced messages, so it missed chunks in which a few
        // large messages were replaced.
        tx.rows.put(&key::garbage_chunks(id), bytes::Bytes::new())?;
    }
    let uncounted_to = tx.queue(id)?.bytes_published;
    let size = state(tx, id)?.size.get_or_insert_with(|| LogSize {
        uncounted_to,
        ..LogSize::default()
    });
    (size.segment_ms, size.segment_bytes) = settings.segment_limits();
    Ok(())
}

/// If the shard has logs, writes a marker that makes later ticks call [`start_measuring_logs`].
/// Called on the upgrade to version 7. Measuring cannot wait for each log's next append, because a
/// namespace at its byte quota refuses appends.
pub(crate) fn schedule_measuring_logs<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    let logs = key::all(Table::Log);
    if tx.rows.first(&logs, &logs.end())?.is_some() {
        tx.rows.put(&key::unmeasured_logs(), bytes::Bytes::new())?;
    }
    Ok(())
}

/// Starts measuring the size of each log queue, beginning at the queue key `at`. Stops once the
/// Raft entry has touched `until` rows. Returns true if no queue is left.
pub(crate) fn start_measuring_logs<S: Store>(
    tx: &mut Tx<'_, S>,
    at: &mut Option<Key>,
    until: u64,
) -> Result<bool, StoreError> {
    let all = key::all(Table::Queue);
    // Check this Raft entry's format version. Entries of version 6 can still arrive after the
    // active version was raised.
    while tx.version >= JOINS && tx.rows.touched() < until {
        let Some((row, _)) = tx.rows.first(at.as_ref().unwrap_or(&all), &all.end())? else {
            return Ok(true);
        };
        let id = key::Fields::of(&row).queue()?;
        if tx
            .find_queue(id)?
            .as_ref()
            .and_then(|queue| queue.log)
            .is_some_and(|log| log.size.is_none())
        {
            configure(tx, id)?;
        }
        *at = Some(Key::read(&row)?.next());
    }
    Ok(false)
}

/// For a chunk written by version 6: adds the size of its compacted messages to
/// [`LogSize::replaced_bytes`]. Returns whether `info` was changed.
pub(super) fn count_legacy_replaced_bytes(
    queue: &mut Queue,
    chunk: &Chunk,
    info: &mut LogChunk,
) -> bool {
    let is_measured = queue.log.is_some_and(|log| log.size.is_some());
    if !is_measured || info.byte_weight != 0 || info.counts_replaced || info.removed.is_empty() {
        return false;
    }
    info.counts_replaced = true;
    add(queue, chunk, info);
    true
}

/// What a chunk adds to [`LogSize::kept`], [`LogSize::dirty`] and [`LogSize::replaced_bytes`].
pub(crate) fn size_contributions(queue: &Queue, chunk: &Chunk, info: &LogChunk) -> [u64; 3] {
    if chunk.first < queue.passed_to || info.byte_weight == 0 && !info.counts_replaced {
        return [0; 3];
    }
    let replaced = removed_bytes(chunk, info);
    let weight = (chunk.bytes(chunk.first, chunk.end()) - replaced) * info.byte_weight;
    let is_dirty = queue.log.is_some_and(|log| chunk.end() > log.indexed_to);
    [weight, if is_dirty { weight } else { 0 }, replaced]
}

pub(super) fn removed_bytes(chunk: &Chunk, info: &LogChunk) -> u64 {
    let marked =
        (0..chunk.count().min(8 * info.removed.len() as u64)).filter(|nth| info.is_removed(*nth));
    marked
        .map(|nth| chunk.bytes(chunk.first + nth, chunk.first + nth + 1))
        .sum()
}

/// Adds a new or changed chunk to the log's size counters.
pub(crate) fn add(queue: &mut Queue, chunk: &Chunk, info: &LogChunk) {
    update_counters(queue, chunk, info, u64::saturating_add);
}

/// Subtracts a chunk from the log's size counters. Call this before changing anything that affects
/// the chunk's size, and call `add` afterwards.
pub(crate) fn subtract(queue: &mut Queue, chunk: &Chunk, info: &LogChunk) {
    update_counters(queue, chunk, info, u64::saturating_sub);
}

fn update_counters(queue: &mut Queue, chunk: &Chunk, info: &LogChunk, by: fn(u64, u64) -> u64) {
    let [kept, dirty, replaced] = size_contributions(queue, chunk, info);
    if let Some(size) = queue.log.as_mut().and_then(|log| log.size.as_mut()) {
        size.kept = by(size.kept, kept);
        size.dirty = by(size.dirty, dirty);
        size.replaced_bytes = by(size.replaced_bytes, replaced);
    }
}

/// Reads a chunk's log metadata, if its queue is a log whose size is measured.
pub(crate) fn chunk_info_if_measured<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
) -> Result<Option<LogChunk>, StoreError> {
    tx.queue(id)?
        .log
        .and_then(|log| log.size)
        .map(|_| read_chunk_info(&tx.rows, id, chunk))
        .transpose()
}

/// The size that a log would have without its oldest chunk, as retention counts it. Chunks that are
/// not compacted yet are left out. If they counted, retention could delete a key's latest message
/// even though compaction alone would bring the log within its size limit.
pub(crate) fn retained_after(queue: &Queue, oldest: &Chunk, info: &LogChunk) -> u64 {
    let log = queue.log.unwrap_or_default();
    let size = log.size.unwrap_or_default();
    let [kept, dirty, _] = size_contributions(queue, oldest, info);
    let bytes = size.kept.saturating_sub(kept) / BYTE;
    if log.compaction.is_some() {
        return bytes.saturating_sub(size.dirty.saturating_sub(dirty) / BYTE);
    }
    bytes
        + size
            .uncounted_to
            .saturating_sub(oldest.bytes_up_to(oldest.end()))
}

/// The age at which `chunk`, the log's first unindexed chunk, may be compacted. Returns 0 if the
/// unindexed data after the chunk would fill a Kafka segment.
pub(crate) fn min_compaction_age_ms(queue: &Queue, chunk: &Chunk, info: &LogChunk) -> u64 {
    let size = queue.log.and_then(|log| log.size).unwrap_or_default();
    let [_, own, _] = size_contributions(queue, chunk, info);
    if size.dirty.saturating_sub(own) / BYTE >= size.segment_bytes {
        0
    } else {
        size.segment_ms
    }
}
