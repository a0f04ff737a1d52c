//! Message ids, used for deduplication. An id is unique in a queue until every subscription has
//! finished with the message. In a workflow's queue, it stays unique for as long as the run is
//! kept.
//!
//! An id points to the last message that used it, until that message is deleted. Whether the
//! message is still in the queue is checked at lookup, so completing a message needs no index
//! update.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use quorate_simpoint::{Bug, planted};

use crate::error::Stop;
use crate::limits::COMMAND_ROWS_MAX;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::subs::runs;
use crate::tables::chunk::{self, Chunk};
use crate::tables::hash::id_of;
use crate::tables::{QueueId, SubId, key, row};
use crate::tx::Tx;
use crate::workflows::journal;

/// Looks up the id hashes of a batch, where 0 means that a message has no id. For each duplicate,
/// returns the position of the message that already has the id, either in the queue or earlier in
/// the batch.
pub(crate) fn find_duplicates<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    ids: &[u128],
) -> Result<Vec<Option<u64>>, Stop> {
    let begun = tx.rows.touched();
    let mut gone = 0..0;
    let mut next = tx.next_position(queue)?;
    let keeps_ids = tx.queue(queue)?.workflow.is_some() && !planted(Bug::FinishedIdRestarts);
    let mut known = Vec::with_capacity(ids.len());
    let mut new = BTreeMap::new();
    for id in ids {
        let at = match (*id, new.get(id)) {
            (0, _) => None,
            (_, Some(position)) => Some(*position),
            (id, None) => match find(tx, queue, id, &mut gone)? {
                None if keeps_ids => journal::find_finished_run(&tx.rows, queue, id)?,
                found => found,
            },
        };
        if tx.rows.touched() - begun > COMMAND_ROWS_MAX {
            let what =
                "rows in which a publish looks up the ids of its messages (publish fewer at once)";
            return Err(Refusal::LimitReached {
                what,
                limit: COMMAND_ROWS_MAX,
            }
            .into());
        }
        if at.is_none() {
            new.insert(*id, next);
            next += 1;
        }
        known.push(at);
    }
    Ok(known)
}

/// The position of the message with this id, if it is in the queue.
pub(crate) fn position_of<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    id: &str,
) -> Result<Option<u64>, StoreError> {
    if id.is_empty() {
        Ok(None)
    } else {
        find(tx, queue, id_of(id), &mut (0..0))
    }
}

/// The position of the message with this id, if it is in the queue. `gone` is a cache: see
/// [`is_in_queue`].
fn find<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    id: u128,
    gone: &mut Range<u64>,
) -> Result<Option<u64>, StoreError> {
    match row::get_u64(&tx.rows, &key::message_id(queue, id))? {
        Some(position) if !gone.contains(&position) && is_in_queue(tx, queue, position, gone)? => {
            Ok(Some(position))
        }
        _ => Ok(None),
    }
}

/// Whether some subscription has not finished the message. If all subscriptions have finished the
/// message's whole batch, stores the batch's positions in `gone`. The caller can then skip this
/// check for the batch's other messages.
fn is_in_queue<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    position: u64,
    gone: &mut Range<u64>,
) -> Result<bool, StoreError> {
    // The message may already be deleted, because an id can stay in the index longer than its
    // message.
    let Some(chunk) = chunk::at(&tx.rows, queue, position)? else {
        return Ok(false);
    };
    let batch = chunk.first..chunk.end();
    let mut all_are_gone = true;
    for at in 0..tx.queue(queue)?.subs.len() {
        let sub = SubId {
            queue,
            sub: tx.queue(queue)?.subs[at],
        };
        let row = tx.sub(sub)?;
        let cursor = row.cursor;
        let in_runs = row.unfinished_below_cursor();
        if position >= cursor {
            return Ok(true);
        }
        let last = if in_runs > 0 {
            runs::before(&tx.rows, sub, batch.end)?
        } else {
            None
        };
        let some_are_left = last.is_some_and(|run| run.end() > batch.start);
        if some_are_left && runs::at(&tx.rows, sub, position)?.is_some() {
            return Ok(true);
        }
        all_are_gone &= !some_are_left && cursor >= batch.end;
    }
    if all_are_gone {
        *gone = batch;
    }
    Ok(false)
}

/// The encoded size of a (position, id) pair.
pub(crate) const PAIR_BYTES: usize = 24;

/// Encodes the positions and id hashes of deleted messages, for later removal from the id index by
/// [`remove_pairs`].
pub(crate) fn encode_pairs(ids: impl Iterator<Item = (u64, u128)>) -> Bytes {
    let mut pairs = BytesMut::new();
    for (position, id) in ids {
        pairs.put_u64(position);
        pairs.put_u128(id);
    }
    pairs.freeze()
}

/// Removes the ids of deleted messages from the deduplication index, or leaves that to later ticks
/// if the work budget is too small. Leftover ids are harmless, because they point to messages that
/// are no longer in the queue.
pub(crate) fn remove_chunk_ids<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<(), StoreError> {
    let pairs = encode_pairs(chunk.ids());
    if tx.budget_for(2) < (pairs.len() / PAIR_BYTES) as u64 {
        return tx.rows.insert(&key::garbage_ids(queue, chunk.first), pairs);
    }
    remove_pairs(tx, queue, pairs, u64::MAX).map(drop)
}

/// Removes the ids of deleted messages from the deduplication index, until the Raft entry has
/// touched `until` rows. Returns the (position, id) pairs that remain.
pub(crate) fn remove_pairs<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    mut pairs: Bytes,
    until: u64,
) -> Result<Bytes, StoreError> {
    while pairs.len() >= PAIR_BYTES && tx.rows.touched() < until {
        let position = pairs.get_u64();
        let id = pairs.get_u128();
        let key = key::message_id(queue, id);
        // A later message may have reused the id.
        if row::get_u64(&tx.rows, &key)? == Some(position) {
            tx.rows.remove(&key, &position.to_be_bytes())?;
        }
    }
    Ok(pairs)
}
