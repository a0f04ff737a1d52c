//! Applies the waits and signals of events. A wait publishes a message, its *waiter*, when the
//! event is signalled or the wait times out, whichever comes first.
//!
//! A wait's timer is a delayed copy of that message, with the event's key as its id. The timer
//! therefore has a status, and can be cancelled or purged. It is stored in the same partition as
//! the event's record. If the message belongs to another partition, the state machine cancels the
//! timer shortly before it is due, and relays the message there.
//!
//! The timer for another partition's message must not count against this partition's limits or
//! retention. If the queue has limits or retention, no timer is stored. The event's record then
//! holds the message. Status lookups, cancels and purges use that record instead of the timer.

use quorate_terms::joins::{EVENT_HEADER, NO_EVENT, TIMEOUT_HEADER};

use super::Decision;
use super::home::{Encoded, Home, decode, in_transit_positions, with_header};
use crate::command::{Join, JoinOutcome};
use crate::error::Stop;
use crate::ids;
use crate::joins::{self, Continuation, Found, Joining, Record};
use crate::limits::{JOIN_RETRY_MS, JOIN_TIMER_MARGIN_MS};
use crate::message::Message;
use crate::names::KvKey;
use crate::ops::consume::{cancel, reschedule};
use crate::ops::partitioned::split;
use crate::ops::put::Writer;
use crate::reply::{Placed, Refusal};
use crate::store::{Store, StoreError};
use crate::subs::{capacity, status};
use crate::tables::hash::id_of;
use crate::tables::{QueueId, SubId, chunk};
use crate::transit::Placing;
use crate::tx::Tx;
use crate::versions::JOINS;

pub(super) fn wait<S: Store>(
    tx: &mut Tx<'_, S>,
    home: &mut Home,
    join: &Join,
    record: Option<Record>,
) -> Result<Decision, Stop> {
    let message = decode(join.message.clone());
    if let Some(Record::Early(event)) = record {
        home.publish(tx, &join.queue, &with_header(message, EVENT_HEADER, &event))?;
        return Ok(Decision {
            record: Record::Delivered,
            outcome: JoinOutcome::Delivered,
        });
    }
    let due_ms = tx.now_ms.saturating_add(join.timeout_ms.max(1));
    let timer = match set_timer(
        tx,
        home,
        join,
        with_header(message, TIMEOUT_HEADER, NO_EVENT),
    ) {
        Err(Stop::Refused(_)) if home.is_accepted => Timer::None,
        timer => timer?,
    };
    let mut then = Continuation::of(join, due_ms, home.name());
    let stored = home
        .published
        .as_ref()
        .and_then(|placed| placed.positions.first());
    then.timer = stored
        .map(|run| run.first_position)
        .filter(|position| *position != 0);
    let record = match timer {
        Timer::Own => Record::Waiting(then.due_at(0)),
        Timer::Foreign => Record::Waiting(then),
        Timer::None => {
            then.epoch = queue_epoch(tx, home, &join.queue)?;
            Record::WaitingWithoutTimer(then)
        }
    };
    Ok(Decision {
        record,
        outcome: JoinOutcome::Kept,
    })
}

/// Whether a wait for an event has a timer (a delayed copy of the message that it will publish),
/// and which partition that message belongs to.
enum Timer {
    /// The message to publish when the wait ends belongs to this partition.
    Own,
    /// The message to publish when the wait ends belongs to another partition.
    Foreign,
    None,
}

/// A queue's epoch: its id and purge count, which change if it is recreated or purged. `None` if
/// this partition lacks the queue.
pub(super) fn queue_epoch<S: Store>(
    tx: &mut Tx<'_, S>,
    home: &Home,
    queue: &str,
) -> Result<Option<[u64; 2]>, Stop> {
    let Some(id) = home.queue(&tx.rows, queue)? else {
        return Ok(None);
    };
    Ok(Some(joins::epoch(id, tx.queue(id)?)))
}

