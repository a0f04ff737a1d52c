//! Deletes messages that are no longer retained (see `retain.rs`). The entry that triggers a sweep
//! does as much as its work budget allows, and later ticks do the rest.

use bytes::Bytes;

use super::complete::{self, Why};
use super::runs::{self, Run, State};
use super::scan::move_tail_to_run;
use super::{chunks, retain};
use crate::limits::{RETAIN_RECHECK_MS, RETAIN_ROWS_MIN};
use crate::log::size;
use crate::store::{Read, Store, StoreError};
use crate::tables::chunk::{self, Chunk};
use crate::tables::key::Fields;
use crate::tables::{Key, QueueId, SubId, key};
use crate::tx::Tx;
use crate::versions::JOINS;

/// The batch size in which a retention sweep looks up messages in the latest-per-key index.
const LOOKUP_MESSAGES: u64 = 128;

/// Enforces retention after a publish. `superseded` lists the positions of the older messages that
/// the publish has replaced. The age limit is left to ticks.
pub(crate) fn after_publish<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    superseded: &[u64],
) -> Result<(), StoreError> {
    let row = tx.queue(queue)?;
    let retain = row.settings.retain;
    let due_ms = row.retain_due_ms;
    if retain.for_ms != 0 && due_ms == 0 {
        set_age_timer(tx, queue)?;
    }
    if let Some(left) = evict_superseded(tx, queue, superseded)? {
        schedule_sweep(tx, queue, left)?;
    }
    if (retain.count != 0 || retain.bytes != 0) && !evict_oldest(tx, queue, 0)? {
        let from = tx.queue(queue)?.kept_from;
        schedule_sweep(tx, queue, from)?;
    }
    Ok(())
}

/// Drops messages that a newer message with the same key has superseded, unless the retention
/// setting `until_done` is set. Deletes the chunks that have only superseded messages. If the work
/// budget runs out, returns the position at which to continue.
fn evict_superseded<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    superseded: &[u64],
) -> Result<Option<u64>, StoreError> {
    let until = tx.row_limit(RETAIN_ROWS_MIN);
    if !tx.queue(queue)?.settings.retain.until_done
        && let Some(left) = drop_superseded(tx, queue, superseded, until)?
    {
        // Resume at the first superseded position, not the current one: the chunks of the messages
        // dropped so far still have to be deleted.
        return Ok(Some(if tx.version >= JOINS {
            superseded[0]
        } else {
            left
        }));
    }
    let mut at = 0;
    for position in superseded.iter().copied() {
        if position < at {
            continue;
        }
        if tx.rows.touched() >= until {
            return Ok(Some(position));
        }
        at = position + 1;
        if let Some(chunk) = chunk::at(&tx.rows, queue, position)? {
            at = chunk.end();
            if !retain::retains_chunk(tx, queue, &chunk)?
                && let Some(left) = evict_superseded_chunk(tx, queue, &chunk, until)?
            {
                return Ok(Some(left));
            }
        }
    }
    Ok(None)
}

/// Schedules a retention sweep from the position `from`, unless one is already pending at an
/// earlier position.
fn schedule_sweep<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    from: u64,
) -> Result<(), StoreError> {
    let garbage = key::garbage_retain(queue);
    let from = Bytes::copy_from_slice(&key::chunk(queue, from));
    match tx.rows.get(&garbage)? {
        Some(at) if at <= from => Ok(()),
        old => tx.rows.replace(&garbage, old.as_deref(), from),
    }
}

/// Evicts a chunk in which every message is superseded by a newer one with the same key. With the
/// retention setting `until_done`, the chunk stays until every subscription has finished it. If the
/// work budget runs out, returns the position at which to continue.
fn evict_superseded_chunk<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
    until: u64,
) -> Result<Option<u64>, StoreError> {
    if !tx.queue(queue)?.settings.retain.until_done {
        let mut from = first_unfinished(tx, queue, chunk)?;
        while from < chunk.end() {
            if tx.rows.touched() >= until {
                return Ok(Some(from));
            }
            let to = from
                .saturating_add(tx.queue_message_budget(queue)?)
                .min(chunk.end());
            drop_from_all_subs(tx, queue, from, to)?;
            from = to;
        }
    }
    evict_chunk(tx, queue, chunk).map(|()| None)
}

