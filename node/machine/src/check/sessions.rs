//! Invariant checks for consumer sessions and their indexes.

use std::collections::BTreeMap;

use super::view::{View, ensure, failed, scan};
use crate::names::SessionName;
use crate::store::Read;
use crate::subs::runs;
use crate::tables::chunk::bytes_of;
use crate::tables::row::Consumer;
use crate::tables::{Table, key, row};
use crate::versions::{EXCHANGES, JOINS};

pub(super) fn check(store: &impl Read, view: &View) -> Result<(), String> {
    let consumers = scan(store, &key::all(Table::Consumer))?;
    for table in [Table::ConsumerName, Table::SubConsumer] {
        let rows = scan(store, &key::all(table))?.len();
        ensure(rows == consumers.len(), || {
            format!(
                "the {table:?} index has {rows} entries for {} consumers",
                consumers.len()
            )
        })?;
    }
    // Format versions 5 and 6 may delete an expired queue's leases before ending its consumers.
    // That is harmless, because those consumers are already unusable.
    let sweeps_early =
        (EXCHANGES..JOINS).contains(&crate::read::active_version(store).map_err(failed)?);
    let mut waiting = 0;
    let mut attached = BTreeMap::new();
    for (key, value) in &consumers {
        let id = key::last_u64(key).map_err(failed)?;
        let row: Consumer = row::decode(key, value.clone()).map_err(failed)?;
        let sub = row.sub_id();
        let seat = row.seat_id();
        let follows = || row_exists(store, &key::consumer_migration(seat));
        let is_here = view.subs.get(&sub).is_some_and(|its| its.seat == seat.sub);
        let comes = || {
            row_exists(store, &key::consumer_teardown(seat)).and_then(|ends| Ok(ends || follows()?))
        };
        ensure(is_here || comes()?, || {
            format!("consumer {id} has no subscription")
        })?;
        let session = SessionName::stored(&row.session).map_err(failed)?;
        let name = key::consumer_name(row.namespace, session);
        let named = row::get_u64(store, &name).map_err(failed)?;
        ensure(named == Some(id), || {
            format!("the session index maps consumer {id} to {named:?}")
        })?;
        let is_attached = row_exists(store, &key::sub_consumer(seat, id))?;
        ensure(is_attached, || {
            format!("consumer {id} is missing from consumer list {seat:?}")
        })?;
        let waits = row_exists(store, &key::waiting(sub, id))?;
        ensure(waits == (row.free_credit() > 0), || {
            format!(
                "consumer {id} has {} unused credit (prefetch), but its waiting flag is {waits}",
                row.free_credit()
            )
        })?;
        waiting += usize::from(waits);
        if let Some(its) = view.sub_by_seat(seat) {
            *attached.entry(its).or_insert(0) += 1;
        }
        let runs = runs::held_by(store, sub, id, 0, u64::MAX).map_err(failed)?;
        let held: u64 = runs.iter().map(|run| run.count).sum();
        let may_be_swept = sweeps_early && row_exists(store, &key::consumer_teardown(seat))?;
        ensure(
            held == row.outstanding || may_be_swept && held < row.outstanding,
            || {
                format!(
                    "consumer {id}: lease counter is {}, expected {held}",
                    row.outstanding
                )
            },
        )?;
        // Compare the consumer's byte count only under the subscription's current id: messages
        // leased before a seek or purge may already have been deleted.
        if is_here {
            let bytes = runs
                .iter()
                .map(|run| bytes_of(store, sub.queue, run.first, run.end()));
            let bytes = bytes.sum::<Result<u64, _>>().map_err(failed)?;
            ensure(bytes == row.outstanding_bytes, || {
                format!(
                    "consumer {id}: leased byte counter is {}, expected {bytes}",
                    row.outstanding_bytes
                )
            })?;
        }
    }
    let rows = scan(store, &key::all(Table::Waiting))?.len();
    ensure(rows == waiting, || {
        format!("the waiting index has {rows} entries for {waiting} waiting consumers")
    })?;
    for (id, sub) in &view.subs {
        let listed = attached.get(id).copied().unwrap_or(0);
        let waits = scan(store, &key::of_sub(Table::Waiting, *id))?.len();
        let kept = (sub.consumers as usize, sub.waiting as usize);
        ensure(kept == (listed, waits), || {
            format!(
                "{id:?}: consumer counters (attached, waiting) are {kept:?}, expected ({listed}, {waits})"
            )
        })?;
    }
    Ok(())
}

fn row_exists(store: &impl Read, key: &key::Key) -> Result<bool, String> {
    Ok(store.get(key).map_err(failed)?.is_some())
}
