//! Shared helpers for the invariant checks: the decoded queue and subscription rows, and table
//! scans.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::store::{Read, StoreError};
use crate::tables::key::Fields;
use crate::tables::row::{self, Queue, Sub};
use crate::tables::{Key, QueueId, SubId, Table, key};

type Rows = Vec<(Bytes, Bytes)>;

/// The decoded queue and subscription rows, plus the index rows that must exist according to the
/// checks that have already run.
pub(super) struct View {
    pub(super) queues: BTreeMap<QueueId, Queue>,
    pub(super) subs: BTreeMap<SubId, Sub>,
    pub(super) expected: BTreeSet<Vec<u8>>,
}

impl View {
    /// Maps a subscription's permanent id (its seat) to its current id.
    pub(super) fn sub_by_seat(&self, seat: SubId) -> Option<SubId> {
        let sub = self.queues.get(&seat.queue)?.sub_by_seat(seat.sub)?;
        Some(SubId { sub, ..seat })
    }

    pub(super) fn read(store: &impl Read) -> Result<Self, String> {
        let mut view = Self {
            queues: BTreeMap::new(),
            subs: BTreeMap::new(),
            expected: BTreeSet::new(),
        };
        for (key, value) in scan(store, &key::all(Table::Queue))? {
            let id = Fields::of(&key).queue().map_err(failed)?;
            view.queues
                .insert(id, row::decode(&key, value).map_err(failed)?);
        }
        for (key, value) in scan(store, &key::all(Table::Sub))? {
            let id = Fields::of(&key).sub().map_err(failed)?;
            view.subs
                .insert(id, row::decode(&key, value).map_err(failed)?);
        }
        let listed = view.queues.iter().flat_map(|(id, queue)| {
            queue.subs.iter().map(|sub| SubId {
                queue: *id,
                sub: *sub,
            })
        });
        ensure(listed.eq(view.subs.keys().copied()), || {
            "queues list the wrong subscriptions".into()
        })?;
        let seats = view
            .queues
            .values()
            .flat_map(|queue| queue.seats.iter().copied());
        ensure(seats.eq(view.subs.values().map(|sub| sub.seat)), || {
            "a queue and its subscriptions refer to different consumer lists".into()
        })?;
        for (key, value) in scan(store, &key::all(Table::QueueName))? {
            let (queue, _) = row::decode_queue_name_row(&value).map_err(failed)?;
            let id = QueueId {
                namespace: u32::from_be_bytes([key[1], key[2], key[3], key[4]]),
                queue,
            };
            ensure(view.queues.contains_key(&id), || {
                format!("the name index lists missing queue {id:?}")
            })?;
        }
        let names = scan(store, &key::all(Table::QueueName))?.len();
        ensure(names == view.queues.len(), || {
            format!(
                "the name index has {names} entries for {} queues",
                view.queues.len()
            )
        })?;
        let names = scan(store, &key::all(Table::SubName))?.len();
        ensure(names == view.subs.len(), || {
            format!(
                "the name index has {names} entries for {} subscriptions",
                view.subs.len()
            )
        })?;
        Ok(view)
    }
}

pub(super) fn scan(store: &impl Read, prefix: &Key) -> Result<Rows, String> {
    let mut rows = Vec::new();
    let mut from = prefix.to_vec();
    let end = prefix.end();
    while let Some((key, value)) = store.first(&from, &end).map_err(failed)? {
        from = [&key[..], &[0]].concat();
        rows.push((key, value));
    }
    Ok(rows)
}

/// Converts a store error to the text with which a check fails.
pub(super) fn failed(error: StoreError) -> String {
    error.to_string()
}

pub(super) fn ensure(holds: bool, problem: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(problem()) }
}
