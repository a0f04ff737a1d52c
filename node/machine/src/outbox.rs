//! Stores dead letters and other message copies that cannot be published yet. They wait in order,
//! in one outbox per source queue and target.
//!
//! A waiting copy refers to the original message's body instead of duplicating it. A pin (reference
//! count) keeps that body after its chunk is deleted. `ops/routing/retry_copies.rs` empties the
//! outboxes.

use bytes::Bytes;

use crate::limits::{
    OUTBOX_RETRY_MS_MAX, OUTBOX_RETRY_MS_MIN, OUTBOXES_AT_FULL_RATE, PENDING_BYTES_MAX,
    PENDING_COPIES_MAX,
};
use crate::reply::Refusal;
use crate::shared;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Ids, Outbox, Queue, Unsent};
use crate::tables::{Blocked, Key, QueueId, key};
use crate::tx::Tx;
use crate::versions::OUTBOXES;

/// Whether the source queue and target of the copies in `of` already have an outbox. If so, earlier
/// copies are blocked there, and the new ones must wait behind them.
pub(crate) fn exists<S: Store>(tx: &Tx<'_, S>, of: &Unsent) -> Result<bool, StoreError> {
    Ok(tx.rows.get(&key::outbox(of))?.is_some())
}

/// Whether deleting a queue now could discard its dead letters or forwarded copies.
pub(crate) fn has_pending_copies<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
) -> Result<bool, StoreError> {
    let Queue {
        pending, inbound, ..
    } = *tx.queue(id)?;
    Ok(tx.version >= OUTBOXES
        && (pending > inbound || tx.unsent.iter().any(|one| one.source() == id)))
}

/// Appends dead letters or other copies to the outbox for their source and target, to be retried
/// later. `blocked` says why the copies cannot be published now. It is used only if this call
/// creates the outbox.
pub(crate) fn push<S: Store>(
    tx: &mut Tx<'_, S>,
    mut of: Unsent,
    blocked: Blocked,
) -> Result<(), StoreError> {
    let place = key::outbox(&of);
    let count = of.count() as u64;
    let mut outbox = match row::get(&tx.rows, &place)? {
        Some(outbox) => outbox,
        None => create(tx, &place, &of, blocked)?,
    };
    let inbound = if of.is_inbound() { count } else { 0 };
    if let Some(queue) = tx.find_queue(of.source())? {
        queue.pending += count;
        queue.pending_bytes += of.bytes(of.count());
        queue.inbound += inbound;
        of.purges = queue.purges;
    }
    tx.namespace(of.namespace)?.inbound += inbound;
    tx.rows.insert(
        &key::pending(outbox.id, outbox.next),
        prost::Message::encode_to_vec(&of).into(),
    )?;
    outbox.next += 1;
    outbox.messages += count;
    tx.put_message(&place, &outbox)?;
    shared::pin(tx, of.body_key())
}

fn create<S: Store>(
    tx: &mut Tx<'_, S>,
    place: &Key,
    of: &Unsent,
    blocked: Blocked,
) -> Result<Outbox, StoreError> {
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.last_outbox += 1;
    tx.put_message(&key::ids(), &ids)?;
    if let Some(queue) = tx.find_queue(of.source())? {
        queue.outboxes += 1;
    }
    let mut outbox = Outbox {
        id: ids.last_outbox,
        to: of.describe_target(),
        since_ms: tx.now_ms,
        ..Outbox::default()
    };
    schedule(tx, place, &mut outbox, blocked)?;
    Ok(outbox)
}

/// Deletes an empty outbox.
pub(crate) fn delete<S: Store>(tx: &mut Tx<'_, S>, place: &Key) -> Result<(), StoreError> {
    if let Some(queue) = tx.find_queue(key::source_of_outbox(place)?)? {
        queue.outboxes = queue.outboxes.saturating_sub(1);
        if queue.outboxes == 0 {
            queue.class_headers.clear();
        }
    }
    tx.rows.delete(place)
}

/// Schedules the next retry of a blocked outbox. The wait is as long as the outbox has been blocked
/// so far, so the interval doubles each time.
pub(crate) fn schedule<S: Store>(
    tx: &mut Tx<'_, S>,
    place: &Key,
    outbox: &mut Outbox,
    blocked: Blocked,
) -> Result<(), StoreError> {
    let wait_ms = match blocked {
        Blocked::Unspecified => 0,
        _ => tx
            .now_ms
            .saturating_sub(outbox.since_ms)
            .clamp(OUTBOX_RETRY_MS_MIN, OUTBOX_RETRY_MS_MAX),
    };
    let outboxes = tx
        .find_queue(key::source_of_outbox(place)?)?
        .as_ref()
        .map_or(1, |queue| queue.outboxes);
    let wait_ms = wait_ms * outboxes.div_ceil(OUTBOXES_AT_FULL_RATE);
    outbox.blocked = blocked.into();
    outbox.due_ms = tx.now_ms.saturating_add(wait_ms);
    tx.rows.insert(
        &key::deadline_outbox(outbox.due_ms, outbox.id, place),
        Bytes::new(),
    )
}

/// Removes the first `count` pending message copies from one row of an outbox.
pub(crate) fn remove<S: Store>(
    tx: &mut Tx<'_, S>,
    outbox: &mut Outbox,
    place: &Key,
    of: Unsent,
    count: usize,
) -> Result<(), StoreError> {
    if count == 0 {
        return Ok(());
    }
    outbox.messages = outbox.messages.saturating_sub(count as u64);
    outbox.since_ms = tx.now_ms;
    let inbound = if of.is_inbound() { count as u64 } else { 0 };
    let counts = tx.namespace(of.namespace)?;
    counts.inbound = counts.inbound.saturating_sub(inbound);
    if let Some(queue) = tx.find_queue(of.source())? {
        queue.inbound = queue.inbound.saturating_sub(inbound);
        queue.pending = queue.pending.saturating_sub(count as u64);
        queue.pending_bytes = queue.pending_bytes.saturating_sub(of.bytes(count));
    }
    if count < of.count() {
        return tx.put_message(place, &of.skip_first(count));
    }
    tx.rows.delete(place)?;
    shared::unpin(tx, of.body_key())
}

/// Applies backpressure to a client's publish. The publish is refused if too many of the queue's
/// dead letters and other copies wait for their targets. It is also refused if it would overtake
/// copies that wait for space in this queue.
pub(crate) fn check_backpressure(queue: &Queue) -> Result<(), Refusal> {
    if queue.inbound == 0 && !is_full(queue) {
        return Ok(());
    }
    Err(Refusal::CopiesPending {
        messages: queue.pending,
        bytes: queue.pending_bytes,
    })
}

/// Whether too many of the queue's dead letters and other copies wait for their targets.
pub(crate) fn is_full(queue: &Queue) -> bool {
    queue.pending.saturating_sub(queue.inbound) >= PENDING_COPIES_MAX
        || queue.pending_bytes >= PENDING_BYTES_MAX
}
