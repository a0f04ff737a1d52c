//! Row lookups shared by the queries.

use prost::Message;

use super::error::ReadError;
use crate::lookup;
use crate::reply::{Problem, Refusal};
use crate::store::{Read, StoreError};
use crate::tables::key::last_u64;
use crate::tables::row::{self, Consumer, Queue, Sub};
use crate::tables::{Key, QueueId, SubId, key};

/// Looks up a subscription by name. Returns its id, its queue's row and its own row.
pub(super) fn find(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    sub: &str,
) -> Result<(SubId, Queue, Sub), ReadError> {
    let id = lookup::queue(store, namespace, queue)?;
    let sub = lookup::sub(store, id, sub)?;
    Ok((sub, queue_row(store, id)?, sub_row(store, sub)?))
}

pub(super) fn queue_row(store: &impl Read, id: QueueId) -> Result<Queue, StoreError> {
    row::get(store, &key::queue(id))?.ok_or_else(|| StoreError(format!("{id:?} has no record")))
}

pub(super) fn sub_row(store: &impl Read, id: SubId) -> Result<Sub, StoreError> {
    row::get(store, &key::sub(id))?.ok_or_else(|| StoreError(format!("{id:?} has no record")))
}

/// The current id of a consumer's subscription; `None` if the subscription was deleted, in which
/// case the consumer is about to end.
pub(super) fn current_sub(
    store: &impl Read,
    consumer: &Consumer,
) -> Result<Option<SubId>, StoreError> {
    let sub = consumer.sub_id();
    let seat = consumer.seat_id();
    if store.get(&key::sub(sub))?.is_some() {
        return Ok(Some(sub));
    }
    let queue: Option<Queue> = row::get(store, &key::queue(sub.queue))?;
    Ok(queue
        .and_then(|queue| queue.sub_by_seat(seat.sub))
        .map(|sub| SubId { sub, ..seat }))
}

/// The key at which a listing continues after the name `after`, or the first key of the listing if
/// `after` is empty.
pub(super) fn key_after(all: &Key, after: &str, bytes_max: usize) -> Result<Key, Refusal> {
    let problem = || Problem::Over {
        found: after.len() as u64,
        limit: bytes_max as u64,
        unit: "bytes",
    };
    let invalid = || Refusal::Invalid {
        field: "after",
        problem: problem(),
    };
    if after.is_empty() {
        return Ok(all.clone());
    }
    let last = if after.len() <= bytes_max {
        all.with_suffix(after)
    } else {
        None
    };
    Ok(last.ok_or_else(invalid)?.next())
}

/// Binary search over the numbered rows under the key prefix `all`: returns the first number for
/// which `is_true` fails. The numbers must have no gaps, and `is_true` must also fail for every
/// later row.
pub(super) fn partition_point<T: Message + Default>(
    store: &impl Read,
    all: &Key,
    key: impl Fn(u64) -> Key,
    is_true: impl Fn(&T) -> bool,
) -> Result<u64, StoreError> {
    let (Some((first, _)), Some((last, _))) =
        (store.first(all, &all.end())?, store.last(all, &all.end())?)
    else {
        return Ok(0);
    };
    let mut low = last_u64(&first)?;
    let mut high = last_u64(&last)?.saturating_add(1);
    while low < high {
        let middle = low + (high - low) / 2;
        match row::get(store, &key(middle))?.is_some_and(|row: T| is_true(&row)) {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    Ok(low)
}
