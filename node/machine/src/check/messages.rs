//! Checks that chunks (stored batches) and their bodies are intact, in order, and stored exactly as
//! long as they are needed.

use std::collections::BTreeMap;

use twox_hash::XxHash3_128;

use super::retain;
use super::view::{View, ensure, failed, scan};
use crate::ids::PAIR_BYTES;
use crate::store::Read;
use crate::subs::chunks::expiries;
use crate::subs::runs;
use crate::tables::chunk::{self, Chunk};
use crate::tables::row::{self, Queue};
use crate::tables::{QueueId, SubId, Table, key};

/// Checks each row of the message id index. The row must point to the last message with its id, and
/// that message must be stored or scheduled for sweeping.
fn check_id_index(store: &impl Read, id: QueueId) -> Result<(), String> {
    let mut last = BTreeMap::new();
    for (key, value) in scan(store, &key::of_queue(Table::Chunk, id))? {
        let chunk = Chunk::decode(&key, value).map_err(failed)?;
        last.extend(
            chunk
                .ids()
                .map(|(position, message)| (key::message_id(id, message).to_vec(), position)),
        );
    }
    for (_, pairs) in scan(store, &key::all_garbage_ids(id))? {
        for pair in pairs.chunks(PAIR_BYTES) {
            let message = u128::from_be_bytes(
                pair[8..]
                    .try_into()
                    .map_err(|_| "message id record has no position")?,
            );
            let position = u64::from_be_bytes(
                pair[..8]
                    .try_into()
                    .map_err(|_| "message id record has no position")?,
            );
            let known = last
                .entry(key::message_id(id, message).to_vec())
                .or_insert(position);
            *known = position.max(*known);
        }
    }
    for (key, value) in scan(store, &key::of_queue(Table::MessageId, id))? {
        let is_last = last
            .get(&key[..])
            .is_some_and(|position| value == row::of_u64(*position));
        ensure(is_last, || {
            let found = last.get(&key[..]);
            format!(
                "{id:?}: the message id index points to {value:02x?}, expected position {found:?}"
            )
        })?;
    }
    Ok(())
}

pub(super) fn check(
    store: &impl Read,
    view: &mut View,
    id: QueueId,
    queue: &Queue,
) -> Result<(), String> {
    let mut end = 1;
    let mut saved = 0;
    let rows = scan(store, &key::of_queue(Table::Chunk, id))?;
    let bodies = scan(store, &key::of_queue(Table::Body, id))?.len();
    // A deleted chunk's body remains while its messages are waiting to be forwarded.
    let left = scan(store, &key::garbage_bodies(id))?.len()
        + super::outbox::count_orphan_bodies(store, id)?;
    ensure(bodies == rows.len() + left, || {
        format!(
            "{id:?} has {} message blocks and {left} bodies of deleted message blocks, but {bodies} bodies",
            rows.len()
        )
    })?;
    for (key, value) in rows {
        let chunk = Chunk::decode(&key, value).map_err(failed)?;
        ensure(chunk.first >= end, || {
            format!(
                "{id:?}: the message block at {} overlaps the previous one",
                chunk.first
            )
        })?;
        end = chunk.end();
        let body = chunk::body(store, id, &chunk).map_err(failed)?;
        let stored = store
            .get(&key::body(id, chunk.first))
            .map_err(failed)?
            .unwrap_or_default();
        ensure(
            XxHash3_128::oneshot(&stored) == chunk.content_hash(),
            || {
                format!(
                    "{id:?}: checksum mismatch in the message bodies at position {}",
                    chunk.first
                )
            },
        )?;
        let plain = crate::compression::decompress(body.stored()).map_err(failed)?;
        let before = std::mem::replace(&mut saved, chunk.saved_up_to(end));
        ensure(
            before <= chunk.saved_up_to(chunk.first) && saved <= queue.bytes_saved,
            || {
                format!(
                    "{id:?} miscounts the bytes that compression saved up to position {}",
                    chunk.first
                )
            },
        )?;
        ensure(chunk.offset(end) == plain.len(), || {
            format!(
                "{id:?}: the message lengths at position {} do not match the stored bodies",
                chunk.first
            )
        })?;
        let now_ms = crate::read::now_ms(store).map_err(failed)?;
        for (time_ms, first, _) in expiries(&chunk)
            .into_iter()
            .filter(|(time_ms, ..)| *time_ms > now_ms)
        {
            view.expected
                .insert(key::deadline_expiry(time_ms, id, first).to_vec());
        }
        check_chunk_is_needed(store, view, id, queue, &chunk)?;
    }
    check_id_index(store, id)?;
    retain::check(store, view, id, queue)?;
    ensure(end <= queue.next_position, || {
        format!("{id:?} has messages past its last position")
    })
}

/// Checks that a stored chunk is still needed, or is already scheduled for deletion.
fn check_chunk_is_needed(
    store: &impl Read,
    view: &View,
    id: QueueId,
    queue: &Queue,
    chunk: &Chunk,
) -> Result<(), String> {
    let kept = is_retained(store, queue, id, chunk)?;
    let end = chunk.end();
    let swept = |key: &key::Key| store.get(key).map(|row| row.is_some()).map_err(failed);
    let mut needed =
        kept || swept(&key::garbage_chunks(id))? || swept(&key::garbage_chunk(id, chunk.first))?;
    for sub in &queue.subs {
        let sub = SubId {
            queue: id,
            sub: *sub,
        };
        let run = runs::before(store, sub, end).map_err(failed)?;
        needed |= view.subs[&sub].cursor < end || run.is_some_and(|run| run.end() > chunk.first);
    }
    // Compaction will delete the chunk when its timer fires or the open transaction ends.
    needed |= queue
        .log
        .is_some_and(|log| log.has_unindexed_below(end) && (log.due_ms, log.undecided) != (0, 0));
    ensure(needed, || {
        format!("{id:?}: orphaned message block at {}", chunk.first)
    })?;
    let swept = store
        .get(&key::garbage_retain(id))
        .map_err(failed)?
        .is_some();
    ensure(kept || queue.settings.retain.until_done || swept, || {
        format!(
            "{id:?}: the message block at {} is outside the retention limits",
            chunk.first
        )
    })
}

/// Whether the queue's retention limits keep a chunk.
fn is_retained(
    store: &impl Read,
    queue: &Queue,
    id: QueueId,
    chunk: &Chunk,
) -> Result<bool, String> {
    let bounds = queue.settings.retain;
    let latest = store
        .get(&key::latest_count_in_chunk(id, chunk.first))
        .map_err(failed)?
        .is_some();
    let in_front = !bounds.has_age_size_or_count_limit() || chunk.first >= queue.kept_from;
    Ok(bounds.has_bounds() && in_front && (latest || !bounds.latest_per_key))
}