/// Handles the timer for the oldest chunk's age limit. Returns the range of positions that it
/// evicted.
pub(crate) fn handle_age_timer<S: Store>(
    tx: &mut Tx<'_, S>,
    row: &[u8],
) -> Result<(u64, u64), StoreError> {
    let queue = Fields::of(row).queue()?;
    let (time_ms, _) = key::deadline(row)?;
    tx.rows.delete(&Key::read(row)?)?;
    let Some(found) = tx.find_queue(queue)? else {
        return Ok((0, 0));
    };
    found.retain_due_ms = 0;
    let from = found.kept_from;
    let to = match chunk::first_from(&tx.rows, queue, from)? {
        Some(chunk) if is_chunk_outside_limits(tx, queue, &chunk, time_ms)? => {
            evict_chunk_within_budget(tx, queue, &chunk)?
        }
        _ => from,
    };
    set_age_timer(tx, queue)?;
    Ok((from, to))
}

fn is_chunk_outside_limits<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    oldest: &Chunk,
    time_ms: u64,
) -> Result<bool, StoreError> {
    let has_limit = tx.queue(queue)?.settings.retain.bytes != 0 || time_ms != 0;
    let info = if has_limit {
        size::chunk_info_if_measured(tx, queue, oldest)?
    } else {
        None
    };
    Ok(retain::is_outside_limits(
        tx.queue(queue)?,
        oldest,
        info.as_ref(),
        time_ms,
    ))
}

/// Evicts a chunk that is outside the retention limits, or as much of it as the work budget allows.
/// Returns where it stopped.
fn evict_chunk_within_budget<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<u64, StoreError> {
    if !tx.queue(queue)?.settings.retain.until_done {
        let from = first_unfinished(tx, queue, chunk)?;
        let to = from
            .saturating_add(tx.queue_message_budget(queue)?)
            .min(chunk.end());
        if to < chunk.end() {
            // Drop only these messages for now. The start of the retained range advances past the
            // chunk once all of its messages are dropped.
            drop_from_all_subs(tx, queue, from, to)?;
            return Ok(to);
        }
    }
    if let Some(info) = size::chunk_info_if_measured(tx, queue, chunk)? {
        size::subtract(tx.queue(queue)?, chunk, &info);
    }
    tx.queue(queue)?.advance_retention_start(chunk.end());
    evict_chunk(tx, queue, chunk)?;
    Ok(chunk.end())
}

/// The first message of a chunk that some subscription has not finished, or else the chunk's end.
fn first_unfinished<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<u64, StoreError> {
    let mut first = chunk.end();
    for at in 0..tx.queue(queue)?.subs.len() {
        let sub = SubId {
            queue,
            sub: tx.queue(queue)?.subs[at],
        };
        let run = runs::at_or_after(&tx.rows, sub, chunk.first)?;
        let in_run = run.map_or_else(|| chunk.end(), |run| run.first.max(chunk.first));
        let tail = tx.queue(queue)?.next_position;
        let row = tx.sub(sub)?;
        // Messages that the subscription has not scanned need no dropping: they disappear with the
        // chunk.
        let in_tail = if row.cursor < row.scanned_end(tail) {
            row.cursor.max(chunk.first)
        } else {
            chunk.end()
        };
        first = first.min(in_run).min(in_tail);
    }
    Ok(first)
}

/// Enforces retention after compaction has split the chunk `whole` into smaller ones. The first of
/// these may be outside the retention limits, even though `whole` was not.
pub(crate) fn enforce_retention_after_split<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    whole: &Chunk,
) -> Result<(), StoreError> {
    if tx.version < JOINS {
        return apply_settings(tx, queue);
    }
    if whole.end() <= tx.queue(queue)?.kept_from {
        return chunks::release(tx, queue, whole.first, whole.end());
    }
    if !evict_oldest(tx, queue, 0)? {
        let from = tx.queue(queue)?.kept_from;
        schedule_sweep(tx, queue, from)?;
    }
    Ok(())
}

