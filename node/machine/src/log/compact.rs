//! Compacts a log queue in bounded steps, on a timer.
//!
//! One cursor indexes messages by key, and marks the previous message of each key as removed. A
//! second cursor follows it and marks tombstones as removed. Once half of a chunk is marked, the
//! chunk is replaced by one chunk for each range of unmarked messages, which keep their positions.
//!
//! Compaction does not go past an open transaction, or past any subscription's cursor. A message
//! that a subscription has not finished can be marked but not deleted: the subscription still
//! delivers it, and its chunk stays.
//!
//! Retention does not delete an unindexed chunk while an older chunk is still stored. Otherwise a
//! replaced message in the older chunk would never be marked, and could outlive its replacement.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use super::{Hidden, read_chunk_info, size, split, state};
use crate::command::Compaction;
use crate::limits::{
    COPIES_RESERVE_BYTES, PUBLISH_BYTES_MAX, RETAIN_RECHECK_MS, SPARED_NEAR_QUOTA_MS,
};
use crate::message::RecordFields;
use crate::ops::log_settings;
use crate::quotas;
use crate::store::{Read, Store, StoreError};
use crate::subs::{chunks, sweep};
use crate::tables::chunk::{self, Chunk};
use crate::tables::hash::hash_of;
use crate::tables::key::{Fields, LogRow};
use crate::tables::row::{self, LogChunk};
use crate::tables::{Key, QueueId, SubId, key};
use crate::tx::Tx;
use crate::versions::JOINS;

/// The maximum messages that one compaction step adds to the key index.
const STEP_MESSAGES: u64 = 256;
/// How often compaction checks whether a subscription has finished with a chunk.
const BLOCKED_RETRY_MS: u64 = 10_000;

enum Progress {
    Made,
    /// Compaction cannot proceed before this time.
    WaitsUntil(u64),
    Idle,
}

/// Schedules compaction to run no later than `at_ms`.
pub(crate) fn schedule<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    at_ms: u64,
) -> Result<(), StoreError> {
    let log = state(tx, id)?;
    let at_ms = at_ms.max(1);
    let before = log.due_ms;
    if log.compaction.is_none() || (1..=at_ms).contains(&before) {
        return Ok(());
    }
    log.due_ms = at_ms;
    if before != 0 {
        tx.rows.delete(&key::deadline_compaction(before, id))?;
    }
    tx.rows
        .insert(&key::deadline_compaction(at_ms, id), Bytes::new())
}

/// Runs one step of log compaction for the queue whose compaction timer is due.
pub(crate) fn compact_step<S: Store>(tx: &mut Tx<'_, S>, timer: &[u8]) -> Result<(), StoreError> {
    let id = Fields::of(timer).queue()?;
    tx.rows.delete(&Key::read(timer)?)?;
    let Some(log) = tx
        .find_queue(id)?
        .as_mut()
        .and_then(|queue| queue.log.as_mut())
    else {
        return Ok(());
    };
    log.due_ms = 0;
    let Some(settings) = log.compaction else {
        return Ok(());
    };
    for step in [
        rewrite_sparse_chunk,
        purge_next_tombstones,
        index_next_messages,
    ] {
        match step(tx, id, settings)? {
            // Schedule the next step for now, so that this tick continues compacting after other
            // due work, if its budget allows.
            Progress::Made => return schedule(tx, id, tx.now_ms),
            Progress::WaitsUntil(at_ms) => schedule(tx, id, at_ms)?,
            Progress::Idle => {}
        }
    }
    Ok(())
}

