//! Rewrites the rows of release `1b0962f` as rows of format version 1. Only the offline converter
//! uses this.
//!
//! That release had the same tables, except for the keys of [`Table::Held`], fields 19 to 21 of a
//! subscription, and the counters and limits added since.

use bytes::Bytes;
use prost::Message as _;

use crate::digest::Digested;
use crate::limits::{CREDIT_BYTES_MAX, DEATHS_DEFAULT};
use crate::store::{Read, Store, StoreError};
use crate::subs::runs::{Run, State};
use crate::tables::chunk::{self, Chunk};
use crate::tables::key::Fields;
use crate::tables::row::{self, Consumer, Counts, Namespace, Queue, Sub};
use crate::tables::{Key, SubId, Table, key, time};

/// The last fields of a subscription, as stored by the release before format version 1. The current
/// format reuses these protobuf tags for fields of other types.
#[derive(Clone, PartialEq, prost::Message)]
struct OldCounts {
    #[prost(uint64, tag = "19")]
    expired: u64,
    #[prost(uint64, tag = "20")]
    discarded: u64,
    #[prost(uint64, tag = "21")]
    dropped: u64,
}

type Done = Result<(), StoreError>;

/// Converts a state of the pre-version-1 release in place, digest included. Messages, leases,
/// positions and tokens stay as they are.
pub fn upgrade<S: Store>(store: &mut S) -> Done {
    let mut rows = Digested::open(store)?;
    for_each_row(&mut rows, &key::all(Table::Held), |rows, key, value| {
        rows.remove(key, &value)
    })?;
    for_each_row(&mut rows, &key::all(Table::Queue), |rows, key, value| {
        let id = Fields::of(key).queue()?;
        let old = row::decode::<Queue>(key, value)?;
        let subscriptions = old.subs.len() as u64;
        rows.put(
            key,
            Queue {
                first_token: 1,
                seats: old.subs.clone(),
                ..old
            }
            .encode_to_vec()
            .into(),
        )?;
        update_row(
            rows,
            &key::namespace(id.namespace),
            |row: &mut Namespace| row.subscriptions += subscriptions,
        )
    })?;
    for_each_row(&mut rows, &key::all(Table::Consumer), |rows, key, value| {
        let old: Consumer = row::decode(key, value)?;
        update_row(
            rows,
            &key::namespace(old.namespace),
            |row: &mut Namespace| row.consumers += 1,
        )?;
        rows.put(
            key,
            Consumer {
                seat: old.sub,
                credit_bytes: CREDIT_BYTES_MAX,
                ..old
            }
            .encode_to_vec()
            .into(),
        )
    })?;
    for_each_row(&mut rows, &key::all(Table::Sub), upgrade_subscription)?;
    for_each_row(&mut rows, &key::all(Table::Chunk), |rows, key, value| {
        let chunk = Chunk::decode(key, value)?;
        let mut fields = Fields::of(key);
        fields.u64()?;
        let bytes = chunk.bytes(chunk.first, chunk.end());
        update_row(
            rows,
            &key::namespace(fields.queue()?.namespace),
            |row: &mut Namespace| row.bytes += bytes,
        )
    })?;
    rows.finish()
}

fn upgrade_subscription<S: Store>(rows: &mut Digested<'_, S>, key: &Key, value: Bytes) -> Done {
    let id = Fields::of(key).sub()?;
    let now_ms = time::now_ms(rows)?;
    let old: OldCounts = row::decode(key, value.clone())?;
    // Protobuf fields are stored in tag order, so the old format's extra fields are at the end.
    let mut sub: Sub = row::decode(
        key,
        value.slice(..value.len().saturating_sub(old.encoded_len())),
    )?;
    let OldCounts {
        expired,
        discarded,
        dropped,
    } = old;
    sub.counts = Counts {
        expired,
        discarded,
        dropped,
        ..Counts::default()
    };
    // Set `max_deaths` to its default. Some programs create their queues again at every start, and
    // that request is refused unless the stored settings equal the requested ones.
    sub.settings.max_deaths = DEATHS_DEFAULT;
    sub.seat = id.sub;
    sub.paused_ms = if sub.paused { now_ms } else { 0 };
    sub.left_ms = if sub.consumers == 0 { now_ms } else { 0 };
    rows.put(key, sub.encode_to_vec().into())?;
    for_each_row(rows, &key::of_sub(Table::Run, id), |rows, key, value| {
        upgrade_lease(rows, id, &Run::decode(key, value)?)
    })
}

fn upgrade_lease<S: Store>(rows: &mut Digested<'_, S>, sub: SubId, run: &Run) -> Done {
    let State::Leased { consumer, .. } = run.state else {
        return Ok(());
    };
    rows.put(&key::held(sub, consumer, run.first), Bytes::new())?;
    let bytes = chunk::bytes_of(rows, sub.queue, run.first, run.end())?;
    update_row(rows, &key::consumer(consumer), |row: &mut Consumer| {
        row.outstanding_bytes += bytes;
        // The old release had no byte credit, so set it high enough not to stall this consumer.
        row.credit_bytes = row.credit_bytes.max(row.outstanding_bytes + 1);
    })
}

fn for_each_row<S: Store>(
    rows: &mut Digested<'_, S>,
    all: &Key,
    mut visit: impl FnMut(&mut Digested<'_, S>, &Key, Bytes) -> Done,
) -> Done {
    let mut from = all.clone();
    while let Some((key, value)) = rows.first(&from, &all.end())? {
        let key = Key::read(&key)?;
        visit(rows, &key, value)?;
        from = key.next();
    }
    Ok(())
}

fn update_row<S: Store, T: prost::Message + Default>(
    rows: &mut Digested<'_, S>,
    key: &Key,
    change: impl FnOnce(&mut T),
) -> Done {
    let mut row: T = row::get(rows, key)?.unwrap_or_default();
    change(&mut row);
    rows.put(key, row.encode_to_vec().into())
}
