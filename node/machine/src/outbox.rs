//! Stores the copies that cannot be published yet, in order, in one outbox per source queue and target.
//!
//! A pending copy refers to the body of its original instead of duplicating it. A pin keeps that body after
//! its chunk is deleted. `ops/retry_copies.rs` empties the outboxes.

use bytes::Bytes;

use crate::limits::{OUTBOX_RETRY_MS_MAX, OUTBOX_RETRY_MS_MIN, PENDING_BYTES_MAX, PENDING_COPIES_MAX};
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Ids, Outbox, Pin, Queue, Unsent};
use crate::tables::{Blocked, Key, QueueId, key};
use crate::tx::Tx;

/// Whether earlier copies wait for the same target, so that these have to wait behind them.
pub(crate) fn exists<S: Store>(tx: &Tx<'_, S>, of: &Unsent) -> Result<bool, StoreError> {
    Ok(tx.rows.get(&key::outbox(of))?.is_some())
}

/// Appends copies to their outbox. `blocked` matters only for a new outbox.
pub(crate) fn push<S: Store>(tx: &mut Tx<'_, S>, mut of: Unsent, blocked: Blocked) -> Result<(), StoreError> {
    let (place, count) = (key::outbox(&of), of.lengths.len() as u64);
    let mut outbox = match row::get(&tx.rows, &place)? {
        Some(outbox) => outbox,
        None => create(tx, &place, of.target(), blocked)?,
    };
    if let Some(queue) = tx.find_queue(of.source())? {
        queue.pending += count;
        queue.pending_bytes += of.bytes(of.lengths.len());
        of.purges = queue.purges;
    }
    tx.rows.insert(&key::pending(outbox.id, outbox.next), prost::Message::encode_to_vec(&of).into())?;
    outbox.next += 1;
    outbox.messages += count;
    tx.put_message(&place, &outbox)?;
    let pin_key = key::pin(of.source(), of.chunk);
    let pin: Pin = row::get(&tx.rows, &pin_key)?.unwrap_or_default();
    tx.put_message(&pin_key, &Pin { rows: pin.rows + 1, ..pin })
}

fn create<S: Store>(
    tx: &mut Tx<'_, S>,
    place: &Key,
    to: String,
    blocked: Blocked,
) -> Result<Outbox, StoreError> {
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.last_outbox += 1;
    tx.put_message(&key::ids(), &ids)?;
    let mut outbox = Outbox { id: ids.last_outbox, to, since_ms: tx.now_ms, ..Outbox::default() };
    schedule(tx, place, &mut outbox, blocked)?;
    Ok(outbox)
}

/// Sets the next attempt. Waiting as long as the outbox has been blocked doubles the interval each time.
pub(crate) fn schedule<S: Store>(
    tx: &mut Tx<'_, S>,
    place: &Key,
    outbox: &mut Outbox,
    blocked: Blocked,
) -> Result<(), StoreError> {
    let wait_ms = match blocked {
        Blocked::Unspecified => 0,
        _ => tx.now_ms.saturating_sub(outbox.since_ms).clamp(OUTBOX_RETRY_MS_MIN, OUTBOX_RETRY_MS_MAX),
    };
    (outbox.blocked, outbox.due_ms) = (blocked.into(), tx.now_ms.saturating_add(wait_ms));
    tx.rows.insert(&key::deadline_outbox(outbox.due_ms, outbox.id, place), Bytes::new())
}

/// Removes the first `count` copies of a row.
pub(crate) fn remove<S: Store>(
    tx: &mut Tx<'_, S>,
    outbox: &mut Outbox,
    (place, of): (&Key, Unsent),
    count: usize,
) -> Result<(), StoreError> {
    if count == 0 {
        return Ok(());
    }
    (outbox.messages, outbox.since_ms) = (outbox.messages.saturating_sub(count as u64), tx.now_ms);
    if let Some(queue) = tx.find_queue(of.source())? {
        queue.pending = queue.pending.saturating_sub(count as u64);
        queue.pending_bytes = queue.pending_bytes.saturating_sub(of.bytes(count));
    }
    if count < of.lengths.len() {
        return tx.put_message(place, &of.behind(count));
    }
    tx.rows.delete(place)?;
    unpin(tx, of.source(), of.chunk)
}

fn unpin<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId, chunk: u64) -> Result<(), StoreError> {
    let place = key::pin(queue, chunk);
    let pin: Pin = row::get(&tx.rows, &place)?.unwrap_or_default();
    if pin.rows > 1 {
        return tx.put_message(&place, &Pin { rows: pin.rows - 1, ..pin });
    }
    tx.rows.delete(&place)?;
    let Some(bytes) = pin.orphan_bytes else { return Ok(()) };
    let counts = tx.namespace(queue.namespace)?;
    counts.pinned_bytes = counts.pinned_bytes.saturating_sub(bytes);
    tx.rows.forget_body(&key::body(queue, chunk))
}

/// Deletes the body of a deleted chunk, unless pending copies need it.
pub(crate) fn release_body<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: u64,
) -> Result<(), StoreError> {
    let (place, body) = (key::pin(queue, chunk), key::body(queue, chunk));
    // Not counted: entries of earlier versions must touch as many rows as they did.
    let pin = if tx.may_have_pending(queue) { row::get::<Pin>(tx.rows.uncounted(), &place)? } else { None };
    let Some(pin) = pin else { return tx.rows.forget_body(&body) };
    let bytes = tx.rows.get(&body)?.map_or(0, |body| body.len() as u64);
    tx.namespace(queue.namespace)?.pinned_bytes += bytes;
    tx.put_message(&place, &Pin { orphan_bytes: Some(bytes), ..pin })
}

/// Backpressure: refuses a client's publish to a queue with too many pending copies.
pub(crate) fn check_pressure(queue: &Queue) -> Result<(), Refusal> {
    if queue.pending < PENDING_COPIES_MAX && queue.pending_bytes < PENDING_BYTES_MAX {
        return Ok(());
    }
    Err(Refusal::CopiesPending { messages: queue.pending, bytes: queue.pending_bytes })
}
