//! Receives the batches (parcels) that another partition relays. Stores each message exactly once,
//! and in order.
//!
//! For each outbox of the source partition, this partition remembers the next relay number that it
//! expects. It stops at the first message that it cannot store; that message stays in the outbox.

use prost::Message as _;
use quorate_simpoint::{Bug, planted};

use super::{lost_definitions, overtake, passed};
use crate::command::{Cargo, Definition, Join, Parcel, PublishTo, Relay, StepOutcome, Transact};
use crate::error::{Done, Stop};
use crate::exchanges::options::Adapter;
use crate::joins::Joining;
use crate::message::PRIORITISED;
use crate::ops::produce::append;
use crate::ops::produce::messages::Messages;
use crate::ops::routing::copies::Copies;
use crate::ops::{joins, workflows};
use crate::reply::{Refusal, Reply, Span};
use crate::store::Store;
use crate::tables::row::{self, Relayed, Via};
use crate::tables::{QueueId, key};
use crate::transit::{self, Placing};
use crate::tx::Tx;
use crate::versions::JOINS;
use crate::workflows::outcomes;
use crate::{lookup, outbox};

pub(crate) fn relay<S: Store>(tx: &mut Tx<'_, S>, command: &Relay) -> Done {
    let is_by_name = tx.version >= JOINS
        && command.cargo() == Cargo::Unplaced
        && !planted(Bug::MarkerDiesWithQueue);
    let queue = match command.queue.as_str() {
        "" => QueueId::shared(lookup::namespace(&tx.rows, &command.namespace)?),
        name => match lookup::queue(&tx.rows, &command.namespace, name) {
            Err(Stop::Refused(_)) if planted(Bug::RelayOvertakesDefinition) => {
                let next = command.parcels.last().map_or(0, Parcel::end);
                return Ok(Reply::Relayed {
                    next,
                    blocked: None,
                    onward: None,
                });
            }
            // Relayed batches may be skipped only if their queue is missing. A missing namespace
            // may just mean that a node with an outdated catalogue sent them to the wrong shard.
            Err(Stop::Refused(refusal @ Refusal::UnknownQueue(_))) => {
                let mut taken = 0;
                if is_by_name {
                    taken = passed::next_expected(
                        &tx.rows,
                        lookup::namespace(&tx.rows, &command.namespace)?,
                        command,
                    )?;
                }
                return reply_for_missing_queue(command, taken, refusal);
            }
            found => found?,
        },
    };
    if command.cargo() == Cargo::Placed {
        check_definition(tx, command, queue)?;
    }
    let place = key::relayed(queue, command.source, command.cargo());
    let mut before: Relayed = row::get(&tx.rows, &place)?.unwrap_or_default();
    if is_by_name {
        before.next = before
            .next
            .max(passed::next_expected(&tx.rows, queue.namespace, command)?);
    }
    tx.placing = if command.cargo().is_passed_on() {
        Placing::Passing
    } else {
        Placing::Arrived
    };
    if let Some(reply) = overtake::refuse_outdated_relay(command, &before) {
        return Ok(reply);
    }
    if command.overtakes {
        return overtake::deliver_parcels(tx, command, queue, before);
    }
    let (next, blocked) = store_parcels(tx, command, queue, before.next)?;
    if is_by_name {
        passed::advance_marker(tx, queue.namespace, command, next)?;
        return Ok(Reply::Relayed {
            next,
            blocked,
            onward: None,
        });
    }
    let is_repeat = command
        .parcels
        .first()
        .is_some_and(|first| first.number < before.next);
    // This partition may answer a queue definition from partition 0 by sending its own definition
    // back. Confirm the received definition without waiting until the answer is delivered.
    // Partition 0 responds to the answer with a further definition, which would be stuck in its
    // outbox behind the unconfirmed one.
    let sent = tx
        .sent
        .span
        .filter(|_| command.cargo() != Cargo::Definitions && !transit::is_passing(tx));
    let onward = Span::join(before.onward.filter(|_| is_repeat), sent);
    if next > before.next {
        let after = Relayed {
            next,
            onward,
            ..before
        };
        tx.put_message(&place, &after)?;
    }
    Ok(Reply::Relayed {
        next,
        blocked,
        onward,
    })
}

