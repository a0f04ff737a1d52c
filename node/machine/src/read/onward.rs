//! Tracks relayed batches (parcels) whose messages the receiving partition has passed on to further
//! partitions.

use std::ops::Range;

use super::error::ReadError;
use super::transit::outboxes;
use crate::command::{AvoidPartitions, Cargo, Relay};
use crate::limits::ONWARD_QUESTION_MAX;
use crate::lookup;
use crate::names::Name;
use crate::reply::Span;
use crate::store::{Read, StoreError};
use crate::tables::row::{self, Relayed, StoredParcel, Via};
use crate::tables::{Key, key};

/// Lists the batches in an outbox to another partition, each by the relay number of its first
/// message. Returns at most `ONWARD_QUESTION_MAX` that start in `range`. Runs in the source
/// partition.
pub fn parcel_numbers(
    store: &impl Read,
    outbox: &[u8],
    range: Range<u64>,
) -> Result<Vec<u64>, StoreError> {
    let place = Key::read(outbox)?;
    let end = key::transit_order(&place, range.end);
    let mut from = key::transit_order(&place, range.start);
    let mut found = Vec::new();
    while found.len() < ONWARD_QUESTION_MAX
        && let Some((order, _)) = store.first(&from, &end)?
    {
        found.push(key::last_u64(&order)?);
        from = Key::read(&order)?.next();
    }
    Ok(found)
}

/// The relay number of the first batch at or after `from` in an outbox to another partition.
pub fn first_parcel(
    store: &impl Read,
    outbox: &[u8],
    from: u64,
) -> Result<Option<u64>, StoreError> {
    let place = Key::read(outbox)?;
    let first = store.first(
        &key::transit_order(&place, from),
        &key::outbox_batches(&place).end(),
    )?;
    first.map(|(order, _)| key::last_u64(&order)).transpose()
}

/// Finds where the messages of the outgoing batch `number` came from, if they were received from
/// another partition. Returns that partition, and the relay number under which the messages
/// arrived.
pub fn made_of(store: &impl Read, number: u64) -> Result<Option<(u32, u64)>, StoreError> {
    let stored = row::get::<StoredParcel>(store, &key::parcel(number))?;
    Ok(stored
        .and_then(|stored| stored.via)
        .map(|via| (via.source, via.number)))
}

/// A batch received from another partition, some of whose messages are still being passed on to
/// their final partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Onward {
    /// The relay number of the batch's first message in its source partition.
    pub parcel: u64,
    /// The relay numbers, in this shard, of some of the batch's messages that have not reached
    /// their final partition.
    pub span: Span,
}

/// Finds the batches among `parcels` whose messages this partition is still passing on to further
/// partitions. Runs in the partition that received those batches from `outbox`.
pub fn onward(
    store: &impl Read,
    outbox: &Relay,
    parcels: &[u64],
) -> Result<Vec<Onward>, ReadError> {
    let namespace = lookup::namespace(store, &outbox.namespace)?;
    let earlier = legacy_relay_progress(store, namespace, outbox)?;
    let mut found = Vec::new();
    for parcel in parcels.iter().copied().take(ONWARD_QUESTION_MAX) {
        let all = key::passed_on_batches(
            namespace,
            Via {
                source: outbox.source,
                number: parcel,
            },
        );
        let first = store
            .first(&all, &all.end())?
            .map(|(place, _)| key::last_u64(&place))
            .transpose()?;
        let span = first.map(|first| Span { first, last: first });
        let span = span.or_else(|| {
            earlier
                .as_ref()
                .filter(|marker| parcel < marker.next)?
                .onward
        });
        found.extend(span.map(|span| Onward { parcel, span }));
    }
    Ok(found)
}

/// Reads how versions before 7 tracked the messages that this partition passed on: in one record
/// per source outbox, instead of one per batch. Returns the record only if some of its messages
/// have not reached their final partition.
fn legacy_relay_progress(
    store: &impl Read,
    namespace: u32,
    outbox: &Relay,
) -> Result<Option<Relayed>, ReadError> {
    let Ok(name) = Name::queue("queue", &outbox.queue) else {
        return Ok(None);
    };
    let Some(queue) = lookup::find_queue(store, namespace, name)? else {
        return Ok(None);
    };
    let marker: Option<Relayed> =
        row::get(store, &key::relayed(queue, outbox.source, Cargo::Unplaced))?;
    let Some(span) = marker.as_ref().and_then(|marker| marker.onward) else {
        return Ok(None);
    };
    // If the source partition is in this shard too, the range of relay numbers may include the
    // source's own outgoing batches. Ignore those batches: they are waiting for the result of this
    // query.
    for placed in outboxes(store, Some(&outbox.namespace))?
        .iter()
        .filter(|it| it.queue == outbox.queue)
    {
        if let Some(&first) = parcel_numbers(store, &placed.key, span.first..span.last + 1)?.first()
        {
            return Ok(marker.map(|marker| Relayed {
                onward: Some(Span { first, last: first }),
                ..marker
            }));
        }
    }
    Ok(None)
}

/// The partitions of a namespace that are skipped when a message has no key.
pub fn avoided(store: &impl Read, namespace: &str) -> Result<Vec<u32>, ReadError> {
    let place = key::avoided(lookup::namespace(store, namespace)?);
    Ok(row::get::<AvoidPartitions>(store, &place)?
        .unwrap_or_default()
        .partitions)
}
