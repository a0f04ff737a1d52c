//! Reads the parcels (batches of messages) that are waiting to be relayed to other partitions.

use std::ops::Range;

use bytes::Bytes;
use quorate_terms::partitions::bind;

use super::error::ReadError;
use super::rows::queue_row;
use crate::command::{Cargo, Parcel, Relay};
use crate::limits::{DEFINITIONS_IN_TRANSIT_MAX, RELAY_BYTES, RELAY_PARCELS_MAX};
use crate::message::{DELAYED, EXPIRES, KEYED, Message, PRIORITISED};
use crate::reply::{Problem, Refusal, Span};
use crate::split::Role;
use crate::store::{Read, StoreError};
use crate::tables::row::{self, StoredParcel, Transit};
use crate::tables::{Key, QueueId, Table, key};
use crate::versions::{self, JOINS};
use crate::workflows::settings::unsupported_error;
use crate::{lookup, routes, shared};

/// Describes an outbox, in which messages or queue definitions wait to be relayed to other
/// partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outbound {
    /// The outbox's row key, which identifies it within the shard.
    pub key: Bytes,
    /// The namespace's name, without a partition suffix.
    pub namespace: String,
    /// The partition that owns the outbox.
    pub source: u32,
    /// The partition that the outbox's messages are relayed to.
    pub target: u32,
    /// The kind of item that the outbox holds, such as messages or queue definitions.
    pub cargo: Cargo,
    /// The queue that the outbox's messages are for. May be empty, as in [`Relay`].
    pub queue: String,
    /// How many messages or queue definitions the outbox holds.
    pub messages: u64,
}

/// A parcel (a batch of messages) that waits in an outbox to another partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// The relay numbers of the batch's messages. A shard numbers all the messages that it relays
    /// in one increasing sequence.
    pub numbers: Range<u64>,
    /// The partitions that must receive the batch; empty if its queue was deleted.
    pub targets: Range<u32>,
    /// If the relayed item is a queue definition: the queue's name.
    pub queue: String,
}

/// Lists the outboxes in which items wait to be relayed to other partitions. Covers the partition
/// `namespace` if given, or else the whole shard.
pub fn outboxes(store: &impl Read, namespace: Option<&str>) -> Result<Vec<Outbound>, ReadError> {
    let id = namespace
        .map(|name| lookup::namespace(store, name))
        .transpose()?;
    outboxes_in(
        store,
        &id.map_or_else(|| key::all(Table::Transit), key::transits),
    )
}

/// Lists the outboxes to other partitions whose row keys have this prefix.
pub(super) fn outboxes_in(store: &impl Read, all: &Key) -> Result<Vec<Outbound>, ReadError> {
    let mut from = all.clone();
    let mut found = Vec::new();
    let role = Role::read(store)?;
    while let Some((place, value)) = store.first(&from, &all.end())? {
        from = Key::read(&place)?.next();
        if role.ignores(key::namespace_of_transit(&place)?) {
            continue;
        }
        let row: Transit = row::decode(&place, value)?;
        let key = Bytes::copy_from_slice(&place);
        let cargo = row.cargo();
        let Transit {
            namespace,
            source,
            target,
            queue,
            messages,
            ..
        } = row;
        found.push(Outbound {
            key,
            namespace,
            source,
            target,
            cargo,
            queue,
            messages,
        });
    }
    Ok(found)
}

/// Whether this outbox to another partition still holds anything to relay.
pub fn has_outbox(store: &impl Read, outbox: &[u8]) -> Result<bool, StoreError> {
    Ok(store.get(outbox)?.is_some() && !is_moving_between_shards(store, outbox)?)
}

/// Whether this outbox (of batches for another partition) is moving to another shard in a split. If
/// so, it must not be relayed, because this shard may have only some of its batches. If later
/// batches were relayed first, the target would take the earlier ones for duplicates.
fn is_moving_between_shards(store: &impl Read, outbox: &[u8]) -> Result<bool, StoreError> {
    Ok(Role::read(store)?.ignores(key::namespace_of_transit(outbox)?))
}

/// Lists the oldest batches in an outbox to another partition: as many as fit in one `Relay`
/// command. For an outbox of queue definitions, lists all of them.
pub fn waiting(store: &impl Read, outbox: &[u8]) -> Result<Vec<Waiting>, StoreError> {
    waiting_from(store, outbox, 0)
}

