//! Records message traces for queues that enable them: the publisher, each consumer and each
//! outcome.
//!
//! Events are collected as ranges of messages while an entry is applied, and written at its end as
//! one row per queue. A queue keeps its most recent trace rows, up to the configured number of
//! bytes.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;

use super::runs::{Run, State};
use crate::limits::{TRACE_ROW_BYTES, TRACE_ROWS_MIN};
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{Event, Traced};
use crate::tables::{EventKind, Key, QueueId, SubId, Table, key};
use crate::tx::Tx;

fn is_enabled<S: Store>(tx: &mut Tx<'_, S>, queue: QueueId) -> Result<bool, StoreError> {
    Ok(tx
        .find_queue(queue)?
        .as_ref()
        .is_some_and(|queue| queue.settings.trace_bytes > 0))
}

/// Records a trace event for the range of messages `run`. Pass `run` in the state that it had
/// before the event.
pub(crate) fn record<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    kind: EventKind,
    reason: &str,
) -> Result<(), StoreError> {
    if !is_enabled(tx, sub.queue)? {
        return Ok(());
    }
    let mut event = Event {
        kind: kind.into(),
        first_position: run.first,
        count: run.count,
        seat: tx.sub(sub)?.seat,
        user: tx.user_name().into(),
        reason: reason.into(),
        ..Event::default()
    };
    if let State::Leased {
        consumer,
        first_token,
        ..
    } = run.state
    {
        event.consumer = consumer;
        event.first_token = first_token;
        event.attempt = run.attempt;
        event.name = tx
            .find_consumer(consumer)?
            .map_or_else(String::new, |row| row.label.clone());
    }
    tx.traced.push((sub.queue, event));
    Ok(())
}

/// Records a queue-wide trace event for `count` messages from `first_position` on. `producer` is
/// the publishing session, or 0 if there is none.
pub(crate) fn record_for_queue<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    first_position: u64,
    count: u64,
    kind: EventKind,
    producer: u64,
) -> Result<(), StoreError> {
    if count == 0 || !is_enabled(tx, queue)? {
        return Ok(());
    }
    let name = match producer {
        0 => String::new(),
        id => tx
            .find_producer(id)?
            .as_ref()
            .map_or_else(String::new, |row| row.name.clone()),
    };
    let user = tx.user_name().into();
    let event = Event {
        kind: kind.into(),
        first_position,
        count,
        name,
        user,
        ..Event::default()
    };
    tx.traced.push((queue, event));
    Ok(())
}

/// Writes the trace events that this Raft entry has recorded.
pub(crate) fn write<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    let mut of_queues: BTreeMap<QueueId, Vec<Event>> = BTreeMap::new();
    for (queue, event) in std::mem::take(&mut tx.traced) {
        let events = of_queues.entry(queue).or_default();
        match events.last_mut() {
            Some(last) if event.continues(last) => last.count += event.count,
            _ => events.push(event),
        }
    }
    let until = tx.row_limit(TRACE_ROWS_MIN);
    for (queue, events) in of_queues {
        // The queue may have been deleted, or its tracing turned off.
        if !is_enabled(tx, queue)? {
            continue;
        }
        let mut part = Vec::new();
        let mut bytes = 0;
        for event in events {
            bytes += event.encoded_len();
            part.push(event);
            if bytes >= TRACE_ROW_BYTES {
                put_trace_row(tx, queue, std::mem::take(&mut part))?;
                bytes = 0;
            }
        }
        if !part.is_empty() {
            put_trace_row(tx, queue, part)?;
        }
        // The work budget may not suffice to trim every queue's trace to its size limit, so leave
        // the rest to ticks.
        if !trim(tx, queue, until)? {
            tx.rows.put(&key::garbage_trace(queue), Bytes::new())?;
        }
    }
    Ok(())
}

fn put_trace_row<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    events: Vec<Event>,
) -> Result<(), StoreError> {
    let time_ms = tx.now_ms;
    let queue = tx.queue(id)?;
    let row = Traced {
        time_ms,
        next_position: queue.next_position,
        events,
    }
    .encode_to_vec();
    queue.traced_last = queue.traced_last.saturating_add(1);
    queue.traced_bytes = queue.traced_bytes.saturating_add(row.len() as u64);
    let number = queue.traced_last;
    tx.rows.insert(&key::trace(id, number), row.into())
}

/// Removes a queue's oldest trace rows while the trace exceeds its limit, within the work budget.
/// Returns true if it is now within the limit.
pub(crate) fn trim<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    until: u64,
) -> Result<bool, StoreError> {
    let all = key::of_queue(Table::Trace, id);
    loop {
        let Some(queue) = tx.find_queue(id)? else {
            return Ok(true); // the queue's own sweep deletes everything
        };
        if queue.traced_bytes <= queue.settings.trace_bytes {
            return Ok(true);
        }
        if tx.rows.touched() >= until {
            return Ok(false);
        }
        let Some((row, value)) = tx.rows.first(&all, &all.end())? else {
            return Err(StoreError(format!(
                "{id:?} has a nonzero trace counter but no trace record"
            )));
        };
        tx.rows.remove(&Key::read(&row)?, &value)?;
        let queue = tx.queue(id)?;
        queue.traced_bytes = queue.traced_bytes.saturating_sub(value.len() as u64);
    }
}
