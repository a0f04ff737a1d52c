//! Body rows that several queues share, with reference counts.
//!
//! A large body that an exchange sends to several queues is stored once. Each queue stores the rest
//! of the message as a chunk of its own, with a link to the body. If a fan-out takes several Raft
//! entries, its messages wait in such a row too.

use bytes::Bytes;
use prost::Message as _;
use twox_hash::XxHash3_64;

use crate::compression::plain_bytes;
use crate::log::compact;
use crate::message::Message;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Ids, Link, Pin};
use crate::tables::{QueueId, key};
use crate::tx::Tx;

/// Stores bytes in a reference-counted row, with one reference that the caller has to [`release`].
/// `holds` lists the ids of other shared rows, and the new row takes a reference to each of them.
pub(crate) fn create<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    bytes: Bytes,
    holds: Vec<u64>,
) -> Result<u64, StoreError> {
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.last_shared += 1;
    tx.put_message(&key::ids(), &ids)?;
    let place = QueueId::shared(namespace);
    let length = bytes.len() as u64;
    holds.iter().try_for_each(|held| pin(tx, (place, *held)))?;
    let row = Pin {
        rows: 1,
        orphan_bytes: Some(length),
        hash: XxHash3_64::oneshot(&bytes),
        holds,
    };
    tx.rows.insert(
        &key::pin(place, ids.last_shared),
        row.encode_to_vec().into(),
    )?;
    tx.rows.insert(&key::body(place, ids.last_shared), bytes)?;
    tx.namespace(namespace)?.pinned_bytes += length;
    Ok(ids.last_shared)
}

/// Removes one reference to a row that [`create`] made.
pub(crate) fn release<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    id: u64,
) -> Result<(), StoreError> {
    unpin(tx, (QueueId::shared(namespace), id))
}

/// Adds a reference to a row of message bodies, which keeps it from being deleted. The row may be
/// shared among queues, or belong to one stored batch.
pub(crate) fn pin<S: Store>(
    tx: &mut Tx<'_, S>,
    (queue, first): (QueueId, u64),
) -> Result<(), StoreError> {
    let place = key::pin(queue, first);
    let pin: Pin = row::get(&tx.rows, &place)?.unwrap_or_default();
    tx.put_message(
        &place,
        &Pin {
            rows: pin.rows + 1,
            ..pin
        },
    )
}

/// Removes a reference to a row of message bodies. Removing the last reference deletes the row,
/// unless the chunk (stored batch) that owns the row still exists.
pub(crate) fn unpin<S: Store>(
    tx: &mut Tx<'_, S>,
    (queue, first): (QueueId, u64),
) -> Result<(), StoreError> {
    let place = key::pin(queue, first);
    let pin: Pin = row::get(&tx.rows, &place)?.unwrap_or_default();
    if pin.rows > 1 {
        return tx.put_message(
            &place,
            &Pin {
                rows: pin.rows - 1,
                ..pin
            },
        );
    }
    tx.rows.delete(&place)?;
    let Some(bytes) = pin.orphan_bytes else {
        return compact::after_unpin(tx, queue, first);
    };
    delete_body(tx, queue, first)?;
    let counts = tx.namespace(queue.namespace)?;
    counts.pinned_bytes = counts.pinned_bytes.saturating_sub(bytes);
    pin.holds
        .into_iter()
        .try_for_each(|held| release(tx, queue.namespace, held))
}

/// Deletes the message bodies of a deleted chunk (stored batch), unless pending dead letters or
/// other copies need them.
pub(crate) fn release_body<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: u64,
) -> Result<(), StoreError> {
    let place = key::pin(queue, chunk);
    // This read is not charged to the work budget, so that Raft entries of earlier versions keep
    // their cost.
    let pin = if tx.may_have_pending(queue) {
        row::get::<Pin>(tx.rows.uncharged_store(), &place)?
    } else {
        None
    };
    let Some(pin) = pin else {
        return delete_body(tx, queue, chunk);
    };
    let bytes = tx
        .rows
        .get(&key::body(queue, chunk))?
        .map_or(0, |body| plain_bytes(&body) as u64);
    tx.namespace(queue.namespace)?.pinned_bytes += bytes;
    tx.put_message(
        &place,
        &Pin {
            orphan_bytes: Some(bytes),
            ..pin
        },
    )
}

fn delete_body<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId, first: u64) -> Result<(), StoreError> {
    if let Some(link) = link_of(tx, queue, first)? {
        tx.rows.delete(&key::link(queue, first))?;
        release(tx, queue.namespace, link.shared)?;
    }
    tx.rows.forget_body(&key::body(queue, first))
}

/// Links a newly stored message to the reference-counted row that holds its body for several
/// queues.
pub(crate) fn link<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    first: u64,
    link: Link,
) -> Result<(), StoreError> {
    tx.rows
        .insert(&key::link(queue, first), link.encode_to_vec().into())?;
    pin(tx, (QueueId::shared(queue.namespace), link.shared))
}

/// A stored message's link to a body that several queues share, if any. The read is not charged to
/// the work budget, so that Raft entries of earlier versions keep their cost.
pub(crate) fn link_of<S: Store>(
    tx: &Tx<'_, S>,
    queue: QueueId,
    first: u64,
) -> Result<Option<Link>, StoreError> {
    if tx.may_have_links(queue.namespace) {
        row::get(tx.rows.uncharged_store(), &key::link(queue, first))
    } else {
        Ok(None)
    }
}

pub(crate) fn read(rows: &impl Read, namespace: u32, id: u64) -> Result<Bytes, StoreError> {
    let found = rows.get(&key::body(QueueId::shared(namespace), id))?;
    found.ok_or_else(|| StoreError(format!("the shared message body {id} is missing")))
}

/// Returns a stored batch's bytes, completed with the body that it shares with other queues, if
/// any.
pub(crate) fn with_shared_body(
    rows: &impl Read,
    queue: QueueId,
    first: u64,
    stored: Bytes,
) -> Result<Bytes, StoreError> {
    let Some(link) = row::get::<Link>(rows, &key::link(queue, first))? else {
        return Ok(stored);
    };
    let rest: Message = row::decode(&key::body(queue, first), stored)?;
    Ok(Message {
        body: read(rows, queue.namespace, link.shared)?,
        ..rest
    }
    .encode_to_vec()
    .into())
}
