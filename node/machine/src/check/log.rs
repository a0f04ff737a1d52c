//! Invariant checks for log queues: the rows about their chunks, their transactions and the key
//! index.

use std::collections::BTreeMap;

use super::view::{View, ensure, failed, scan};
use crate::log::{self, compact};
use crate::store::Read;
use crate::tables::chunk::Chunk;
use crate::tables::key::LogRow;
use crate::tables::row::{self, Appender, Queue};
use crate::tables::{QueueId, Table, key};

pub(super) fn check(
    store: &impl Read,
    view: &mut View,
    id: QueueId,
    queue: &Queue,
) -> Result<(), String> {
    let mut open = Vec::new();
    for (place, value) in scan(store, &key::log_rows(id, LogRow::Appender))? {
        let row: Appender = row::decode(&place, value).map_err(failed)?;
        let producer = key::Fields::of(&place).appender().map_err(failed)?;
        view.expected
            .insert(key::deadline_appender(row.due_ms, id, producer).to_vec());
        open.extend((row.transaction != 0).then_some(row.transaction));
    }
    let Some(state) = queue.log else {
        return ensure(open.is_empty(), || format!("{id:?} is no log"));
    };
    view.expected
        .extend((state.due_ms != 0).then(|| key::deadline_compaction(state.due_ms, id).to_vec()));
    let mut counted = BTreeMap::<u64, u64>::new();
    let mut latest = BTreeMap::new();
    let chunks = scan(store, &key::of_queue(Table::Chunk, id))?;
    let described = scan(store, &key::log_rows(id, LogRow::Chunk))?.len();
    ensure(described == chunks.len(), || {
        format!("{id:?} describes {described} of {} blocks", chunks.len())
    })?;
    let mut sums = [0; 3];
    for (place, value) in chunks {
        let chunk = Chunk::decode(&place, value).map_err(failed)?;
        let info = log::read_chunk_info(store, id, &chunk).map_err(failed)?;
        let [kept, dirty, replaced] = log::size::size_contributions(queue, &chunk, &info);
        sums = [sums[0] + kept, sums[1] + dirty, sums[2] + replaced];
        *counted.entry(info.transaction).or_default() += 1;
        let indexed = chunk.first..chunk.end().min(state.indexed_to);
        for (position, hash, _) in
            compact::key_hashes(store, id, &chunk, indexed).map_err(failed)?
        {
            let place = key::log_latest(id, hash).to_vec();
            let is_sole =
                info.is_removed(position - chunk.first) || latest.insert(place, position).is_none();
            ensure(is_sole, || {
                format!("{id:?}: message {position} has not replaced an earlier one")
            })?;
        }
    }
    let size = state.size.unwrap_or_default();
    ensure(sums == [size.kept, size.dirty, size.replaced_bytes], || {
        format!("{id:?} weighs {sums:?}, not {size:?}")
    })?;
    let index = scan(store, &key::log_rows(id, LogRow::Latest))?;
    let is_indexed = index
        .iter()
        .map(|(place, value)| (&place[..], row::to_u64(value).ok()));
    ensure(
        is_indexed.eq(latest
            .iter()
            .map(|(place, position)| (&place[..], Some(*position)))),
        || format!("{id:?}: the key index does not match the compacted messages"),
    )?;
    open.sort_unstable();
    for kind in [LogRow::Open, LogRow::Aborted] {
        let mut firsts = Vec::new();
        for (place, value) in scan(store, &key::log_rows(id, kind))? {
            let first = key::last_u64(&place).map_err(failed)?;
            let chunks = row::to_u64(&value).map_err(failed)?;
            let stored = counted.get(&first).copied().unwrap_or(0);
            ensure(chunks == stored, || {
                format!("{id:?}: transaction {first} counts {chunks} of {stored} blocks")
            })?;
            firsts.push(first);
        }
        ensure(kind != LogRow::Open || firsts == open, || {
            format!("{id:?} has {firsts:?} open, not {open:?}")
        })?;
    }
    ensure(
        state.undecided == open.first().copied().unwrap_or(0),
        || format!("{id:?} has a wrong stable position"),
    )
}