/// Applies changed retention settings immediately, to everything that is stored.
pub(crate) fn apply_settings<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
) -> Result<(), StoreError> {
    tx.queue(queue)?.kept_from = 0;
    let mut at = None;
    let until = tx.row_limit(RETAIN_ROWS_MIN);
    let is_complete = sweep(tx, queue, &mut at, until)?;
    set_age_timer(tx, queue)?;
    let garbage = key::garbage_retain(queue);
    match at {
        Some(at) if !is_complete => tx.rows.put(&garbage, Bytes::copy_from_slice(&at)),
        _ => tx.rows.delete(&garbage), // cancels the sweep of an earlier change
    }
}

/// Evicts the messages that are outside the retention limits, starting with the chunk at the key
/// `at`, and advances `at`. Returns true if nothing is left.
pub(crate) fn sweep<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    at: &mut Option<Key>,
    until: u64,
) -> Result<bool, StoreError> {
    if tx.find_queue(queue)?.is_none() {
        return Ok(true); // the queue's own sweep deletes everything
    }
    let now_ms = tx.now_ms;
    while tx.rows.touched() < until {
        // The previous sweep may have stopped inside a chunk.
        let from = at.as_ref().map_or(Ok(0), |at| key::last_u64(at))?;
        let Some(chunk) = chunk::at_or_after(&tx.rows, queue, from)? else {
            return Ok(true);
        };
        *at = Some(key::chunk(queue, from.max(chunk.first)));
        let next = key::chunk(queue, chunk.end());
        let retain = tx.queue(queue)?.settings.retain;
        if retain.has_age_size_or_count_limit()
            && is_chunk_outside_limits(tx, queue, &chunk, now_ms)?
        {
            if !evict_whole_chunk(tx, queue, &chunk, until)? {
                return Ok(false);
            }
            *at = Some(next);
            continue;
        }
        let mut left = None;
        if !retain::retains_chunk(tx, queue, &chunk)? {
            left = evict_superseded_chunk(tx, queue, &chunk, until)?;
        } else if !retain.latest_per_key {
            return Ok(true); // this chunk and all later ones are retained
        } else if !retain.until_done {
            // Look up only part of the chunk in the latest-per-key index. A whole chunk could use
            // up each tick's budget before any message is dropped.
            let from = from.max(chunk.first);
            let to = if tx.version >= JOINS {
                chunk.end().min(from + LOOKUP_MESSAGES)
            } else {
                chunk.end()
            };
            let superseded = retain::find_superseded(&tx.rows, queue, &chunk, from, to)?;
            left = drop_superseded(tx, queue, &superseded, until)?.or(Some(to));
        }
        *at = Some(left.map_or(next, |left| key::chunk(queue, left)));
    }
    Ok(false)
}

/// Evicts the oldest chunks that are outside the retention limits at `time_ms`. Returns false if
/// more may remain.
fn evict_oldest<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    time_ms: u64,
) -> Result<bool, StoreError> {
    let until = tx.row_limit(RETAIN_ROWS_MIN);
    while tx.rows.touched() < until {
        let from = tx.queue(queue)?.kept_from;
        let Some(chunk) = chunk::first_from(&tx.rows, queue, from)? else {
            return Ok(true);
        };
        if !is_chunk_outside_limits(tx, queue, &chunk, time_ms)? {
            return Ok(true);
        }
        if !evict_whole_chunk(tx, queue, &chunk, until)? {
            return Ok(false);
        }
    }
    Ok(false)
}

