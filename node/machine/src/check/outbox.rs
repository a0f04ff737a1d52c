//! Invariant checks for outboxes: their counters and timers, and the bodies that pending copies pin.

use std::collections::BTreeMap;

use super::view::{View, ensure, failed, scan};
use crate::store::Read;
use crate::tables::key::Fields;
use crate::tables::row::{self, Namespace, Outbox, Pin, Unsent};
use crate::tables::{Key, QueueId, Table, key};

pub(super) fn check(store: &impl Read, view: &mut View) -> Result<(), String> {
    let mut pending: BTreeMap<QueueId, (u64, u64)> = BTreeMap::new();
    let mut pins: BTreeMap<(QueueId, u64), u64> = BTreeMap::new();
    for (place, value) in scan(store, &key::all(Table::Outbox))? {
        let (outbox, mut messages): (Outbox, _) = (row::decode(&place, value).map_err(failed)?, 0);
        let place = Key::read(&place).map_err(failed)?;
        view.expected.insert(key::deadline_outbox(outbox.due_ms, outbox.id, &place).to_vec());
        for (key, value) in scan(store, &key::all_pending(outbox.id))? {
            let of: Unsent = row::decode(&key, value).map_err(failed)?;
            let (count, bytes) = (of.lengths.len() as u64, of.bytes(of.lengths.len()));
            let body = store.get(&key::body(of.source(), of.chunk)).map_err(failed)?;
            let has_body = body.is_some_and(|body| body.len() as u64 >= u64::from(of.offset) + bytes);
            ensure(has_body && key::outbox(&of)[..] == place[..], || {
                format!("{of:?} has no body, or is in the wrong outbox")
            })?;
            let sum = pending.entry(of.source()).or_default();
            (*sum, messages) = ((sum.0 + count, sum.1 + bytes), messages + count);
            *pins.entry((of.source(), of.chunk)).or_default() += 1;
        }
        ensure(messages > 0 && messages == outbox.messages, || format!("{outbox:?} has {messages} copies"))?;
    }
    let rows = scan(store, &key::all(Table::Pending))?.len() as u64;
    ensure(rows == pins.values().sum(), || "pending copies have no outbox".into())?;
    for (id, queue) in &view.queues {
        let counted = pending.get(id).copied().unwrap_or_default();
        ensure((queue.pending, queue.pending_bytes) == counted, || {
            format!("{id:?} miscounts its pending copies, which are {counted:?}")
        })?;
    }
    check_pins(store, pins)
}

fn check_pins(store: &impl Read, mut expected: BTreeMap<(QueueId, u64), u64>) -> Result<(), String> {
    let mut pinned: BTreeMap<u32, u64> = BTreeMap::new();
    for (key, value) in scan(store, &key::all(Table::Pin))? {
        let (pin, mut fields): (Pin, _) = (row::decode(&key, value).map_err(failed)?, Fields::of(&key));
        let (chunk, queue) = (fields.u64().map_err(failed)?, fields.queue().map_err(failed)?);
        let has = |key: Key| store.get(&key).map(|row| row.is_some()).map_err(failed);
        let is_orphan = !has(key::chunk(queue, chunk))? && !has(key::garbage_body(queue, chunk))?;
        ensure(
            expected.remove(&(queue, chunk)) == Some(pin.rows) && is_orphan == pin.orphan_bytes.is_some(),
            || format!("{queue:?}: the body at {chunk} has a wrong {pin:?}"),
        )?;
        *pinned.entry(queue.namespace).or_default() += pin.orphan_bytes.unwrap_or(0);
    }
    ensure(expected.is_empty(), || format!("the bodies of pending copies are not pinned: {expected:?}"))?;
    for (key, value) in scan(store, &key::all(Table::Namespace))? {
        let row: Namespace = row::decode(&key, value).map_err(failed)?;
        let counted = pinned.remove(&Fields::of(&key).u32().map_err(failed)?).unwrap_or(0);
        ensure(row.pinned_bytes == counted, || format!("{row:?} pins {counted} bytes"))?;
    }
    ensure(pinned.values().all(|bytes| *bytes == 0), || format!("pinned bytes are not counted: {pinned:?}"))
}

/// How many bodies of a queue's deleted chunks remain for pending copies.
pub(super) fn orphans(store: &impl Read, id: QueueId) -> Result<usize, String> {
    let mut count = 0;
    for (key, value) in scan(store, &key::of_queue(Table::Pin, id))? {
        count += usize::from(row::decode::<Pin>(&key, value).map_err(failed)?.orphan_bytes.is_some());
    }
    Ok(count)
}
