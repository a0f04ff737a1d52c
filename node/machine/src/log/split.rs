//! Splits a compacted chunk into one chunk for each contiguous range of remaining messages.

use std::ops::Range;

use bytes::Bytes;

use super::size;
use crate::ids;
use crate::message::{DELAYED, EXPIRES, IDENTIFIED, KEYED, PRIORITISED};
use crate::store::{Store, StoreError};
use crate::subs::{chunks, forward};
use crate::tables::chunk::{self, Chunk, Columns};
use crate::tables::key::LogRow;
use crate::tables::row::LogChunk;
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::versions::JOINS;

/// Whether a compacted chunk can be split into its remaining ranges of messages. If not, it stays
/// until all its messages are removed.
pub(super) fn can_split<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
) -> Result<bool, StoreError> {
    let is_plain = !chunk.has(DELAYED | EXPIRES | PRIORITISED | IDENTIFIED);
    Ok((is_plain || tx.version >= JOINS) && tx.queue(id)?.ready_limit.is_none())
}

/// Splits a compacted chunk into one chunk per range of remaining messages. The messages keep their
/// positions and their byte offsets in the queue.
pub(super) fn split<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    chunk: &Chunk,
    info: &LogChunk,
) -> Result<(), StoreError> {
    let is_removed = |position: u64| info.is_removed(position - chunk.first);
    let body = chunk::body(&tx.rows, id, chunk)?;
    tx.rows.delete(&key::chunk(id, chunk.first))?;
    tx.rows
        .delete(&key::log_row(id, LogRow::Chunk, chunk.first))?;
    chunks::remove_timers_and_counts(tx, id, chunk)?;
    ids::remove_pairs(
        tx,
        id,
        ids::encode_pairs(chunk.ids().filter(|(position, _)| is_removed(*position))),
        u64::MAX,
    )?;
    forward::delete_body(tx, id, chunk.first)?;
    size::subtract(tx.queue(id)?, chunk, info);
    let kept = Vec::from_iter((chunk.first..chunk.end()).filter(|position| !is_removed(*position)));
    for stretch in kept.chunk_by(|one, next| one + 1 == *next) {
        let first = stretch[0];
        let end = first + stretch.len() as u64;
        let bytes = Bytes::copy_from_slice(&chunk.encoded_messages(&body, first, end)?);
        let lengths = Vec::from_iter(stretch.iter().map(|at| chunk.bytes(*at, at + 1) as u32));
        let columns = columns_for_range(chunk, first..end);
        let row = Chunk::encode(
            chunk.published_at_ms(),
            chunk.bytes_up_to(first),
            &lengths,
            &bytes,
            &columns,
        );
        tx.namespace(id.namespace)?.bytes += bytes.len() as u64;
        tx.rows.insert(&key::chunk(id, first), row.clone())?;
        tx.rows.insert(&key::body(id, first), bytes)?;
        let part = Chunk::decode(&key::chunk(id, first), row)?;
        for (time_ms, first, count) in chunks::expiries(&part) {
            if time_ms > tx.now_ms {
                chunks::schedule_expiry(tx, id, time_ms, first, count)?;
            }
        }
        // Clear `transaction`. It must have committed, because a chunk of an aborted transaction
        // has no remaining messages.
        let info = LogChunk {
            removed: Vec::new(),
            transaction: 0,
            ..*info
        };
        size::add(tx.queue(id)?, &part, &info);
        tx.put_message(&key::log_row(id, LogRow::Chunk, first), &info)?;
    }
    Ok(())
}

fn columns_for_range(chunk: &Chunk, positions: Range<u64>) -> Columns {
    let with = |attribute| positions.clone().filter(move |_| chunk.has(attribute));
    let id_at = |position| {
        chunk
            .ids_within(position, position + 1)
            .next()
            .map_or(0, |(_, id)| id)
    };
    Columns {
        lanes: with(KEYED).map(|position| chunk.lane(position)).collect(),
        due_ms: with(DELAYED)
            .map(|position| chunk.due_ms(position))
            .collect(),
        expires_ms: with(EXPIRES)
            .map(|position| chunk.expires_ms(position))
            .collect(),
        priorities: with(PRIORITISED)
            .map(|position| chunk.priority(position))
            .collect(),
        ids: with(IDENTIFIED).map(id_at).collect(),
        forwarded: chunk.was_forwarded(),
        saved_before: chunk.saved_up_to(positions.start),
        ..Columns::default()
    }
}