fn set_timer<S: Store>(
    tx: &mut Tx<'_, S>,
    home: &mut Home,
    join: &Join,
    message: Message,
) -> Result<Timer, Stop> {
    let queue = home
        .queue(&tx.rows, &join.queue)?
        .ok_or_else(|| Refusal::UnknownQueue(join.queue.clone()))?;
    tx.queue(queue)?;
    let homes = split::choose_partitions(tx, queue, Encoded::of(&message).messages(), false)?;
    let is_elsewhere = homes.is_some_and(|homes| homes.each != [home.partition]);
    let would_displace = is_elsewhere
        && (tx.queue(queue)?.settings.retain.has_bounds() || capacity::is_limited(tx, queue)?);
    // A wait's timer is normally a delayed message. Store none in these cases:
    // - The timer would displace other messages.
    // - The queue is a workflow, which has no delays.
    // - This transaction also signals the event. The signal would have to cancel the timer, which
    //   is impossible until the subscriptions have scanned it.
    if would_displace || home.is_paired || tx.queue(queue)?.workflow.is_some() {
        Encoded::of(&message)
            .messages()
            .check_attributes(tx, queue)?;
        home.published = Some(Placed {
            queue: join.queue.clone(),
            positions: in_transit_positions(),
            nth: 0,
        });
        return Ok(Timer::None);
    }
    let delay_ms = join.timeout_ms.max(1)
        + if is_elsewhere {
            JOIN_TIMER_MARGIN_MS
        } else {
            0
        };
    let outer = std::mem::replace(&mut tx.placing, Placing::Chosen);
    let positions = home.store(
        tx,
        queue,
        &Encoded::of(&Message {
            delay_ms,
            ..message
        }),
    );
    tx.placing = outer;
    home.published = Some(Placed {
        queue: join.queue.clone(),
        positions: positions?,
        nth: 0,
    });
    Ok(if is_elsewhere {
        Timer::Foreign
    } else {
        Timer::Own
    })
}

pub(super) fn signal<S: Store>(
    tx: &mut Tx<'_, S>,
    home: &mut Home,
    join: &Join,
    record: Option<Record>,
) -> Result<Decision, Stop> {
    let (record, outcome) = match record {
        None => (Record::Early(join.event.clone()), JoinOutcome::Kept),
        Some(Record::Waiting(then)) => match take_timer(tx, home, &join.key, &then)? {
            Some(mut message) => {
                message
                    .headers
                    .retain(|header| header.name != TIMEOUT_HEADER);
                let message = with_header(message, EVENT_HEADER, &join.event);
                Joining::Replacing
                    .with_exemption(tx, |tx| replace_timer(tx, home, &then.queue, &message))?;
                (Record::Delivered, JoinOutcome::Delivered)
            }
            None => (Record::Late(join.event.clone()), JoinOutcome::Late),
        },
        Some(Record::WaitingWithoutTimer(then))
            if then.is_current(queue_epoch(tx, home, &then.queue)?) =>
        {
            let message = with_header(decode(then.message()), EVENT_HEADER, &join.event);
            let outer = tx.placing;
            if !home.is_paired {
                // The wait was confirmed to the client, so the queue's limits can no longer refuse
                // its message.
                home.is_accepted = true;
                tx.placing = Placing::Passing;
            }
            let published = replace_timer(tx, home, &then.queue, &message);
            tx.placing = outer;
            published?;
            (Record::Delivered, JoinOutcome::Delivered)
        }
        Some(Record::WaitingWithoutTimer(_)) => {
            (Record::Late(join.event.clone()), JoinOutcome::Late)
        }
        Some(record @ Record::Late(_)) => (record, JoinOutcome::Late),
        Some(record) => (record, JoinOutcome::Duplicate),
    };
    Ok(Decision { record, outcome })
}