fn index_next_messages<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    settings: Compaction,
) -> Result<Progress, StoreError> {
    let log = *state(tx, id)?;
    let next = chunk::at_or_after(&tx.rows, id, log.indexed_to)?;
    let Some(chunk) = next.filter(|it| log.undecided == 0 || it.first < log.undecided) else {
        return Ok(Progress::Idle);
    };
    let is_expired = tx.version >= JOINS && chunk.end() <= tx.queue(id)?.kept_from;
    if is_expired && chunks::is_deletable(tx, id, &chunk)? && !must_index(tx, id, &chunk)? {
        chunks::delete(tx, id, &chunk)?;
        return Ok(Progress::Made);
    }
    let due_ms = chunk.published_at_ms().saturating_add(settings.lag_ms);
    if due_ms > tx.now_ms && !is_expired {
        return Ok(Progress::WaitsUntil(due_ms));
    }
    let from = log.indexed_to.max(chunk.first);
    if chunks::is_needed(tx, id, &chunk)?
        && (tx.version < JOINS || is_ahead_of_any_cursor(tx, id, &chunk)?)
    {
        return Ok(Progress::WaitsUntil(
            tx.now_ms.saturating_add(BLOCKED_RETRY_MS),
        ));
    }
    let mut to = chunk.end().min(from + STEP_MESSAGES);
    let Hidden {
        mut info,
        is_aborted,
        ..
    } = Hidden::of(&tx.rows, id, true, &chunk)?;
    let due_ms = chunk
        .published_at_ms()
        .saturating_add(grace_period_ms(tx, id, &chunk, &info)?);
    if due_ms > tx.now_ms && !is_expired {
        // A new chunk is not compacted during its grace period. Recheck before that period ends,
        // because it shrinks if the namespace fills up. All logs recheck at the same time, so that
        // they share one Raft entry.
        let recheck_ms =
            (tx.now_ms - tx.now_ms % RETAIN_RECHECK_MS).saturating_add(RETAIN_RECHECK_MS);
        return Ok(Progress::WaitsUntil(due_ms.min(recheck_ms)));
    }
    let mut replaced = Vec::new();
    if is_aborted && !planted(Bug::AbortedRecordSupersedes) {
        if is_last_chunk(tx, id, &chunk)? && !is_expired {
            return Ok(Progress::Idle);
        }
        to = chunk.end();
        replaced.extend(from..to);
    } else {
        for (position, hash, is_tombstone) in key_hashes(&tx.rows, id, &chunk, from..to)? {
            let place = key::log_latest(id, hash);
            replaced.extend(row::get_u64(&tx.rows, &place)?);
            tx.rows.put(&place, row::of_u64(position))?;
            info.has_tombstones |= is_tombstone;
        }
    }
    info.indexed_at_ms = tx.now_ms.max(1);
    tx.put_message(&key::log_row(id, LogRow::Chunk, chunk.first), &info)?;
    size::subtract(tx.queue(id)?, &chunk, &info);
    state(tx, id)?.indexed_to = to;
    size::add(tx.queue(id)?, &chunk, &info);
    mark_removed(tx, id, &replaced)?;
    if is_expired && to == chunk.end() {
        chunks::delete_or_compact(tx, id, &chunk)?;
    } else if log.size.is_some() && to == chunk.end() {
        // Compaction has now indexed the chunk, so it counts towards the retention size limit.
        // Enforce that limit.
        sweep::after_publish(tx, id, &[])?;
    }
    Ok(Progress::Made)
}

/// Whether some subscription's cursor has yet to pass the chunk.
fn is_ahead_of_any_cursor<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
) -> Result<bool, StoreError> {
    for sub in tx.queue(id)?.subs.clone() {
        if tx.sub(SubId { queue: id, sub })?.cursor < chunk.end() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether compaction must index a chunk's keys before the chunk is deleted. That is so while the
/// chunk's messages may replace messages in an older chunk.
pub(crate) fn must_index<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
) -> Result<bool, StoreError> {
    let is_dirty = tx
        .queue(id)?
        .log
        .is_some_and(|log| log.has_unindexed_below(chunk.end()));
    Ok(is_dirty
        && tx.version >= JOINS
        && chunk::first_from(&tx.rows, id, 0)?.is_some_and(|oldest| oldest.first < chunk.first))
}

/// Resumes compaction of a chunk. While a subscription or a pending dead letter needs a chunk,
/// compaction neither removes its tombstones nor rewrites it. This schedules that skipped work.
pub(crate) fn resume<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
) -> Result<(), StoreError> {
    if tx.version < JOINS {
        return Ok(());
    }
    let Some(log) = tx.queue(id)?.log.filter(|log| chunk.first < log.indexed_to) else {
        return Ok(());
    };
    let mut info = read_chunk_info(&tx.rows, id, chunk)?;
    if size::count_legacy_replaced_bytes(tx.queue(id)?, chunk, &mut info) {
        tx.put_message(&key::log_row(id, LogRow::Chunk, chunk.first), &info)?;
    }
    let has_work =
        is_sparse(chunk, &info, tx.version) || info.has_tombstones && chunk.end() <= log.purged_to;
    if has_work && !chunks::is_needed(tx, id, chunk)? {
        tx.rows
            .put(&key::log_row(id, LogRow::Sparse, chunk.first), Bytes::new())?;
        schedule(tx, id, tx.now_ms)?;
    }
    Ok(())
}

/// Resumes compaction of a chunk once no pending dead letter or other copy refers to it. Reads
/// nothing unless the queue is a log.
pub(crate) fn after_unpin<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    first: u64,
) -> Result<(), StoreError> {
    if tx.version < JOINS || tx.loaded_queue(id).is_none_or(|queue| queue.log.is_none()) {
        return Ok(());
    }
    chunk::at(&tx.rows, id, first)?.map_or(Ok(()), |chunk| resume(tx, id, &chunk))
}

