//! Computes the value at which positions, lease tokens and ids resume after a data loss.

use crate::store::{Read, StoreError};
use crate::tables::row::{self, Ends, Ids, Namespace, Namespaces, Queue, Sub};
use crate::tables::{Table, key, time};

/// After a data loss, positions, tokens and ids resume at the Unix time in microseconds. That
/// exceeds every number issued before, even in the lost part of the log, unless the cluster had
/// always issued a million numbers per second. JSON and databases represent such numbers exactly
/// until the year 2255.
pub const NUMBERS_PER_MS: u64 = 1000;
/// How many positions, tokens and ids to skip after a data loss if the clock cannot be used: as
/// many as a queue uses in eleven days at 100,000 messages per second.
const LOST_MAX: u64 = 100_000_000_000;

/// The number at which [`BeginEpoch`](crate::command::BeginEpoch) should resume positions, tokens
/// and ids if only this replica's state survives. It is above any that the lost members may have
/// issued. Scans every queue and subscription. `wall_ms` is the time in milliseconds since 1970.
/// Fails only if the store does.
pub fn numbers_after_loss(store: &impl Read, wall_ms: u64) -> Result<u64, StoreError> {
    let ids: Ids = row::get(store, &key::ids())?.unwrap_or_default();
    let mut highest = ids
        .last_producer
        .max(ids.last_consumer)
        .max(ids.numbers_from);
    let mut note = |number: u64| highest = highest.max(number);
    let of_ends = |ends: Ends| ends.position.max(ends.token).max(ends.version);
    let all: Namespaces = row::get(store, &key::namespaces())?.unwrap_or_default();
    note(all.floor.map_or(0, of_ends));
    for_each_row(store, Table::NamespaceTombstone, |row: Ends| {
        note(of_ends(row))
    })?;
    for_each_row(store, Table::Namespace, |row: Namespace| {
        note(of_ends(row.high_water_marks()))
    })?;
    for_each_row(store, Table::Queue, |row: Queue| {
        note(row.next_position.max(row.first_token))
    })?;
    for_each_row(store, Table::Sub, |row: Sub| note(row.next_token))?;
    let by_clock = wall_ms.saturating_mul(NUMBERS_PER_MS);
    let clock_helps = by_clock > highest && wall_ms >= time::now_ms(store)?;
    Ok(if clock_helps {
        by_clock
    } else {
        by_clock.max(highest + LOST_MAX)
    })
}

/// Estimates when the cluster recovered from a data loss, given a position, token or id that was
/// issued afterwards. `None` for other numbers.
pub fn loss_time_ms(number: u64) -> Option<u64> {
    (number >= LOST_MAX).then_some(number / NUMBERS_PER_MS)
}

/// The lowest position that may still be issued. Every recovery from a data loss raises it. Fails
/// only if the store does.
pub fn numbers_from(store: &impl Read) -> Result<u64, StoreError> {
    Ok(row::get::<Ids>(store, &key::ids())?.map_or(0, |ids| ids.numbers_from))
}

fn for_each_row<T: prost::Message + Default>(
    store: &impl Read,
    table: Table,
    mut what: impl FnMut(T),
) -> Result<(), StoreError> {
    let all = key::all(table);
    let mut from = all.to_vec();
    while let Some((key, value)) = store.first(&from, &all.end())? {
        what(row::decode(&key, value)?);
        from = [&key[..], &[0]].concat();
    }
    Ok(())
}