/// Refuses relayed batches that were meant for another queue with the same name. Also refuses
/// batches that were assigned to this partition under queue settings that it has not received yet.
fn check_definition<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Relay,
    queue: QueueId,
) -> Result<(), Stop> {
    // The queue was deleted and created again, and one of the two partitions does not know yet.
    let origin = tx.queue(queue)?.origin();
    if command
        .parcels
        .iter()
        .any(|parcel| Some(parcel.origin) != origin)
    {
        return Err(Refusal::UnknownQueue(command.queue.clone()).into());
    }
    // Partition 0 never waits for newer queue settings. It can lag behind another partition only
    // after a data loss, and the wait would then never end.
    let own = tx
        .queue(queue)?
        .partitioning
        .as_ref()
        .filter(|row| row.own > 0);
    if own.is_some_and(|row| {
        command
            .parcels
            .iter()
            .any(|parcel| parcel.defined > row.defined)
    }) {
        let problem = "an earlier change of it has not reached this partition yet".into();
        return Err(Refusal::Invalid {
            field: "queue",
            problem,
        }
        .into());
    }
    Ok(())
}

/// Stores relayed messages from the relay number `expected` on, until one is refused or the Raft
/// entry's work budget is spent. Returns the next relay number, and the refusal.
fn store_parcels<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Relay,
    queue: QueueId,
    expected: u64,
) -> Result<(u64, Option<Box<Refusal>>), Stop> {
    let mut next = if planted(Bug::RelayRepeatStored) {
        0
    } else {
        expected
    };
    let mut blocked = None;
    for parcel in &command.parcels {
        tx.sent.via = transit::is_passing(tx).then_some(Via {
            source: command.source,
            number: parcel.number,
        });
        tx.sent.is_behind = parcel.is_behind && command.cargo() == Cargo::Joins;
        let taken = Joining::of(parcel)
            .with_exemption(tx, |tx| store_parcel(tx, command, queue, parcel, &mut next));
        tx.sent.via = None;
        tx.sent.is_behind = false;
        match taken {
            Ok(()) if next >= parcel.end() && (next <= expected || !tx.is_full()) => continue,
            Ok(()) => {}
            Err(Stop::Refused(refusal)) => blocked = Some(Box::new(refusal)),
            Err(failed) => return Err(failed),
        }
        break;
    }
    Ok((next, blocked))
}

/// Answers a relay to a queue that does not exist. Skips the batches below the relay number
/// `taken`, which the queue accepted before it was deleted. Also skips batches that an exchange
/// routed to the queue, because the deletion would have removed them. Other batches wait until the
/// queue exists.
fn reply_for_missing_queue(command: &Relay, taken: u64, refusal: Refusal) -> Done {
    let is_gone = |parcel: &&Parcel| parcel.is_routed || parcel.end() <= taken;
    let Some(last) = command.parcels.iter().take_while(is_gone).last() else {
        return Err(refusal.into());
    };
    let blocked = command
        .parcels
        .iter()
        .any(|parcel| !is_gone(&parcel))
        .then(|| Box::new(refusal));
    Ok(Reply::Relayed {
        next: last.end().max(taken),
        blocked,
        onward: None,
    })
}

