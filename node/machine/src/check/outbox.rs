//! Invariant checks for the counters and timers of outboxes, and for the reference counts of
//! message bodies.

use std::collections::BTreeMap;

use twox_hash::XxHash3_64;

use super::view::{View, ensure, failed, scan};
use crate::shared;
use crate::store::Read;
use crate::tables::key::Fields;
use crate::tables::row::{self, Link, Namespace, Outbox, Pin, Unsent};
use crate::tables::{Key, QueueId, Table, key};

pub(super) fn check(store: &impl Read, view: &mut View) -> Result<(), String> {
    let mut pending: BTreeMap<QueueId, (u64, u64, u64)> = BTreeMap::new();
    let mut pins: BTreeMap<(QueueId, u64), u64> = BTreeMap::new();
    let mut outboxes: BTreeMap<QueueId, u64> = BTreeMap::new();
    for (place, value) in scan(store, &key::all(Table::Outbox))? {
        let outbox: Outbox = row::decode(&place, value).map_err(failed)?;
        let mut messages = 0;
        let place = Key::read(&place).map_err(failed)?;
        *outboxes
            .entry(key::source_of_outbox(&place).map_err(failed)?)
            .or_default() += 1;
        view.expected
            .insert(key::deadline_outbox(outbox.due_ms, outbox.id, &place).to_vec());
        for (key, value) in scan(store, &key::all_pending(outbox.id))? {
            let of: Unsent = row::decode(&key, value).map_err(failed)?;
            let count = of.count() as u64;
            let bytes = of.bytes(of.count());
            let (queue, first) = of.body_key();
            let body = store.get(&key::body(queue, first)).map_err(failed)?;
            let body = body
                .map(|body| shared::with_shared_body(store, queue, first, body))
                .transpose()
                .map_err(failed)?;
            let size = body.map(|body| crate::compression::plain_bytes(&body) as u64);
            let has_body =
                size.is_some_and(|size| of.staged != 0 || size >= u64::from(of.offset) + bytes);
            ensure(has_body && key::outbox(&of)[..] == place[..], || {
                format!("{of:?} has no body, or is in the wrong outbox")
            })?;
            let sum = pending.entry(of.source()).or_default();
            let inbound = if of.is_inbound() { count } else { 0 };
            *sum = (sum.0 + count, sum.1 + bytes, sum.2 + inbound);
            messages += count;
            *pins.entry(of.body_key()).or_default() += 1;
        }
        ensure(messages > 0 && messages == outbox.messages, || {
            format!("{outbox:?} has {messages} copies")
        })?;
    }
    let rows = scan(store, &key::all(Table::Pending))?.len() as u64;
    ensure(rows == pins.values().sum::<u64>(), || {
        "pending copies have no outbox".into()
    })?;
    for (id, queue) in &view.queues {
        let counted = pending.get(id).copied().unwrap_or_default();
        ensure(
            (queue.pending, queue.pending_bytes, queue.inbound) == counted,
            || format!("{id:?} miscounts its pending copies, which are {counted:?}"),
        )?;
        let counted = outboxes.get(id).copied().unwrap_or(0);
        ensure(queue.outboxes == counted, || {
            format!("{id:?} miscounts its {counted} outboxes")
        })?;
    }
    for (key, value) in scan(store, &key::all(Table::Namespace))? {
        let row: Namespace = row::decode(&key, value).map_err(failed)?;
        let id = Fields::of(&key).u32().map_err(failed)?;
        let inbound: u64 = pending
            .iter()
            .filter(|(queue, _)| queue.namespace == id)
            .map(|(_, sum)| sum.2)
            .sum();
        ensure(row.inbound == inbound, || {
            format!("{row:?} has {inbound} blocked copies of publishes")
        })?;
    }
    super::transit::check_outboxes(store, &mut pins)?;
    check_shared_bodies(store, &mut pins)?;
    check_pins(store, pins)
}

