//! Checks how far retention has been enforced, and checks the index of the latest message per key.

use std::collections::BTreeMap;

use super::view::{View, ensure, failed, scan};
use crate::store::Read;
use crate::subs::retain::{age_limit_time_ms, decode_positions, is_outside_limits};
use crate::tables::chunk::{self, Chunk};
use crate::tables::row::{self, Queue};
use crate::tables::{QueueId, Table, key};

pub(super) fn check(
    store: &impl Read,
    view: &mut View,
    id: QueueId,
    queue: &Queue,
) -> Result<(), String> {
    let mut chunks = Vec::new();
    for (key, value) in scan(store, &key::of_queue(Table::Chunk, id))? {
        chunks.push(Chunk::decode(&key, value).map_err(failed)?);
    }
    check_chunks_against_retention(store, id, queue, &chunks)?;
    if queue.retain_due_ms != 0 {
        view.expected
            .insert(key::deadline_retain(queue.retain_due_ms, id).to_vec());
    }
    check_latest_index(store, id, queue, &chunks)
}

/// Checks that the chunks before `kept_from` are outside the retention limits, that later chunks
/// are within the limits, and that a timer fires before the next chunk expires.
fn check_chunks_against_retention(
    store: &impl Read,
    id: QueueId,
    queue: &Queue,
    chunks: &[Chunk],
) -> Result<(), String> {
    let swept = store
        .get(&key::garbage_retain(id))
        .map_err(failed)?
        .is_some();
    let bounds = queue.settings.retain;
    ensure(bounds.until_done || bounds.has_bounds(), || {
        format!("{id:?} has no retention policy")
    })?;
    ensure(
        bounds.has_age_size_or_count_limit() || queue.kept_from == 0,
        || format!("{id:?} has a retention start position but no retention limit"),
    )?;
    let ends = [queue.kept_from, queue.passed_to, queue.next_position];
    ensure(ends.is_sorted(), || {
        format!("{id:?}: retention positions and the queue's end are out of order: {ends:?}")
    })?;
    let mut last_bytes = 0;
    let oldest = chunks
        .iter()
        .map(|chunk| chunk.first)
        .find(|first| *first >= queue.kept_from);
    for chunk in chunks {
        let what =
            |problem: &str| format!("{id:?}: the message block at {} {problem}", chunk.first);
        ensure(chunk.bytes_before() >= last_bytes, || {
            what("overlaps the previous message block")
        })?;
        last_bytes = chunk.bytes_before() + chunk.bytes(chunk.first, chunk.end());
        ensure(last_bytes <= queue.bytes_published, || {
            what("ends beyond the published bytes")
        })?;
        let passed = chunk.first < queue.kept_from;
        ensure(!passed || chunk.end() <= queue.kept_from, || {
            what("spans the retention start position")
        })?;
        let size = queue.log.and_then(|log| log.size);
        let info = size
            .map(|_| crate::log::read_chunk_info(store, id, chunk))
            .transpose()
            .map_err(failed)?;
        // For a log queue, only the total size is stored, not the size that follows each chunk. So
        // only the oldest retained chunk can be checked against the retention limits.
        let is_measured = size.is_none() || oldest == Some(chunk.first);
        let is_outside = is_measured && is_outside_limits(queue, chunk, info.as_ref(), 0);
        ensure(passed || swept || !is_outside, || {
            what("is outside the retention limits")
        })?;
        // Each chunk before `kept_from` must be outside the retention limits. Pass the current
        // time, because the age limit may be the only one that the chunk exceeds.
        let now_ms = crate::read::now_ms(store).map_err(failed)?;
        ensure(
            !passed || is_outside_limits(queue, chunk, None, now_ms),
            || what("was expired by retention too early"),
        )?;
        let recheck_ms = size.map_or(0, |_| {
            now_ms.saturating_add(crate::limits::RETAIN_RECHECK_MS)
        });
        let has_timer = (1..=age_limit_time_ms(queue, chunk, None).max(recheck_ms))
            .contains(&queue.retain_due_ms);
        ensure(passed || bounds.for_ms == 0 || has_timer, || {
            what("has a missing or late retention timer")
        })?;
    }
    let has_age = bounds.for_ms != 0;
    ensure(has_age || queue.retain_due_ms == 0, || {
        format!("{id:?} has a retention timer but no age limit")
    })
}

/// Checks the index of the latest message per key: each row must point to its key's last stored
/// message, and each chunk's count of such messages must match.
fn check_latest_index(
    store: &impl Read,
    id: QueueId,
    queue: &Queue,
    chunks: &[Chunk],
) -> Result<(), String> {
    let bounds = queue.settings.retain;
    let mut last: BTreeMap<u128, (u64, u64)> = BTreeMap::new();
    for chunk in chunks {
        ensure(chunk.has_key_hashes() == bounds.latest_per_key, || {
            format!(
                "{id:?}: the message block at {} does not match the queue's retention mode",
                chunk.first
            )
        })?;
        for position in chunk.first..chunk.end() {
            if let Some(hash) = chunk.key_hash(position) {
                last.insert(hash, (position, chunk.first));
            }
        }
    }
    let mut counts: BTreeMap<u64, u32> = BTreeMap::new();
    let rows = scan(store, &key::of_queue(Table::Latest, id))?;
    // The index may lack keys if the queue has, or once had, an age, size or count limit. Such a
    // limit can delete a key's latest message while a subscription still needs an earlier one.
    ensure(
        bounds.has_age_size_or_count_limit() || queue.passed_to != 0 || rows.len() == last.len(),
        || {
            format!(
                "{id:?} indexes the latest message of {} keys, expected {}",
                rows.len(),
                last.len()
            )
        },
    )?;
    for (key, value) in rows {
        let hash = u128::from_be_bytes(
            key[13..]
                .try_into()
                .map_err(|_| "a stored key hash is not 16 bytes")?,
        );
        let position = u64::from_be_bytes(
            value[..]
                .try_into()
                .map_err(|_| "a stored message position is not 8 bytes")?,
        );
        let found = last.get(&hash).filter(|(last, _)| *last == position);
        let (_, first) = found.ok_or_else(|| {
            format!("{id:?}: message {position} is wrongly indexed as its key's latest")
        })?;
        *counts.entry(*first).or_default() += 1;
    }
    for (key, list) in scan(store, &key::garbage_chunks(id))? {
        for position in decode_positions(&list).filter(|_| key::queue_of_superseded(&key).is_some())
        {
            if let Some(chunk) = chunk::at(store, id, position).map_err(failed)? {
                *counts.entry(chunk.first).or_default() += 1;
            }
        }
    }
    let mut known = BTreeMap::new();
    for (key, _) in scan(store, &key::of_queue(Table::LatestIn, id))? {
        let count = row::get_u32(store, &key::Key::read(&key).map_err(failed)?).map_err(failed)?;
        known.insert(key::last_u64(&key).map_err(failed)?, count.unwrap_or(0));
    }
    ensure(known == counts, || {
        format!("{id:?}: latest-message counts per message block are {counts:?}, not {known:?}")
    })
}