/// Publishes the message that a client supplied with its wait for an event. The wait's timer (a
/// delayed copy of the message) must already be cancelled. If the message is relayed to another
/// partition, its relay number is recorded in the timer's status.
fn replace_timer<S: Store>(
    tx: &mut Tx<'_, S>,
    home: &mut Home,
    queue: &str,
    message: &Message,
) -> Result<(), Stop> {
    let before = tx.sent.span;
    home.publish_ignoring_byte_quota(tx, queue, message)?;
    let Some(sent) = tx.sent.span.filter(|now| Some(*now) != before) else {
        return Ok(());
    };
    let Some(queue) = home.queue(&tx.rows, queue)? else {
        return Ok(());
    };
    for sub in tx.queue(queue)?.subs.clone() {
        status::set_relayed(tx, SubId { queue, sub }, id_of(&message.id), sent.last)?;
    }
    Ok(())
}

/// Cancels an event's timer (a delayed message), and returns that message without the delay.
/// Returns `None` if the timer is due or gone. The event's KV record has a copy of the message too,
/// but is not trusted: anyone with a grant on the key could have written it.
pub(super) fn take_timer<S: Store>(
    tx: &mut Tx<'_, S>,
    home: &Home,
    key: &str,
    then: &Continuation,
) -> Result<Option<Message>, Stop> {
    let queue = match home.queue(&tx.rows, &then.queue) {
        Ok(Some(queue)) => queue,
        Ok(None) | Err(Stop::Refused(_)) => return Ok(None),
        Err(failed) => return Err(failed),
    };
    let position = match then.timer {
        Some(position) => chunk::at(&tx.rows, queue, position)?.map(|_| position),
        // A wait stores its queue's id and purge count in `epoch` only if it has no timer message.
        None if then.epoch.is_some() => None,
        None => ids::position_of(tx, queue, key)?,
    };
    let Some(position) = position else {
        return Ok(None);
    };
    for sub in tx.queue(queue)?.subs.clone() {
        // The timer (a delayed message) cannot be cancelled until the subscription has scanned it.
        // A tick will do that soon.
        if position >= tx.sub(SubId { queue, sub })?.scanned_end(u64::MAX) {
            return Err(Refusal::Postponed.into());
        }
    }
    let runs = match reschedule::find_delayed_message(tx, queue, position, "") {
        Ok((_, runs)) => runs,
        Err(Stop::Refused(_)) => return Ok(None),
        Err(failed) => return Err(failed),
    };
    let message = stored_message(tx, queue, position)?;
    runs.iter()
        .try_for_each(|(sub, run)| cancel::cancel_in_sub(tx, *sub, run, position))?;
    Ok(Some(Message {
        delay_ms: 0,
        deliver_at_ms: 0,
        ..message
    }))
}

fn stored_message<S: Store>(
    tx: &Tx<'_, S>,
    queue: QueueId,
    position: u64,
) -> Result<Message, StoreError> {
    let chunk = chunk::containing(&tx.rows, queue, position)?;
    let body = chunk::body(&tx.rows, queue, &chunk)?;
    Ok(decode(chunk.encoded_messages(
        &body,
        position,
        position + 1,
    )?))
}

/// Times out a wait for an event: cancels its timer, and sends its message to the partition where
/// the message belongs. A later signal finds no timer, and is reported as late.
pub(super) fn time_out<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    key: &str,
    then: Continuation,
) -> Result<Record, Stop> {
    let mut home = Home::of_timeout(namespace, &then);
    let due_ms = match take_timer(tx, &home, key, &then) {
        Ok(Some(message)) => replace_timer(tx, &mut home, &then.queue, &message).map(|()| 0)?,
        Ok(None) => 0,
        Err(Stop::Refused(_)) => tx.now_ms.saturating_add(JOIN_RETRY_MS),
        Err(failed) => return Err(failed),
    };
    Ok(Record::Waiting(then.due_at(due_ms)))
}

