//! Reads a message's trace: the recorded events of its lifecycle.

use std::collections::BTreeMap;

use super::error::ReadError;
use super::rows::{partition_point, queue_row, sub_row};
use crate::limits::{PAGE_MAX, PEEK_ROWS_MAX, TRACE_READ_BYTES_MAX};
use crate::lookup;
use crate::reply::Refusal;
use crate::store::{Read, StoreError};
use crate::tables::key::last_u64;
use crate::tables::row::{self, Event, Traced};
use crate::tables::{EventKind, Key, QueueId, Table, key};

/// A message's events in its queue's trace, in chronological order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// The message's lifecycle events, oldest first.
    pub events: Vec<TraceEvent>,
    /// The trace row at which the next page starts, or 0 if this is the last page.
    pub next: u64,
}

/// One event in a message's lifecycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceEvent {
    /// When the event happened, in replicated time.
    pub time_ms: u64,
    /// What happened to the message.
    pub kind: EventKind,
    /// The subscription in which the event happened. Empty if that subscription was deleted, or for
    /// a publish or a purge, which affect all subscriptions.
    pub subscription: String,
    /// The consumer that holds or held the message; 0 if the event involves no lease.
    pub consumer: u64,
    /// The token of the consumer's lease.
    pub token: u64,
    /// The number of the delivery attempt that the event belongs to.
    pub attempt: u32,
    /// The consumer's label, or the name of the producer session that published the message.
    pub name: String,
    /// The user whose command caused the event; empty if there are no users or a timer caused it.
    pub user: String,
    /// Why the message failed or was parked, if a reason was given.
    pub reason: String,
}

/// Reads a message's events, starting at trace row `from` (0 means the first). Refused if the queue
/// keeps no trace, or never had that position.
pub fn trace(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    position: u64,
    from: u64,
) -> Result<Trace, ReadError> {
    let id = lookup::queue(store, namespace, queue)?;
    let row = queue_row(store, id)?;
    if row.settings.trace_bytes == 0 {
        let problem = "tracing is not enabled for this queue";
        return Err(Refusal::Invalid {
            field: "trace_bytes",
            problem: problem.into(),
        }
        .into());
    }
    if !(1..row.next_position).contains(&position) {
        return Err(Refusal::UnknownMessage(position).into());
    }
    let mut names = BTreeMap::new();
    for (name, sub) in lookup::subs(store, id)? {
        names.insert(sub_row(store, sub)?.seat, name);
    }
    let end = key::of_queue(Table::Trace, id).end();
    let mut at = key::trace(id, from.max(first_trace_row_for(store, id, position)?));
    let mut found = Trace::default();
    let mut bytes = 0;
    for rows_read in 0.. {
        let Some((row, value)) = store.first(&at, &end)? else {
            break;
        };
        let is_enough = found.events.len() >= PAGE_MAX as usize || bytes >= TRACE_READ_BYTES_MAX;
        if is_enough || rows_read == PEEK_ROWS_MAX {
            found.next = last_u64(&row)?;
            break;
        }
        bytes += value.len();
        let Traced {
            time_ms, events, ..
        } = row::decode(&row, value)?;
        let is_about = |event: &Event| {
            (event.first_position..event.first_position.saturating_add(event.count))
                .contains(&position)
        };
        let matching = events
            .into_iter()
            .filter(is_about)
            .map(|event| to_trace_event(event, time_ms, position, &names));
        found.events.extend(matching);
        at = Key::read(&row)?.next();
    }
    Ok(found)
}

fn to_trace_event(
    event: Event,
    time_ms: u64,
    position: u64,
    names: &BTreeMap<u32, String>,
) -> TraceEvent {
    let token = if event.first_token == 0 {
        0
    } else {
        event
            .first_token
            .saturating_add(position - event.first_position)
    };
    TraceEvent {
        time_ms,
        kind: event.kind(),
        subscription: names.get(&event.seat).cloned().unwrap_or_default(),
        consumer: event.consumer,
        token,
        attempt: event.attempt,
        name: event.name,
        user: event.user,
        reason: event.reason,
    }
}

/// The number of the first trace row that can mention the message at `position`. Binary search
/// works because row numbers have no gaps and the queue's next position never decreases.
fn first_trace_row_for(store: &impl Read, id: QueueId, position: u64) -> Result<u64, StoreError> {
    let all = key::of_queue(Table::Trace, id);
    partition_point(
        store,
        &all,
        |number| key::trace(id, number),
        |row: &Traced| row.next_position <= position,
    )
}