/// Lists the batches that wait to be relayed like [`waiting`], but skips those whose first relay
/// number is below `first`.
pub fn waiting_from(
    store: &impl Read,
    outbox: &[u8],
    first: u64,
) -> Result<Vec<Waiting>, StoreError> {
    let place = Key::read(outbox)?;
    let Some(row) = row::get::<Transit>(store, &place)? else {
        return Ok(Vec::new());
    };
    if is_moving_between_shards(store, outbox)? {
        return Ok(Vec::new());
    }
    let queue = QueueId {
        namespace: key::namespace_of_transit(&place)?,
        queue: row.queue_id,
    };
    let is_deleted = row.queue_id != 0 && store.get(&key::queue(queue))?.is_none();
    let is_defining = row.cargo() == Cargo::Definitions;
    let limit = if is_defining {
        DEFINITIONS_IN_TRANSIT_MAX as usize
    } else {
        RELAY_PARCELS_MAX
    };
    let all = key::outbox_batches(&place);
    let mut from = key::transit_order(&place, first);
    let mut found = Vec::new();
    while found.len() < limit
        && let Some((order, _)) = store.first(&from, &all.end())?
    {
        let StoredParcel {
            parcel,
            targets_end,
            queue,
            ..
        } = stored_parcel(store, key::last_u64(&order)?)?;
        let targets = match is_defining {
            true => u32::from(row.source == 0)..targets_end,
            false => row.target..row.target + u32::from(!is_deleted),
        };
        found.push(Waiting {
            numbers: parcel.number..parcel.end(),
            targets,
            queue,
        });
        from = Key::read(&order)?.next();
    }
    Ok(found)
}

pub(super) fn stored_parcel(store: &impl Read, number: u64) -> Result<StoredParcel, StoreError> {
    row::get(store, &key::parcel(number))?
        .ok_or_else(|| StoreError(format!("the parcel {number} is missing")))
}

/// Builds the command that relays these batches to the partition `target`, with as many of them as
/// fit. Batches that have already left the outbox are skipped.
pub fn relay(
    store: &impl Read,
    outbox: &Outbound,
    target: u32,
    numbers: &[u64],
) -> Result<Relay, StoreError> {
    let namespace = key::namespace_of_transit(&outbox.key)?;
    let mut parcels = Vec::new();
    let mut bytes = 0;
    let queue = row::get::<Transit>(store, &Key::read(&outbox.key)?)?.map_or(0, |row| row.queue_id);
    let row = row::get::<row::Queue>(store, &key::queue(QueueId { namespace, queue }))?;
    let row::Partitioning {
        origin, defined, ..
    } = row.and_then(|row| row.partitioning).unwrap_or_default();
    let count = match is_moving_between_shards(store, &outbox.key)? {
        true => 0,
        false => RELAY_PARCELS_MAX,
    };
    for number in numbers.iter().take(count) {
        let Some(stored) = row::get::<StoredParcel>(store, &key::parcel(*number))? else {
            continue;
        };
        bytes += stored
            .parcel
            .lengths
            .iter()
            .map(|length| *length as usize + size_of::<u32>())
            .sum::<usize>();
        if bytes > RELAY_BYTES && !parcels.is_empty() {
            break;
        }
        let messages = shared::read(store, namespace, stored.shared)?;
        let origin = if stored.parcel.is_routed {
            stored.parcel.origin
        } else {
            origin
        };
        parcels.push(Parcel {
            messages,
            origin,
            defined,
            ..stored.parcel
        });
    }
    let source = outbox.source;
    let cargo = outbox.cargo.into();
    let queue = outbox.queue.clone();
    let floor = if outbox.cargo == Cargo::Unplaced {
        oldest_parcel_number(store)?
    } else {
        0
    };
    Ok(Relay {
        namespace: bind(&outbox.namespace, target),
        source,
        cargo,
        queue,
        parcels,
        floor,
        ..Relay::default()
    })
}

fn oldest_parcel_number(store: &impl Read) -> Result<u64, StoreError> {
    let all = key::all(Table::Parcel);
    store
        .first(&all, &all.end())?
        .map_or(Ok(0), |(place, _)| key::last_u64(&place))
}