/// Checks the message bodies that several queues share. Also adds each reference from a chunk or an
/// unfinished fan-out to the expected reference counts in `pins`.
fn check_shared_bodies(
    store: &impl Read,
    pins: &mut BTreeMap<(QueueId, u64), u64>,
) -> Result<(), String> {
    for (key, value) in scan(store, &key::all(Table::Link))? {
        let link: Link = row::decode(&key, value).map_err(failed)?;
        let (queue, first) = parse_body_key(&key)?;
        let body = shared::read(store, queue.namespace, link.shared).map_err(failed)?;
        let has_rest = store
            .get(&key::body(queue, first))
            .map_err(failed)?
            .is_some();
        ensure(has_rest && body.len() == link.bytes as usize, || {
            format!("{queue:?} has a stray {link:?}")
        })?;
        *pins
            .entry((QueueId::shared(queue.namespace), link.shared))
            .or_default() += 1;
    }
    for (key, body) in scan(store, &key::all(Table::Body))? {
        let (queue, id) = parse_body_key(&key)?;
        if queue != QueueId::shared(queue.namespace) {
            continue;
        }
        let pin: Pin = row::get(store, &key::pin(queue, id))
            .map_err(failed)?
            .unwrap_or_default();
        ensure(
            (pin.hash, pin.orphan_bytes) == (XxHash3_64::oneshot(&body), Some(body.len() as u64)),
            || format!("the shared body {id} does not match its {pin:?}"),
        )?;
        pin.holds
            .into_iter()
            .for_each(|held| *pins.entry((queue, held)).or_default() += 1);
    }
    Ok(())
}

fn parse_body_key(key: &[u8]) -> Result<(QueueId, u64), String> {
    let mut fields = Fields::of(key);
    let first = fields.u64().map_err(failed)?;
    Ok((fields.queue().map_err(failed)?, first))
}

fn check_pins(
    store: &impl Read,
    mut expected: BTreeMap<(QueueId, u64), u64>,
) -> Result<(), String> {
    let mut pinned: BTreeMap<u32, u64> = BTreeMap::new();
    for (key, value) in scan(store, &key::all(Table::Pin))? {
        let pin: Pin = row::decode(&key, value).map_err(failed)?;
        let (queue, chunk) = parse_body_key(&key)?;
        let has = |key: Key| store.get(&key).map(|row| row.is_some()).map_err(failed);
        let is_orphan = !has(key::chunk(queue, chunk))? && !has(key::garbage_body(queue, chunk))?;
        ensure(
            expected.remove(&(queue, chunk)) == Some(pin.rows)
                && is_orphan == pin.orphan_bytes.is_some(),
            || format!("{queue:?}: the body at {chunk} has a wrong {pin:?}"),
        )?;
        *pinned.entry(queue.namespace).or_default() += pin.orphan_bytes.unwrap_or(0);
    }
    ensure(expected.is_empty(), || {
        format!("the bodies of pending copies are not pinned: {expected:?}")
    })?;
    for (key, value) in scan(store, &key::all(Table::Namespace))? {
        let row: Namespace = row::decode(&key, value).map_err(failed)?;
        let counted = pinned
            .remove(&Fields::of(&key).u32().map_err(failed)?)
            .unwrap_or(0);
        ensure(row.pinned_bytes == counted, || {
            format!("{row:?} pins {counted} bytes")
        })?;
    }
    ensure(pinned.values().all(|bytes| *bytes == 0), || {
        format!("pinned bytes are not counted: {pinned:?}")
    })
}

/// Counts a queue's orphaned message bodies. A body is orphaned if its chunk is deleted, but a dead
/// letter or other copy that is not published yet still needs it.
pub(super) fn count_orphan_bodies(store: &impl Read, id: QueueId) -> Result<usize, String> {
    let mut count = 0;
    for (key, value) in scan(store, &key::of_queue(Table::Pin, id))? {
        count += usize::from(
            row::decode::<Pin>(&key, value)
                .map_err(failed)?
                .orphan_bytes
                .is_some(),
        );
    }
    Ok(count)
}
