//! Garbage-collects the rows of deleted queues and ended producer sessions, a bounded number per
//! tick.

use bytes::Bytes;

use crate::ids;
use crate::limits::{RETAIN_ROWS_MIN, SWEEP_ROWS_MIN};
use crate::store::{Read, Store, StoreError};
use crate::subs::chunks::{delete_or_compact, remove_dependents};
use crate::subs::runs::{self, Run};
use crate::subs::{retain, status, sweep, trace};
use crate::tables::chunk::{self, Chunk};
use crate::tables::key::Fields;
use crate::tables::{Key, QueueId, SubId, Table, key};
use crate::tx::Tx;

/// The tables in which a subscription leaves rows, in the order of their keys.
const SUB_TABLES: [Table; 10] = [
    Table::Run,
    Table::ReadyRun,
    Table::Held,
    Table::Filter,
    Table::Lane,
    Table::Queued,
    Table::Next,
    Table::ParkedRun,
    Table::ParkedLane,
    Table::Failures,
];

/// The additional tables in which a subscription with options leaves rows. The token buckets of its
/// rate limit are not listed, since they expire by themselves.
const OPTION_TABLES: [Table; 5] = [
    Table::SubOptions,
    Table::Tenant,
    Table::Throttled,
    Table::Unthrottled,
    Table::Status,
];

/// The tables in which a deleted queue leaves rows, in key order. Message bodies are not listed,
/// since they are deleted with their chunks (stored batches).
fn queue_tables() -> impl Iterator<Item = Table> {
    [Table::Chunk]
        .into_iter()
        .chain(SUB_TABLES)
        .chain([Table::Latest, Table::LatestIn, Table::Trace, Table::Forward])
        .chain(OPTION_TABLES)
        .chain([Table::Relayed, Table::Log])
        .chain([
            Table::Journal,
            Table::JournalEntry,
            Table::FinishedId,
            Table::FinishedRun,
            Table::ReturnAddress,
        ])
}

pub(crate) fn sweep<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    let from = key::all_pending_scans().end();
    let to = key::all_ended_sessions();
    let later = key::all_garbage_namespaces();
    let end = key::all_unsent();
    let until = tx.row_limit(SWEEP_ROWS_MIN);
    while tx.rows.touched() < until {
        let found = match tx.rows.first(&from, &to)? {
            None => tx.rows.first(&later, &end)?,
            found => found,
        };
        let Some((row, progress)) = found else {
            return Ok(());
        };
        let garbage = Key::read(&row)?;
        if row.get(1) == Some(&13) {
            let mut fields = Fields::of(&row);
            fields.u64()?; // the position of the chunk
            let left = ids::remove_pairs(tx, fields.queue()?, progress.clone(), until)?;
            match left.is_empty() {
                true => tx.rows.remove(&garbage, &progress)?,
                false => tx.rows.replace(&garbage, Some(&progress), left)?,
            }
            continue;
        }
        if let Some(queue) = key::queue_of_superseded(&row) {
            tx.rows.remove(&garbage, &progress)?;
            if tx.find_queue(queue)?.is_some() {
                let stored = retain::uncount_superseded(tx, queue, &progress)?;
                sweep::after_publish(tx, queue, &stored)?;
            }
            continue;
        }
        // Resume where the last sweep stopped: a scan from the start would have to skip over the
        // deleted rows.
        let mut at = if progress.is_empty() {
            None
        } else {
            Some(Key::read(&progress)?)
        };
        if sweep_garbage_item(tx, &row, &mut at, until)? {
            tx.rows.remove(&garbage, &progress)?;
        } else if let Some(at) = at {
            tx.rows
                .replace(&garbage, Some(&progress), Bytes::copy_from_slice(&at))?;
        }
    }
    Ok(())
}

