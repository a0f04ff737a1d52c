//! The retention policy. A chunk (a batch of messages) is deleted when it is outside the retention
//! limits and every subscription has finished with it. Without `until_done` it is deleted as soon
//! as it is outside the limits, and its unfinished messages are dropped. This module evaluates the
//! limits; `sweep.rs` enforces them.
//!
//! Age, size and count limits affect the oldest chunks first, so one position per queue records the
//! progress ([`Queue::kept_from`]). Two indexes track the latest message of each key.
//! [`retains_chunk`] is the only function that decides whether a chunk is retained.

use std::collections::BTreeMap;

use crate::log::size;
use crate::store::{Read, Store, StoreError};
use crate::tables::chunk::{self, Chunk};
use crate::tables::row::{self, LogChunk, Queue};
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::versions::JOINS;

/// The maximum number of superseded messages to process at once. Each chunk counts its messages
/// that are the latest of their key, so each superseded message may update a different chunk's
/// count. The limit applies after a large publish or when the work budget is spent. Ticks handle
/// the rest.
const UNCOUNTED_AT_ONCE: usize = 256;
const LARGE_CHUNK: u64 = 2048;

/// Whether retention still keeps a chunk. A chunk outside the age, size or count limit counts as
/// kept until a sweep has passed it. Reads nothing for a queue without retention limits.
pub(crate) fn retains_chunk<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<bool, StoreError> {
    let row = tx.queue(queue)?;
    let retain = row.settings.retain;
    if !retain.has_bounds() || retain.has_age_size_or_count_limit() && chunk.first < row.kept_from {
        return Ok(false);
    }
    Ok(!retain.latest_per_key
        || tx
            .rows
            .get(&key::latest_count_in_chunk(queue, chunk.first))?
            .is_some())
}

/// Whether a chunk is outside the retention limit on size or count, or outside the age limit at
/// `time_ms`. If its [log metadata](size::chunk_info_if_measured) is given, the chunk must be the
/// oldest retained one.
pub(crate) fn is_outside_limits(
    queue: &Queue,
    chunk: &Chunk,
    info: Option<&LogChunk>,
    time_ms: u64,
) -> bool {
    let retain = &queue.settings.retain;
    let messages_after = queue.published_count_from(chunk.end());
    let bytes_to_end = chunk
        .bytes_before()
        .saturating_add(chunk.bytes(chunk.first, chunk.end()));
    let bytes_after = match info {
        Some(info) => size::retained_after(queue, chunk, info),
        None => queue.bytes_published.saturating_sub(bytes_to_end),
    };
    queue.log.is_some_and(|log| chunk.end() <= log.start)
        || retain.count != 0 && messages_after >= retain.count
        || retain.bytes != 0 && bytes_after >= retain.bytes
        || retain.for_ms != 0 && age_limit_time_ms(queue, chunk, info) <= time_ms
}

/// The time at which a chunk exceeds the age limit. As in Kafka, its age counts from its event time
/// if that is later than its publish time.
pub(crate) fn age_limit_time_ms(queue: &Queue, chunk: &Chunk, info: Option<&LogChunk>) -> u64 {
    chunk
        .published_at_ms()
        .max(info.map_or(0, |info| info.time_ms))
        .saturating_add(queue.settings.retain.for_ms)
}

/// Updates the latest-per-key index, so that each key in a new chunk points to its newest message.
/// Returns the positions of the superseded messages in ascending order. If there are too many to
/// process at once, the rest are stored for [`uncount_superseded`] to handle in a later tick.
pub(crate) fn index_latest<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<Vec<u64>, StoreError> {
    let mut superseded = Vec::new();
    let mut latest = 0;
    // Maps each older chunk's first position to the change in its count of messages that are the
    // latest of their key.
    let mut former: BTreeMap<u64, i32> = BTreeMap::new();
    let defers = tx.version >= JOINS && (tx.is_full() || chunk.count() > LARGE_CHUNK);
    let mut deferred = Vec::new();
    for position in chunk.first..chunk.end() {
        let Some(hash) = chunk.key_hash(position) else {
            return Ok(superseded);
        };
        let key = key::latest(queue, hash);
        let old = row::get_u64(&tx.rows, &key)?;
        let value = old.map(row::of_u64);
        tx.rows
            .replace(&key, value.as_deref(), row::of_u64(position))?;
        match old {
            Some(old) if old >= chunk.first => superseded.push(old),
            Some(old) if defers && superseded.len() >= UNCOUNTED_AT_ONCE => {
                deferred.push(old);
                latest += 1;
            }
            Some(old) => {
                superseded.push(old);
                *former
                    .entry(chunk::containing(&tx.rows, queue, old)?.first)
                    .or_insert(0) -= 1;
                latest += 1;
            }
            None => latest += 1,
        }
    }
    for (first, fewer) in former {
        adjust_latest_count(tx, queue, first, fewer)?;
    }
    adjust_latest_count(tx, queue, chunk.first, latest)?;
    deferred.sort_unstable();
    for part in deferred.chunks(UNCOUNTED_AT_ONCE) {
        let list = part
            .iter()
            .flat_map(|position| position.to_be_bytes())
            .collect();
        tx.rows
            .insert(&key::garbage_superseded(queue, part[0]), list)?;
    }
    superseded.sort_unstable();
    Ok(superseded)
}