/// Evicts a chunk that is outside the retention limits. Returns false if the work budget ran out
/// first.
fn evict_whole_chunk<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
    until: u64,
) -> Result<bool, StoreError> {
    while evict_chunk_within_budget(tx, queue, chunk)? < chunk.end() {
        if tx.rows.touched() >= until {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Sets the timer for when the oldest retained chunk exceeds the age limit.
fn set_age_timer<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<(), StoreError> {
    let row = tx.queue(queue)?;
    let old = row.retain_due_ms;
    let has_age = row.settings.retain.for_ms != 0;
    let from = row.kept_from;
    let oldest = if has_age {
        chunk::first_from(&tx.rows, queue, from)?
    } else {
        None
    };
    let info = oldest
        .as_ref()
        .map(|chunk| size::chunk_info_if_measured(tx, queue, chunk))
        .transpose()?
        .flatten();
    // Recheck periodically if the chunk's event time is far in the future. The chunk may be deleted
    // earlier for another reason, and a distant timer would then delay the next chunk's expiry.
    let recheck_ms = tx.now_ms.saturating_add(RETAIN_RECHECK_MS);
    let row = tx.queue(queue)?;
    let new = oldest.map_or(0, |chunk| {
        retain::age_limit_time_ms(row, &chunk, info.as_ref())
            .min(recheck_ms)
            .max(retain::age_limit_time_ms(row, &chunk, None))
    });
    row.retain_due_ms = new;
    if old != new {
        if old != 0 {
            tx.rows.remove(&key::deadline_retain(old, queue), &[])?;
        }
        if new != 0 {
            tx.rows
                .insert(&key::deadline_retain(new, queue), Bytes::new())?;
        }
    }
    Ok(())
}

/// Deletes a chunk that is outside the retention limits, unless `until_done` is set and it has
/// unfinished messages.
fn evict_chunk<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
) -> Result<(), StoreError> {
    if !tx.queue(queue)?.settings.retain.until_done {
        drop_from_all_subs(tx, queue, chunk.first, chunk.end())?;
    } else if !chunks::is_deletable(tx, queue, chunk)? {
        return Ok(());
    }
    // Delete the chunk even if a subscription has not scanned it yet. That subscription's scan will
    // skip the missing positions.
    chunks::delete_once_indexed(tx, queue, chunk)
}

/// Drops the superseded messages at these ascending positions until the Raft entry has touched
/// `until` rows, its work budget. Returns the first position that is left.
fn drop_superseded<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    positions: &[u64],
    until: u64,
) -> Result<Option<u64>, StoreError> {
    for stretch in positions.chunk_by(|left, right| left + 1 == *right) {
        let (Some(first), Some(last)) = (stretch.first(), stretch.last()) else {
            continue;
        };
        let mut from = *first;
        while from <= *last {
            if tx.rows.touched() >= until {
                return Ok(Some(from));
            }
            let to = from
                .saturating_add(tx.queue_message_budget(queue)?)
                .min(last + 1);
            drop_from_all_subs(tx, queue, from, to)?;
            from = to;
        }
    }
    Ok(None)
}

/// Drops the messages `from..to` from every subscription that has scanned them, whatever their
/// state.
fn drop_from_all_subs<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    for at in 0..tx.queue(queue)?.subs.len() {
        let sub = SubId {
            queue,
            sub: tx.queue(queue)?.subs[at],
        };
        drop_from_sub(tx, sub, from, to)?;
    }
    Ok(())
}

/// Drops the messages `from..to` from one subscription, as far as it has scanned them.
fn drop_from_sub<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    let tail = tx.queue(sub.queue)?.next_position;
    let row = tx.sub(sub)?;
    let cursor = row.cursor;
    let to = to.min(row.scanned_end(tail));
    let mut at = from;
    while at < to.min(cursor) {
        let run = runs::at_or_after(&tx.rows, sub, at)?;
        let Some(run) = run.filter(|run| run.first < to) else {
            break;
        };
        let stop = run.end().min(to);
        complete::drop_part(tx, sub, &run, at.max(run.first), stop)?;
        at = stop;
    }
    let at = from.max(cursor);
    if at < to {
        move_tail_to_run(tx, sub, at)?;
        tx.sub(sub)?.cursor = to;
        complete::complete(
            tx,
            sub,
            &Run::fresh(at, to - at, State::Ready),
            Why::Dropped,
        )?;
        tx.mark_for_assignment(sub);
    }
    Ok(())
}