/// By how many bytes a dead letter or other copy from this queue may exceed the byte quota.
/// Compaction cannot free a chunk while a copy from it is waiting. Without this allowance, a full
/// quota would cause a deadlock: the copies would wait for space, and compaction would wait for the
/// copies.
pub(crate) fn copy_allowance<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    first: u64,
) -> Result<u64, StoreError> {
    if tx.version < JOINS {
        return Ok(0);
    }
    // This read is not charged to the work budget, so that the cost of copies from queues without
    // compaction stays unchanged.
    if log_settings(tx.rows.uncharged_store(), id)?.is_none_or(|log| log.compaction.is_none()) {
        return Ok(0);
    }
    let size = tx
        .find_queue(id)?
        .as_ref()
        .and_then(|queue| queue.log?.size);
    // `replaced_bytes` omits chunks that are outside the retention limits, so measure this chunk
    // too.
    let own = match chunk::at(&tx.rows, id, first)? {
        Some(chunk) => size::removed_bytes(&chunk, &read_chunk_info(&tx.rows, id, &chunk)?),
        None => 0,
    };
    Ok(COPIES_RESERVE_BYTES + size.map_or(0, |size| size.replaced_bytes).max(own))
}

/// Whether compaction has removed enough of a chunk to rewrite it: at least half of its messages
/// or, since version 7, more than half of its bytes.
fn is_sparse(chunk: &Chunk, info: &LogChunk, version: u32) -> bool {
    2 * info.removed_count() >= chunk.count()
        || version >= JOINS
            && 2 * size::removed_bytes(chunk, info) > chunk.bytes(chunk.first, chunk.end())
}

/// How long compaction leaves a new chunk alone. The period is shortened near the byte quota, so
/// that replaced records are freed sooner. Otherwise they could use up the quota, or leave too
/// little room for a batch of the maximum size.
fn grace_period_ms<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
    info: &LogChunk,
) -> Result<u64, StoreError> {
    let age_ms = size::min_compaction_age_ms(tx.queue(id)?, chunk, info);
    if age_ms <= SPARED_NEAR_QUOTA_MS {
        return Ok(age_ms);
    }
    let namespace = tx.namespace(id.namespace)?;
    let headroom = namespace.stored_bytes().max(PUBLISH_BYTES_MAX as u64);
    Ok(if quotas::check_bytes(namespace, headroom).is_err() {
        SPARED_NEAR_QUOTA_MS
    } else {
        age_ms
    })
}

/// Whether this is the log's last chunk. As in Kafka, compaction keeps that chunk, because many
/// clients cannot read past a gap at the end of a log.
fn is_last_chunk<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
) -> Result<bool, StoreError> {
    Ok(tx.version >= JOINS && chunk.end() == tx.queue(id)?.next_position)
}

fn purge_next_tombstones<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    settings: Compaction,
) -> Result<Progress, StoreError> {
    let log = *state(tx, id)?;
    let next = chunk::at_or_after(&tx.rows, id, log.purged_to)?;
    let Some(chunk) = next.filter(|it| it.end() <= log.indexed_to) else {
        return Ok(Progress::Idle);
    };
    let info = read_chunk_info(&tx.rows, id, &chunk)?;
    if info.has_tombstones {
        if is_last_chunk(tx, id, &chunk)? {
            return Ok(Progress::Idle);
        }
        let due_ms = info.indexed_at_ms.saturating_add(settings.tombstone_ms);
        if due_ms > tx.now_ms {
            return Ok(Progress::WaitsUntil(due_ms));
        }
        // Keep the tombstones while a subscription needs the chunk. A subscription that has parked
        // a tombstone must still find it after a seek. `resume` removes the tombstones later.
        if tx.version < JOINS || !chunks::is_needed(tx, id, &chunk)? {
            remove_tombstones(tx, id, &chunk, info)?;
        } else if is_ahead_of_any_cursor(tx, id, &chunk)? {
            return Ok(Progress::WaitsUntil(
                tx.now_ms.saturating_add(BLOCKED_RETRY_MS),
            ));
        }
    }
    state(tx, id)?.purged_to = chunk.end();
    Ok(Progress::Made)
}

fn remove_tombstones<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
    info: LogChunk,
) -> Result<(), StoreError> {
    let mut tombstones = key_hashes(&tx.rows, id, chunk, chunk.first..chunk.end())?;
    tombstones.retain(|(position, _, is_one)| *is_one && !info.is_removed(position - chunk.first));
    for (_, hash, _) in &tombstones {
        tx.rows.delete(&key::log_latest(id, *hash))?;
    }
    if tx.version >= JOINS {
        let info = LogChunk {
            has_tombstones: false,
            ..info
        };
        tx.put_message(&key::log_row(id, LogRow::Chunk, chunk.first), &info)?;
    }
    mark_removed(tx, id, &Vec::from_iter(tombstones.iter().map(|it| it.0)))
}