/// Decodes the positions of superseded messages from the value of a [`key::garbage_superseded`]
/// row.
pub(crate) fn decode_positions(list: &[u8]) -> impl Iterator<Item = u64> {
    list.as_chunks().0.iter().copied().map(u64::from_be_bytes)
}

/// Does work that [`index_latest`] deferred. Each chunk counts its messages that are the latest of
/// their key, and this subtracts the superseded messages in `list` from those counts. Returns the
/// positions of the superseded messages that are still stored.
pub(crate) fn uncount_superseded<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    list: &[u8],
) -> Result<Vec<u64>, StoreError> {
    let mut stored = Vec::new();
    let mut positions = decode_positions(list).peekable();
    while let Some(position) = positions.next() {
        let Some(chunk) = chunk::at(&tx.rows, queue, position)? else {
            continue;
        };
        let before = stored.len();
        stored.push(position);
        stored.extend(std::iter::from_fn(|| {
            positions.next_if(|next| *next < chunk.end())
        }));
        adjust_latest_count(tx, queue, chunk.first, -((stored.len() - before) as i32))?;
    }
    Ok(stored)
}

fn adjust_latest_count<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    first: u64,
    more: i32,
) -> Result<(), StoreError> {
    let key = key::latest_count_in_chunk(queue, first);
    let old = row::get_u32(&tx.rows, &key)?.unwrap_or(0);
    match (old, old.saturating_add_signed(more)) {
        (0, 0) => Ok(()),
        (0, new) => tx.rows.insert(&key, row::of_u32(new)),
        (old, 0) => tx.rows.remove(&key, &row::of_u32(old)),
        (old, new) => tx
            .rows
            .replace(&key, Some(&row::of_u32(old)), row::of_u32(new)),
    }
}

/// Removes a deleted chunk's messages from the latest-per-key index, so that the next message of
/// such a key supersedes nothing.
pub(crate) fn remove_from_latest_per_key_index<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<(), StoreError> {
    let key = key::latest_count_in_chunk(queue, chunk.first);
    let Some(count) = (if chunk.has_key_hashes() {
        tx.rows.get(&key)?
    } else {
        None
    }) else {
        return Ok(());
    };
    tx.rows.remove(&key, &count)?;
    for position in chunk.first..chunk.end() {
        let Some(hash) = chunk.key_hash(position) else {
            continue;
        };
        let key = key::latest(queue, hash);
        if row::get_u64(&tx.rows, &key)? == Some(position) {
            tx.rows.remove(&key, &row::of_u64(position))?;
        }
    }
    Ok(())
}

/// Whether a newer message has the same key, in a queue that retains the latest message per key.
pub(crate) fn is_superseded(
    rows: &impl Read,
    queue: QueueId,
    chunk: &Chunk,
    position: u64,
) -> Result<bool, StoreError> {
    let Some(hash) = chunk.key_hash(position) else {
        return Ok(false);
    };
    Ok(row::get_u64(rows, &key::latest(queue, hash))? != Some(position))
}

/// Finds the messages in `from..to` of a chunk that a newer message with the same key has
/// superseded.
pub(crate) fn find_superseded(
    rows: &impl Read,
    queue: QueueId,
    chunk: &Chunk,
    from: u64,
    to: u64,
) -> Result<Vec<u64>, StoreError> {
    let mut found = Vec::new();
    if chunk.has_key_hashes() {
        for position in from..to {
            if is_superseded(rows, queue, chunk, position)? {
                found.push(position);
            }
        }
    }
    Ok(found)
}
