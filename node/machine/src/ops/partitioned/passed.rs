//! Deduplicates relayed messages in partition 0. If another partition lacks a message's queue, it
//! relays the message to partition 0 through an outbox. For each such outbox, partition 0 keeps a
//! marker with the next relay number that it expects. Since version 7.
//!
//! Such an outbox is named after its queue and outlives it, so the marker has to outlive the queue
//! too. Otherwise a new queue of that name would get messages that were already delivered, but are
//! still in the outbox.

use crate::command::{Cargo, Relay};
use crate::store::{Read, Store, StoreError};
use crate::tables::{Key, QueueId, Table, key, row};
use crate::tx::Tx;

/// Partition 0 keeps a deduplication marker for each source partition and each queue that the
/// source lacks. Whenever it adds a marker, it checks this many others and removes the obsolete
/// ones. That keeps the number of markers small.
const EXAMINED: usize = 4;

/// The next relay number that this partition expects from the outbox that sent `command`. The
/// partition has received all lower numbers.
pub(crate) fn next_expected(
    rows: &impl Read,
    namespace: u32,
    command: &Relay,
) -> Result<u64, StoreError> {
    let marker = read_marker(
        rows,
        &key::passed(namespace, command.source, &command.queue),
    )?;
    Ok(marker.max(read_marker(
        rows,
        &key::passed_floor(namespace, command.source),
    )?))
}

pub(crate) fn advance_marker<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &Relay,
    next: u64,
) -> Result<(), StoreError> {
    let all = key::passed_floor(namespace, command.source);
    let place = key::passed(namespace, command.source, &command.queue);
    let before = read_marker(&tx.rows, &place)?;
    if next > before {
        tx.rows.put(&place, row::of_u64(next))?;
    }
    let known = read_marker(&tx.rows, &all)?;
    if command.floor > known {
        tx.rows.put(&all, row::of_u64(command.floor))?;
    }
    // Remove the deduplication markers at or below the floor. The floor is the relay number below
    // which the source partition has deleted all its batches. A deposed leader may still resend
    // those batches, but the floor alone is enough to reject them.
    let mut from = place.next();
    for _ in 0..if before == 0 { EXAMINED } else { 0 } {
        let Some((found, value)) = tx.rows.first(&from, &all.end())? else {
            break;
        };
        let found = Key::read(&found)?;
        if row::to_u64(&value)? <= known.max(command.floor) {
            tx.rows.remove(&found, &value)?;
        }
        from = found.next();
    }
    Ok(())
}

/// Moves a queue's deduplication markers for relayed messages to rows that outlive the queue.
/// Version 6 stored them with the queue. Call before deleting the queue.
pub(crate) fn migrate_markers<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    name: &str,
) -> Result<(), StoreError> {
    let all = key::of_queue(Table::Relayed, queue);
    let mut from = all.clone();
    while let Some((found, value)) = tx.rows.first(&from, &all.end())? {
        from = Key::read(&found)?.next();
        let Some(with_source) = found.strip_suffix(&[Cargo::Unplaced as u8]) else {
            continue;
        };
        let place = key::passed(queue.namespace, key::Fields::of(with_source).u32()?, name);
        let row::Relayed { next, .. } = row::decode(&found, value)?;
        if next > read_marker(&tx.rows, &place)? {
            tx.rows.put(&place, row::of_u64(next))?;
        }
    }
    Ok(())
}

fn read_marker(rows: &impl Read, key: &Key) -> Result<u64, StoreError> {
    rows.get(key)?.as_deref().map_or(Ok(0), row::to_u64)
}
