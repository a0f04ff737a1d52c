//! Invariant checks for namespace names, ids and counters.

use std::collections::{BTreeMap, BTreeSet};

use super::view::{View, ensure, failed, scan};
use crate::limits::NAMESPACES_MAX;
use crate::store::Read;
use crate::tables::chunk::Chunk;
use crate::tables::key::{Fields, NAMESPACE_DEFAULT};
use crate::tables::row::{self, Consumer, Ids, Link, Namespace, Namespaces};
use crate::tables::{Table, key};

/// Recounts each namespace's usage, except for producers and the KV. Includes empty namespaces.
pub(super) fn count_usage(
    store: &impl Read,
    view: &View,
    counts: &mut BTreeMap<u32, Namespace>,
) -> Result<(), String> {
    for (key, _) in scan(store, &key::all(Table::Namespace))? {
        counts
            .entry(Fields::of(&key).u32().map_err(failed)?)
            .or_default();
    }
    for (id, queue) in &view.queues {
        let counted = counts.entry(id.namespace).or_default();
        counted.queues += 1;
        counted.subscriptions += queue.subs.len() as u64;
    }
    for (key, value) in scan(store, &key::all(Table::Consumer))? {
        let row: Consumer = row::decode(&key, value).map_err(failed)?;
        counts.entry(row.namespace).or_default().consumers += 1;
    }
    for (key, value) in scan(store, &key::all(Table::Chunk))? {
        let chunk = Chunk::decode(&key, value).map_err(failed)?;
        let mut fields = Fields::of(&key);
        fields.u64().map_err(failed)?;
        let id = fields.queue().map_err(failed)?;
        let link: Option<Link> = row::get(store, &key::link(id, chunk.first)).map_err(failed)?;
        let omitted = u64::from(link.map_or(0, Link::omitted_bytes));
        counts.entry(id.namespace).or_default().bytes +=
            chunk.bytes(chunk.first, chunk.end()) - omitted;
    }
    for (key, _) in scan(store, &key::all(Table::BodySizes))? {
        let chunk = store
            .get(&[&[Table::Chunk as u8], &key[1..]].concat())
            .map_err(failed)?;
        ensure(chunk.is_some(), || {
            "body sizes remain of a deleted message block".into()
        })?;
    }
    Ok(())
}

/// Checks that every namespace with quotas has a name, and that no name is both in use and
/// tombstoned.
pub(super) fn check(store: &impl Read) -> Result<(), String> {
    let named = scan(store, &key::all(Table::NamespaceName))?;
    let tombstones = scan(store, &key::all(Table::NamespaceTombstone))?;
    let all: Namespaces = row::get(store, &key::namespaces())
        .map_err(failed)?
        .unwrap_or_default();
    let counted = (named.len() as u64, tombstones.len() as u64);
    ensure(
        (all.count, all.tombstones) == counted && all.tombstones <= NAMESPACES_MAX,
        || format!("namespace counters are {all:?}, expected (existing, deleted) {counted:?}"),
    )?;
    let placed = scan(store, &key::all(Table::Placement))?.len() as u64;
    ensure(all.placed == placed, || {
        format!("namespace counters are {all:?}, but {placed} are placed")
    })?;
    let ids: Ids = row::get(store, &key::ids())
        .map_err(failed)?
        .unwrap_or_default();
    let mut known = BTreeSet::from([NAMESPACE_DEFAULT]);
    for (key, value) in &named {
        let id = value[..]
            .try_into()
            .map(u32::from_be_bytes)
            .map_err(|_| "namespace record has no id")?;
        ensure(known.insert(id) && id <= ids.last_namespace, || {
            format!("namespace id {id} is duplicated or unallocated")
        })?;
        let has_tombstone = tombstones.iter().any(|(former, _)| former[1..] == key[1..]);
        ensure(!has_tombstone, || {
            format!("namespace {id} exists but is marked as deleted")
        })?;
    }
    let counted = sum_producer_and_failure_bytes(store)?;
    for (key, value) in scan(store, &key::all(Table::Namespace))? {
        let id = Fields::of(&key).u32().map_err(failed)?;
        let row: Namespace = row::decode(&key, value).map_err(failed)?;
        let bytes = counted.get(&id).copied().unwrap_or_default();
        ensure(bytes == [row.appender_bytes, row.failure_bytes], || {
            format!("{row:?} has {bytes:?} bytes of producers and failures")
        })?;
        let is_gone = (row.revision, row.quotas, row.queues, row.kv_keys) == (0, None, 0, 0);
        ensure(known.contains(&id) || is_gone, || {
            format!("namespace {id} has no name, but has record {row:?}")
        })?;
    }
    Ok(())
}

/// Sums the bytes charged to each namespace for Kafka producers' state and for failure reasons.
fn sum_producer_and_failure_bytes(store: &impl Read) -> Result<BTreeMap<u32, [u64; 2]>, String> {
    let mut sums = BTreeMap::<u32, [u64; 2]>::new();
    for (key, value) in scan(store, &key::all(Table::Log))? {
        if let Some(queue) = key::queue_of_appender(&key) {
            let row: row::Appender = row::decode(&key, value).map_err(failed)?;
            sums.entry(queue.namespace).or_default()[0] += row.counted_bytes;
        }
    }
    for (key, value) in scan(store, &key::all(Table::Failures))? {
        let row: crate::tables::Failures = row::decode(&key, value).map_err(failed)?;
        sums.entry(key::leading_sub(&key).map_err(failed)?.queue.namespace)
            .or_default()[1] += row.counted_bytes;
    }
    Ok(sums)
}