pub(super) fn time_out_without_timer<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    then: Continuation,
) -> Result<Record, Stop> {
    let mut home = Home::of_timeout(namespace, &then);
    if let Some(message) = timeout_message_without_timer(tx, &home, &then)? {
        replace_timer(tx, &mut home, &then.queue, &message)?;
    }
    Ok(Record::Waiting(then.due_at(0)))
}

/// Ensures that a wait for an event still times out after the event's KV record is deleted. If the
/// timeout depends on that record, the wait's message is published now as a delayed message, in the
/// partition where it belongs.
pub(super) fn detach_waiter<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    key: &str,
    record: &Record,
) -> Result<(), Stop> {
    let (Record::Waiting(then) | Record::WaitingWithoutTimer(then)) = record else {
        return Ok(());
    };
    let mut home = Home::of_timeout(namespace, then);
    let message = match record {
        _ if then.due_ms == 0 => None,
        Record::Waiting(_) => take_timer(tx, &home, key, then)?,
        _ => timeout_message_without_timer(tx, &home, then)?,
    };
    let Some(message) = message else {
        return Ok(());
    };
    let delay_ms = then.due_ms.saturating_sub(tx.now_ms);
    let outer = std::mem::replace(&mut tx.placing, Placing::Passing);
    let published = replace_timer(
        tx,
        &mut home,
        &then.queue,
        &Message {
            delay_ms,
            ..message
        },
    );
    tx.placing = outer;
    published
}

/// The message to publish when a wait for an event times out, if the wait has no delayed message as
/// its timer. `None` if the target queue was purged or deleted.
fn timeout_message_without_timer<S: Store>(
    tx: &mut Tx<'_, S>,
    home: &Home,
    then: &Continuation,
) -> Result<Option<Message>, Stop> {
    let is_current = then.is_current(queue_epoch(tx, home, &then.queue)?);
    Ok(is_current.then(|| with_header(decode(then.message()), TIMEOUT_HEADER, NO_EVENT)))
}

/// Handles a second wait for the same event, relayed from another partition. The second wait can
/// only time out. Its message gets no id, because the first wait's message already uses the event's
/// id.
pub(super) fn time_out_surplus_waiter<S: Store>(
    tx: &mut Tx<'_, S>,
    home: &mut Home,
    join: &Join,
    reason: &str,
) -> Result<(), Stop> {
    let message = Message {
        id: String::new(),
        delay_ms: join.timeout_ms,
        ..decode(join.message.clone())
    };
    home.publish(
        tx,
        &join.queue,
        &with_header(message, TIMEOUT_HEADER, reason),
    )
}

/// If the message at `position` is the timer of a wait for an event, updates the event's KV record:
/// its expiry and deadline move to match `due_ms`. Returns the message's new due time.
pub(in crate::ops) fn reschedule_timer<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    name: &str,
    position: u64,
    due_ms: u64,
) -> Result<u64, Stop> {
    if tx.version < JOINS {
        return Ok(due_ms);
    }
    let id = stored_message(tx, queue, position)?.id;
    let Ok(key) = KvKey::of(&id) else {
        return Ok(due_ms);
    };
    match joins::read(&tx.rows, queue.namespace, key)? {
        Found::Record(Record::Waiting(then))
            if then.timer == Some(position) && then.queue == name =>
        {
            let due_ms = due_ms.max(tx.now_ms);
            let is_foreign = then.due_ms != 0;
            let record = Record::Waiting(if is_foreign {
                then.due_at(due_ms)
            } else {
                then
            });
            let waits_ms = due_ms - tx.now_ms;
            super::write(
                tx,
                queue.namespace,
                &id,
                &record,
                waits_ms,
                Writer::Join { needs_quota: false },
            )?;
            Ok(due_ms.saturating_add(if is_foreign { JOIN_TIMER_MARGIN_MS } else { 0 }))
        }
        _ => Ok(due_ms),
    }
}