/// Finds the first batch with a relay number in `span` that is still being relayed to another
/// partition, and returns the key of its outbox. `None` if all have arrived.
pub fn in_transit(store: &impl Read, span: Span) -> Result<Option<Bytes>, StoreError> {
    let found = store.first(&key::parcel(span.first), &key::parcel(span.last).next())?;
    found
        .map(|(place, value)| Ok(row::decode::<StoredParcel>(&place, value)?.outbox))
        .transpose()
}

/// The relay number of a queue's latest definition (its settings and subscriptions). `None` once
/// the definition has reached all partitions.
pub fn defining(
    store: &impl Read,
    namespace: &str,
    queue: &str,
) -> Result<Option<Span>, ReadError> {
    let log = Transit {
        cargo: Cargo::Definitions.into(),
        ..Transit::default()
    };
    let all = waiting(
        store,
        &key::transit(lookup::namespace(store, namespace)?, &log),
    )?;
    let last = all.into_iter().rfind(|one| one.queue == queue);
    Ok(last.map(|one| Span {
        first: one.numbers.start,
        last: one.numbers.start,
    }))
}

/// The number of a queue's partitions; 0 if it is not partitioned.
pub fn partitions(store: &impl Read, namespace: &str, queue: &str) -> Result<u32, ReadError> {
    Ok(lookup::whole_queue(store, namespace, queue)?.1)
}

/// Whether a subscription's other partitions deliver nothing until this one has finished the
/// messages from before the queue was partitioned.
///
/// # Errors
/// The subscription does not exist, or the store failed.
pub fn holds_other_partitions(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    subscription: &str,
) -> Result<bool, ReadError> {
    let (queue, _) = lookup::whole_queue(store, namespace, queue)?;
    let id = lookup::sub(store, queue, subscription)?;
    let sub: row::Sub = row::get(store, &key::sub(id))?.unwrap_or_default();
    Ok(sub.cut != 0 && !sub.is_held)
}

/// The queues that a subject is routed to.
pub fn routed_to(
    store: &impl Read,
    namespace: &str,
    subject: &str,
) -> Result<Vec<String>, ReadError> {
    let found = routes::find(
        store,
        lookup::namespace(store, namespace)?,
        subject,
        &mut Default::default(),
    )?;
    Ok(found
        .unless_stopped(versions::active(store)? >= JOINS)?
        .into_keys()
        .collect())
}

/// Refuses a message if its queue is not in this partition or does not accept the message.
/// `attributes` are the attributes of the message's batch.
pub fn check_target(
    store: &impl Read,
    (namespace, queue): (&str, &str),
    message: &Message,
    attributes: u32,
) -> Result<(), ReadError> {
    let invalid = |field, problem: Problem| Err(Refusal::Invalid { field, problem }.into());
    let (id, count) = lookup::whole_queue(store, namespace, queue)?;
    let settings = queue_row(store, id)?.settings;
    if attributes & PRIORITISED != 0 && !settings.priorities {
        invalid(
            "priority",
            "priorities are not enabled in the queue's settings".into(),
        )
    } else if attributes & (DELAYED | EXPIRES) != 0 && settings.workflow() {
        Err(unsupported_error("queue", "a delayed start or a time to live").into())
    } else if attributes & KEYED == 0 && settings.retain.latest_per_key {
        invalid(
            "key",
            "required, because the queue retains the latest message per key".into(),
        )
    } else if let Some(given) = message
        .partition
        .filter(|given| (2..=*given).contains(&count))
    {
        invalid(
            "partition",
            Problem::NotWithin {
                found: given.into(),
                min: 0,
                max: (count - 1).into(),
            },
        )
    } else {
        Ok(())
    }
}

/// The name of a queue for which this partition has messages waiting to be relayed to partition 0,
/// if there is one.
pub fn awaited_queue(store: &impl Read, namespace: &str) -> Result<Option<String>, ReadError> {
    let mut all = outboxes(store, Some(namespace))?.into_iter();
    Ok(all
        .find(|outbox| outbox.cargo == Cargo::Unplaced)
        .map(|outbox| outbox.queue))
}
