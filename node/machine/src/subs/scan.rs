//! Scans new messages. A subscription examines each message once, in position order, and classifies
//! it as ready, delayed or filtered out.
//!
//! Usually nothing needs to be written: the messages stay in the subscription's tail, the range
//! from its cursor to the end of the queue. If a message needs a row of its own, for example
//! because it is delayed, the part of the tail before it is stored as a row too.

use bytes::Bytes;
use prost::Message as _;

use super::complete::{Why, complete_all};
use super::filter::takes;
use super::lanes;
use super::retain;
use super::runs::{self, Run, State};
use crate::command::{Filter, Order};
use crate::compression::Body;
use crate::log::Hidden;
use crate::message::{DELAYED, EXPIRES, KEYED, Message, PRIORITISED};
use crate::store::{Read, Store, StoreError};
use crate::tables::chunk::{self, Chunk};
use crate::tables::row::{self, Sub};
use crate::tables::{LaneId, QueueId, SubId, key};
use crate::tx::Tx;
use crate::versions::{BATCHED, OUTBOXES};
use crate::work::Kind;

/// The cost of creating the ordering state for a new message key, in rows of the work budget. The
/// lookup is not included. The state is written only at the end of the Raft entry, so this cost is
/// charged in advance.
const LANE_ROWS: u64 = 3;

/// What a subscription decides about a message when it first examines it.
enum Classification {
    Ready(u8),
    Delayed(u64, u8),
    Expired,
    NotTaken,
}

/// Lets every subscription of the queue classify a newly published chunk's messages as ready,
/// delayed or filtered out.
pub(crate) fn scan_new_chunk<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    chunk: &Chunk,
    body: &Body,
) -> Result<(), StoreError> {
    let is_undecided = tx.queue(queue)?.stable_end() < chunk.end();
    for at in 0..tx.queue(queue)?.subs.len() {
        let id = SubId {
            queue,
            sub: tx.queue(queue)?.subs[at],
        };
        tx.mark_for_assignment(id);
        let sub = tx.sub(id)?;
        if is_undecided && sub.unseen_from == 0 {
            // The chunk is in or behind an open Kafka transaction. Ending that transaction
            // schedules the scan.
            sub.unseen_from = chunk.first;
        }
        if sub.unseen_from != 0 {
            // The subscription is still scanning older messages, and will reach this chunk later.
            // Until then, count the chunk's bytes as done, so that they are not part of the
            // backlog.
            sub.bytes_done += chunk.bytes(chunk.first, chunk.end());
        } else if needs_scan(sub, chunk, true) {
            scan_within_budget(tx, id, chunk, body)?;
        }
    }
    Ok(())
}

/// Classifies a new chunk's messages for a subscription, within the work budget. Later ticks scan
/// the rest, as they do for a new subscription.
fn scan_within_budget<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    chunk: &Chunk,
    body: &Body,
) -> Result<(), StoreError> {
    let mut at = chunk.first;
    while at < chunk.end() {
        if tx.is_full() {
            let sub = tx.sub(id)?;
            sub.unseen_from = at;
            sub.bytes_done += chunk.bytes(at, chunk.end());
            tx.record_step(Kind::Unseen, id, at, chunk.end());
            return tx.rows.insert(&key::pending_scan(id), Bytes::new());
        }
        let to = chunk.end().min(at + tx.message_budget(id)?);
        scan_range(tx, id, chunk, body, at, to, &[])?;
        at = to;
    }
    Ok(())
}

/// Whether the subscription must examine the chunk's messages individually. Expiry times are
/// ignored for a `new` chunk, whose messages cannot have expired yet.
fn needs_scan(sub: &Sub, chunk: &Chunk, new: bool) -> bool {
    let of_order = match sub.settings.order() {
        Order::None | Order::Unspecified => PRIORITISED,
        Order::Key => KEYED,
        Order::Total => 0,
    };
    sub.filtered || chunk.has(DELAYED | of_order | if new { 0 } else { EXPIRES })
}