/// Stores the messages of a relayed batch from the relay number `next` on, and advances `next`.
pub(super) fn store_parcel<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Relay,
    queue: QueueId,
    parcel: &Parcel,
    next: &mut u64,
) -> Result<(), Stop> {
    let count = parcel.lengths.len();
    let mut at = next.saturating_sub(parcel.number) as usize;
    if at >= count {
        return Ok(());
    }
    let size = |lengths: &[u32]| lengths.iter().map(|length| *length as usize).sum::<usize>();
    let mut offset = size(&parcel.lengths[..at]);
    let mut step = count - at;
    while at < count {
        let lengths = &parcel.lengths[at..at + step];
        let bytes = parcel.messages.slice(offset..offset + size(lengths));
        let some = Messages::new(lengths, &bytes, parcel.attributes, 0);
        match store_messages(
            tx,
            command,
            queue,
            Messages {
                forwarded: parcel.is_forwarded,
                is_copy: true,
                address: parcel.address.as_deref(),
                ..some
            },
            parcel,
        ) {
            // The queue may still accept the messages one at a time.
            Err(Stop::Refused(_)) if step > 1 => step = 1,
            stored => {
                stored?;
                at += step;
                offset += bytes.len();
                *next = parcel.number + at as u64;
                if tx.is_full() {
                    break;
                }
            }
        }
    }
    Ok(())
}

fn store_messages<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Relay,
    queue: QueueId,
    mut messages: Messages<'_>,
    parcel: &Parcel,
) -> Result<(), Stop> {
    let invalid = |e: prost::DecodeError| Refusal::Invalid {
        field: "parcels",
        problem: e.to_string().into(),
    };
    if command.cargo() == Cargo::Joins {
        let join = Join::decode(messages.bytes.clone()).map_err(invalid)?;
        return joins::apply_relayed_join(tx, queue.namespace, &command.namespace, &join);
    }
    if command.cargo() == Cargo::Outcomes {
        let outcome = StepOutcome::decode(messages.bytes.clone()).map_err(invalid)?;
        return Ok(outcomes::receive(tx, outcome)?);
    }
    if command.cargo() == Cargo::Definitions {
        let definition = Definition::decode(messages.bytes.clone()).map_err(invalid)?;
        return tx.atomically(|tx| {
            lost_definitions::receive(
                tx,
                queue.namespace,
                &command.namespace,
                parcel.number,
                definition,
            )
        });
    }
    if queue == QueueId::shared(queue.namespace) {
        let Messages {
            lengths,
            bytes,
            attributes,
            ..
        } = messages;
        let queue = command.queue.clone();
        let lengths = lengths.to_vec();
        let publish = vec![PublishTo {
            queue,
            lengths,
            messages: bytes.clone(),
            attributes,
        }];
        let namespace = command.namespace.clone();
        return crate::ops::transact(
            tx,
            &Transact {
                namespace,
                publish,
                ..Transact::default()
            },
        )
        .map(drop);
    }
    let is_passed_on = transit::is_passing(tx) && tx.queue(queue)?.partitioning.is_some();
    if !messages.forwarded && !is_passed_on {
        outbox::check_backpressure(tx.queue(queue)?)?;
    }
    if parcel.is_routed {
        if parcel.origin != queue.queue {
            return Ok(());
        }
        let adapter = Adapter::of(tx, queue)?;
        let all = Vec::from_iter(0..messages.lengths.len() as u32);
        return Copies::of_batch(queue.namespace, messages)
            .append(tx, queue, &adapter, &all)
            .map(drop);
    }
    // A queue without priorities still accepts relayed messages that have one. It is too late to
    // refuse them: only the source partition could have done so.
    if !tx.queue(queue)?.settings.priorities {
        messages.attributes &= !PRIORITISED;
    }
    // The source partition has already checked its own share of the byte quota, so workflow
    // messages may exceed the quota here.
    tx.quota_allowance = workflows::send::relayed_allowance(tx, queue, messages.address)?;
    let stored = match messages.address {
        Some(address) => workflows::send::publish(tx, queue, &command.queue, messages, address),
        None => messages
            .check_attributes(tx, queue)
            .and_then(|()| Ok(append::plan(tx, queue, messages)?.execute(tx)?)),
    };
    tx.quota_allowance = 0;
    stored.map(drop)
}
