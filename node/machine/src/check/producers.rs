//! Invariant checks for producer sessions, their receipts and deadlines, and for namespace
//! counters.

use std::collections::BTreeMap;

use super::namespaces;
use super::view::{View, ensure, failed, scan};
use crate::names::ProducerName;
use crate::store::Read;
use crate::tables::row::{self, Namespace, Producer, ProducerRun};
use crate::tables::{Table, key};

pub(super) fn check(store: &impl Read, view: &mut View) -> Result<(), String> {
    let producers = scan(store, &key::all(Table::Producer))?;
    let names = scan(store, &key::all(Table::ProducerName))?.len();
    ensure(names == producers.len(), || {
        format!(
            "the name index has {names} entries for {} producers",
            producers.len()
        )
    })?;
    let mut counts: BTreeMap<u32, Namespace> = super::kv::check(store, view)?;
    namespaces::count_usage(store, view, &mut counts)?;
    for (key, value) in &producers {
        let id = key::last_u64(key).map_err(failed)?;
        let row: Producer = row::decode(key, value.clone()).map_err(failed)?;
        counts.entry(row.namespace).or_default().producers += 1;
        let name = key::producer_name(
            row.namespace,
            ProducerName::stored(&row.name).map_err(failed)?,
        );
        let named = row::get_u64(store, &name).map_err(failed)?;
        ensure(named == Some(id), || {
            format!("the name index maps producer {id} to {named:?}")
        })?;
        ensure(
            row.idle_check_ms <= row.used_at_ms.saturating_add(row.ttl_ms),
            || format!("the idle timer of producer {id} is set later than its session expires"),
        )?;
        view.expected
            .insert(key::deadline_producer(row.idle_check_ms, id).to_vec());
        check_receipts(store, id, &row)?;
    }
    for (key, _) in scan(store, &key::all(Table::ProducerRun))? {
        let id = u64::from_be_bytes(
            key[1..9]
                .try_into()
                .map_err(|_| "record key is too short")?,
        );
        let known = store.get(&key::producer(id)).map_err(failed)?.is_some()
            || store
                .get(&key::garbage_producer(id))
                .map_err(failed)?
                .is_some();
        ensure(known, || {
            format!("publish receipts remain for missing producer {id}")
        })?;
    }
    for (namespace, counted) in counts {
        let row: Namespace = row::get(store, &key::namespace(namespace))
            .map_err(failed)?
            .unwrap_or_default();
        let Namespace {
            queues,
            subscriptions,
            producers,
            consumers,
            bytes,
            ..
        } = counted;
        let Namespace {
            kv_keys,
            kv_bytes,
            records,
            record_bytes,
            last_version,
            ..
        } = counted;
        let kv = Namespace {
            kv_keys,
            kv_bytes,
            records,
            record_bytes,
            ..row
        };
        let expected = Namespace {
            queues,
            subscriptions,
            producers,
            consumers,
            bytes,
            ..kv
        };
        ensure(row == expected && row.last_version >= last_version, || {
            format!("namespace {namespace} has counters {row:?}, expected {counted:?}")
        })?;
    }
    Ok(())
}

/// Checks that the receipts cover every unacknowledged sequence number without gaps. Acknowledged
/// receipts may remain until the next publish.
fn check_receipts(store: &impl Read, id: u64, row: &Producer) -> Result<(), String> {
    let mut next = None;
    for (key, value) in scan(store, &key::producer_runs(id))? {
        let first = key::last_u64(&key).map_err(failed)?;
        let run: ProducerRun = row::decode(&key, value).map_err(failed)?;
        if next.is_none() && first + run.count <= row.acked_seq + 1 {
            continue;
        }
        let fits = match next {
            None => first <= row.acked_seq + 1 && first + run.count > row.acked_seq + 1,
            Some(next) => first == next,
        };
        ensure(fits, || {
            format!(
                "producer {id}: publish receipts resume at sequence number {first}, expected {next:?}"
            )
        })?;
        next = Some(first + run.count);
    }
    let end = next.unwrap_or(row.acked_seq + 1);
    ensure(end == row.last_seq + 1, || {
        format!(
            "producer {id}: publish receipts end before sequence number {end}, but the last is {}",
            row.last_seq
        )
    })
}