/// Classifies the messages `from..to` of a chunk as ready, delayed or filtered out, skipping the
/// `superseded` ones. All earlier messages must have been scanned.
fn scan_range<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    chunk: &Chunk,
    body: &Body,
    from: u64,
    to: u64,
    superseded: &[u64],
) -> Result<(), StoreError> {
    move_tail_to_run(tx, id, from)?;
    let sub = tx.sub(id)?;
    sub.cursor = to;
    let filter: Option<Filter> = if sub.filtered {
        row::get(&tx.rows, &key::filter(id))?
    } else {
        None
    };
    let order = tx.sub(id)?.settings.order();
    let now_ms = tx.now_ms;
    if filter.is_some() {
        tx.rows.charge_rows(to - from); // the filter decodes each message
    }
    let classify = |position| -> Result<Classification, StoreError> {
        if let Some(filter) = &filter {
            // Filters do not look at message bodies. If the body is shared with other queues and
            // stored separately, it need not be loaded.
            let encoded = if chunk.is_linked(body.stored()) {
                body.stored().clone()
            } else {
                chunk.head(body, position)?
            };
            let message = Message::decode(encoded);
            // Undecodable messages are rejected when they are published, so the filter need not
            // handle them.
            if message.is_ok_and(|message| !takes(filter, &message)) {
                return Ok(Classification::NotTaken);
            }
        }
        if superseded.binary_search(&position).is_ok() {
            return Ok(Classification::NotTaken);
        }
        let priority = if order == Order::None {
            chunk.priority(position)
        } else {
            0
        };
        Ok(match (chunk.expires_ms(position), chunk.due_ms(position)) {
            (expires_ms, _) if (1..=now_ms).contains(&expires_ms) => Classification::Expired,
            (_, due_ms) if due_ms > now_ms => Classification::Delayed(due_ms, priority),
            _ => Classification::Ready(priority),
        })
    };
    // Store the state of all unfinished messages before marking any message as done. Otherwise the
    // chunk would look unneeded, and be deleted.
    let mut gone = Vec::new();
    let mut next: Option<Run> = None;
    for position in from..to {
        let run = match classify(position)? {
            Classification::Ready(priority) => Run {
                priority,
                ..Run::fresh(position, 1, State::Ready)
            },
            Classification::Delayed(at_ms, priority) => Run {
                priority,
                ..Run::fresh(position, 1, State::Delayed { at_ms })
            },
            Classification::Expired => {
                gone.push((position, Why::Expired));
                continue;
            }
            Classification::NotTaken => {
                gone.push((position, Why::Skipped));
                continue;
            }
        };
        match &mut next {
            Some(last) if last.can_merge_with(&run) && last.end() == position => last.count += 1,
            _ => store_scanned_run(tx, id, next.replace(run))?,
        }
    }
    store_scanned_run(tx, id, next)?;
    let gone: Vec<(Run, Why)> = gone
        .into_iter()
        .map(|(position, why)| (Run::fresh(position, 1, State::Ready), why))
        .collect();
    complete_all(tx, id, &gone)
}

fn store_scanned_run<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    run: Option<Run>,
) -> Result<(), StoreError> {
    match run {
        Some(run) if run.state == State::Ready => make_ready(tx, id, run),
        Some(run) => runs::place(tx, id, run),
        None => Ok(()),
    }
}

/// Advances the subscription's cursor to `to`. The never-delivered messages between the old and new
/// cursor are stored as a ready range.
pub(crate) fn move_tail_to_run<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    to: u64,
) -> Result<(), StoreError> {
    let sub = tx.sub(id)?;
    let first = sub.cursor;
    if first >= to {
        return Ok(());
    }
    sub.cursor = to;
    runs::place(tx, id, Run::fresh(first, to - first, State::Ready))
}

/// Stores messages as ready. In order `key`, also adds each to its key's ordering state. They must
/// not be in any of the subscription's rows or counters yet.
pub(crate) fn make_ready<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    run: Run,
) -> Result<(), StoreError> {
    let run = Run {
        state: State::Ready,
        ..run
    };
    if !tx.sub(id)?.is_keyed() {
        return runs::place(tx, id, run);
    }
    let place = |tx: &mut Tx<'_, S>, from, to| {
        if from < to {
            runs::place(tx, id, run.part(from, to))
        } else {
            Ok(())
        }
    };
    // Consecutive messages that are each the only one of their key are stored as one ready range.
    let mut from = run.first;
    for (position, lane) in lanes::lanes_in_range(&tx.rows, id.queue, run.first, run.end())? {
        if tx.version >= BATCHED
            && (lane == 0
                || lanes::offer_if_only_one_of_key(tx, LaneId { sub: id, lane }, position)?)
        {
            tx.rows.charge_rows(LANE_ROWS);
            continue;
        }
        place(tx, from, position)?;
        from = position + 1;
        match lane {
            0 => place(tx, position, from)?,
            lane => {
                lanes::add_ready_message(tx, LaneId { sub: id, lane }, run.part(position, from))?
            }
        }
    }
    place(tx, from, run.end())
}