/// Returns the position, key hash and tombstone flag of each message that has a key.
pub(crate) fn key_hashes(
    rows: &impl Read,
    id: QueueId,
    chunk: &Chunk,
    positions: std::ops::Range<u64>,
) -> Result<Vec<(u64, u128, bool)>, StoreError> {
    let body = chunk::body(rows, id, chunk)?;
    let mut found = Vec::new();
    for position in positions {
        let fields = RecordFields::of(chunk.head(&body, position)?);
        found.extend(
            fields
                .has_key()
                .then(|| (position, hash_of(&fields.key), fields.has_null_body)),
        );
    }
    Ok(found)
}

/// Marks the messages at these positions as deleted by compaction. Their bytes are freed later.
fn mark_removed<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    positions: &[u64],
) -> Result<(), StoreError> {
    let mut by_chunk = BTreeMap::<u64, (Chunk, Vec<u64>)>::new();
    for position in positions.iter().copied() {
        let known = by_chunk
            .range(..=position)
            .next_back()
            .filter(|(_, (it, _))| position < it.end());
        let chunk = known.map_or_else(
            || chunk::containing(&tx.rows, id, position),
            |(_, it)| Ok(it.0.clone()),
        )?;
        by_chunk
            .entry(chunk.first)
            .or_insert_with(|| (chunk, Vec::new()))
            .1
            .push(position);
    }
    for (first, (chunk, positions)) in by_chunk {
        let mut info = read_chunk_info(&tx.rows, id, &chunk)?;
        size::subtract(tx.queue(id)?, &chunk, &info);
        positions
            .into_iter()
            .for_each(|position| info.mark_removed(position - first));
        size::add(tx.queue(id)?, &chunk, &info);
        size::count_legacy_replaced_bytes(tx.queue(id)?, &chunk, &mut info);
        tx.put_message(&key::log_row(id, LogRow::Chunk, first), &info)?;
        if is_sparse(&chunk, &info, tx.version) {
            tx.rows
                .put(&key::log_row(id, LogRow::Sparse, first), Bytes::new())?;
        }
    }
    Ok(())
}

/// Removes the rows of the compaction key index that point into a chunk.
pub(super) fn remove_from_key_index<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
    info: &LogChunk,
) -> Result<(), StoreError> {
    tx.rows
        .delete(&key::log_row(id, LogRow::Sparse, chunk.first))?;
    if info.removed_count() == chunk.count() {
        return Ok(());
    }
    let end = state(tx, id)?.indexed_to.min(chunk.end());
    for (position, hash, _) in key_hashes(&tx.rows, id, chunk, chunk.first..end)? {
        if !info.is_removed(position - chunk.first) {
            tx.rows.delete(&key::log_latest(id, hash))?;
        }
    }
    Ok(())
}

fn rewrite_sparse_chunk<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    _: Compaction,
) -> Result<Progress, StoreError> {
    let all = key::log_rows(id, LogRow::Sparse);
    let Some((place, _)) = tx.rows.first(&all, &all.end())? else {
        return Ok(Progress::Idle);
    };
    let chunk = chunk::containing(&tx.rows, id, key::last_u64(&place)?)?;
    let info = read_chunk_info(&tx.rows, id, &chunk)?;
    let is_empty = info.removed_count() == chunk.count();
    // Do not rewrite the chunk while pending dead letters or other copies may refer to its body.
    let is_referenced = !tx.unsent.is_empty()
        || tx.has_unsent()?
        || tx.version < JOINS && tx.queue(id)?.pending > 0;
    let is_pinned =
        tx.version >= JOINS && !is_empty && tx.rows.get(&key::pin(id, chunk.first))?.is_some();
    let is_needed = chunks::is_needed(tx, id, &chunk)?;
    if is_pinned || is_needed && tx.version >= JOINS && !is_ahead_of_any_cursor(tx, id, &chunk)? {
        // Skip this chunk, so that it does not delay the rewriting of the others. `resume`
        // schedules it again.
        tx.rows.delete(&Key::read(&place)?)?;
        return Ok(Progress::Made);
    }
    if is_needed || is_referenced && !is_empty {
        return Ok(Progress::WaitsUntil(
            tx.now_ms.saturating_add(BLOCKED_RETRY_MS),
        ));
    }
    tx.rows.delete(&Key::read(&place)?)?;
    if is_empty {
        chunks::delete(tx, id, &chunk)?;
    } else if tx.version >= JOINS && info.has_tombstones && chunk.end() <= state(tx, id)?.purged_to
    {
        remove_tombstones(tx, id, &chunk, info)?;
        resume(tx, id, &chunk)?;
    } else if split::can_split(tx, id, &chunk)? {
        split::split(tx, id, &chunk, &info)?;
        sweep::enforce_retention_after_split(tx, id, &chunk)?;
    }
    Ok(Progress::Made)
}