/// Performs one pending garbage collection task: deletes the data that `row` refers to, from the
/// key `at` on. Returns true if nothing is left.
fn sweep_garbage_item<S: Store>(
    tx: &mut Tx<'_, S>,
    row: &[u8],
    at: &mut Option<Key>,
    until: u64,
) -> Result<bool, StoreError> {
    let mut fields = Fields::of(row);
    let ranges: Vec<Key> = match row.get(1) {
        Some(2) => {
            let producer = fields.u64()?;
            vec![key::producer_runs(producer), key::receipts(producer)]
        }
        Some(3) => {
            let id = fields.sub()?;
            SUB_TABLES
                .into_iter()
                .chain(OPTION_TABLES)
                .chain([Table::ReturnAddress])
                .map(|table| key::of_sub(table, id))
                .collect()
        }
        Some(4) if *row == *key::unmeasured_logs() => {
            return crate::log::size::start_measuring_logs(tx, at, until);
        }
        Some(4) => return sweep_chunks(tx, fields.queue()?, at, until),
        Some(5) => return sweep::sweep(tx, fields.queue()?, at, until),
        Some(6) => {
            let first = fields.u64()?;
            return sweep_chunk(tx, fields.queue()?, first).map(|()| true);
        }
        Some(11) => {
            let namespace = fields.u32()?;
            let relayed = key::of_queue(Table::Relayed, QueueId::shared(namespace));
            vec![
                key::tombstones(namespace),
                key::tombstone_orders(namespace),
                relayed,
                key::all_passed(namespace),
            ]
        }
        Some(12) => return trace::trim(tx, fields.queue()?, until),
        _ => {
            let id = fields.queue()?;
            queue_tables()
                .map(|table| key::of_queue(table, id))
                .collect()
        }
    };
    for range in ranges {
        // Skip an empty table without charging the lookup to the work budget. Raft entries before
        // version 6 did not read these tables, and their cost must not change.
        if range[0] >= Table::SubOptions as u8
            && tx
                .rows
                .uncharged_store()
                .first(&range, &range.end())?
                .is_none()
        {
            continue;
        }
        if !sweep_range(tx, &range, at, until)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Removes the rows under `prefix` from `at` on, and advances `at`. Returns true if nothing is
/// left.
fn sweep_range<S: Store>(
    tx: &mut Tx<'_, S>,
    prefix: &Key,
    at: &mut Option<Key>,
    until: u64,
) -> Result<bool, StoreError> {
    let end = prefix.end();
    let mut from = at
        .clone()
        .filter(|at| at[..] > prefix[..])
        .unwrap_or_else(|| prefix.clone());
    while from[..] < end[..] {
        if tx.rows.touched() >= until {
            return Ok(false);
        }
        let Some((row, value)) = tx.rows.first(&from, &end)? else {
            break;
        };
        let found = Key::read(&row)?;
        match row.first() == Some(&(Table::Status as u8)) {
            true => status::remove(tx, &found)?,
            false => tx.rows.remove(&found, &value)?,
        }
        if row.first() == Some(&(Table::Run as u8)) {
            let sub = Fields::of(&row[..row.len().saturating_sub(8)]).sub()?;
            delete_range_timer(tx, sub, &Run::decode(&row, value)?)?;
        } else if row.first() == Some(&(Table::Chunk as u8)) {
            let queue = Fields::of(&row[..row.len().saturating_sub(8)]).queue()?;
            let chunk = Chunk::decode(&row, value)?;
            remove_dependents(tx, queue, &chunk)?;
        } else if row.first() == Some(&(Table::Failures as u8)) {
            crate::subs::failures::update_byte_count(tx, &row, &value, u64::saturating_sub)?;
        } else if row.first() == Some(&(Table::ReturnAddress as u8)) {
            crate::workflows::outcomes::report_step_missing(
                tx,
                crate::tables::row::decode(&row, value)?,
            )?;
        } else if let Some(queue) = key::queue_of_appender(&row) {
            crate::ops::produce::log_append::free_quota(
                tx,
                queue.namespace,
                &crate::tables::row::decode(&row, value)?,
            )?;
        }
        from = found.next();
        *at = Some(from.clone());
    }
    Ok(true)
}

/// Removes the timer of a range of messages, unless it has already fired. The timer's key does not
/// start with the queue's id, so deleting the queue's rows by prefix misses it.
fn delete_range_timer<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
) -> Result<(), StoreError> {
    for index in runs::index_keys(sub, run, false).into_iter().flatten() {
        if index[0] == Table::Deadline as u8 {
            tx.rows.delete(&index)?;
        }
    }
    Ok(())
}

/// Deletes a queue's unneeded chunks (stored batches) now, instead of leaving them to a later
/// garbage collection.
pub(crate) fn sweep_unneeded<S: Store>(tx: &mut Tx<'_, S>, id: QueueId) -> Result<(), StoreError> {
    let until = tx.row_limit(RETAIN_ROWS_MIN);
    if tx.rows.get(&key::garbage_chunks(id))?.is_some() {
        sweep_chunks(tx, id, &mut None, until)?;
    }
    let all = key::all_garbage_chunk_checks(id);
    while tx.rows.touched() < until {
        let Some((row, value)) = tx.rows.first(&all, &all.end())? else {
            break;
        };
        sweep_chunk(tx, id, key::last_u64(&row)?)?;
        tx.rows.remove(&Key::read(&row)?, &value)?;
    }
    Ok(())
}

/// Deletes a chunk (a stored batch) if it still exists and is no longer needed.
fn sweep_chunk<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId, first: u64) -> Result<(), StoreError> {
    if tx.find_queue(queue)?.is_none() {
        return Ok(()); // the queue's own sweep deletes everything
    }
    if let Some(chunk) = chunk::at(&tx.rows, queue, first)? {
        delete_or_compact(tx, queue, &chunk)?;
    }
    Ok(())
}

/// Deletes a queue's chunks (stored batches) that are no longer needed, from the key `at` on.
/// Returns true if nothing is left.
fn sweep_chunks<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    at: &mut Option<Key>,
    until: u64,
) -> Result<bool, StoreError> {
    if tx.find_queue(id)?.is_none() {
        return Ok(true); // the queue's own sweep deletes everything
    }
    let all = key::of_queue(Table::Chunk, id);
    while tx.rows.touched() < until {
        let from = at.as_ref().unwrap_or(&all);
        let Some((row, value)) = tx.rows.first(from, &all.end())? else {
            return Ok(true);
        };
        let chunk = Chunk::decode(&row, value)?;
        delete_or_compact(tx, id, &chunk)?;
        *at = Some(Key::read(&row)?.next());
    }
    Ok(false)
}