/// Continues scanning for the subscriptions that have unscanned messages, within the work budget.
/// At least one scan advances. The subscriptions are served round-robin, so that one long backlog
/// does not stall deliveries in the others.
pub(crate) fn resume<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    let all = key::all_pending_scans();
    let turn = key::next_sub_to_scan();
    let mut next = None;
    if let Some(from) = tx.rows.get(&turn)? {
        tx.rows.delete(&turn)?;
        next = tx.rows.first(&from, &all.end())?;
    }
    let mut has_progressed = false;
    while !has_progressed || !tx.is_full() {
        if next.is_none() {
            next = tx.rows.first(&all, &all.end())?;
        }
        let Some((row, _)) = next else { return Ok(()) };
        let id = key::Fields::of(&row).sub()?;
        let (from, to) = catch_up(tx, id)?;
        tx.record_step(Kind::Seen, id, from, to);
        has_progressed = true;
        next = tx.rows.first(&key::pending_scan(id).end(), &all.end())?;
    }
    next.map_or(Ok(()), |(row, _)| tx.rows.insert(&turn, row))
}

/// Scans a subscription's unscanned messages within the work budget. Returns the range that it
/// scanned.
pub(crate) fn catch_up<S: Store>(tx: &mut Tx<'_, S>, id: SubId) -> Result<(u64, u64), StoreError> {
    tx.mark_for_assignment(id);
    let first = tx.sub(id)?.unseen_from;
    let mut from = first;
    // Read the queue's row only since version 6. Earlier entries have no log queues, and must not
    // be charged for this read when they are replayed.
    let stable = if tx.version >= OUTBOXES {
        tx.queue(id.queue)?.stable_end()
    } else {
        u64::MAX
    };
    while from == first || !tx.is_full() {
        let chunk = chunk::at_or_after(&tx.rows, id.queue, from)?;
        let Some(chunk) = chunk else {
            let tail = tx.queue(id.queue)?.next_position;
            skip_missing_positions(tx, id, from, tail)?;
            tx.sub(id)?.unseen_from = 0;
            tx.rows.delete(&key::pending_scan(id))?;
            return Ok((first, tail));
        };
        if stable < chunk.end() {
            tx.rows.delete(&key::pending_scan(id))?;
            break;
        }
        skip_missing_positions(tx, id, from, chunk.first)?;
        from = scan_old_chunk(tx, id, &chunk, from.max(chunk.first))?;
        if from == tx.queue(id.queue)?.next_position {
            tx.sub(id)?.unseen_from = 0;
            tx.rows.delete(&key::pending_scan(id))?;
            break;
        }
    }
    Ok((first, from))
}

/// Classifies the messages of an already stored chunk for a subscription that is catching up, from
/// the position `from` on and within the work budget. Returns where it stopped.
fn scan_old_chunk<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    chunk: &Chunk,
    from: u64,
) -> Result<u64, StoreError> {
    let seen = needs_scan(tx.sub(id)?, chunk, false);
    let is_log = tx
        .loaded_queue(id.queue)
        .is_some_and(|queue| queue.log.is_some());
    let hidden = Hidden::of(&tx.rows, id.queue, is_log, chunk)?;
    let room = if seen || chunk.has_key_hashes() || !hidden.is_empty() {
        tx.message_budget(id)?
    } else {
        chunk.count()
    };
    let to = chunk.end().min(from + room);
    let superseded = match hidden.is_empty() {
        true => retain::find_superseded(&tx.rows, id.queue, chunk, from, to)?,
        false => (from..to)
            .filter(|position| hidden.contains(*position))
            .collect(),
    };
    let sub = tx.sub(id)?;
    sub.bytes_done = sub.bytes_done.saturating_sub(chunk.bytes(from, to));
    sub.unseen_from = to;
    if seen || !superseded.is_empty() {
        // Only a filter needs the messages' contents.
        let filtered = tx.sub(id)?.filtered;
        let body = if filtered {
            chunk::body(&tx.rows, id.queue, chunk)?
        } else {
            Body::default()
        };
        scan_range(tx, id, chunk, &body, from, to, &superseded)?;
    }
    Ok(to)
}

/// Advances the cursor over `from..to`, where no messages are stored.
fn skip_missing_positions<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    from: u64,
    to: u64,
) -> Result<(), StoreError> {
    if from < to {
        move_tail_to_run(tx, id, from)?;
        tx.sub(id)?.cursor = to;
    }
    Ok(())
}
