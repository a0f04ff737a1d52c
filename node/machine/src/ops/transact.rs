//! Atomic transactions (guarantee P6).
//!
//! The parts are applied in sequence, preconditions first; a rejected part rolls back the earlier
//! ones. Within a producer session a transaction is applied at most once, and its receipt is kept
//! until the producer acknowledges it. A session's transactions are independent, so their sequence
//! numbers may have gaps. Reopening the session fences the transactions that are in flight. If a
//! transaction has not committed by then, it never will.

use std::collections::BTreeMap;

use quorate_simpoint::{Bug, planted};
use quorate_terms::routing::EXCHANGES;

use super::bounds::Bounds;
use super::consume::ranges::Range;
use super::consume::{cancel, settle};
use super::partitioned::split;
use super::produce::append;
use super::produce::messages::Messages;
use super::produce::producer_session::require_session_in;
use super::routing::routed::message_count;
use super::{joins, put, require, workflows};
use crate::command::{
    Address, Join, Outcome, Put, QuotaUse, Report, RunRef, SettleLease, TakeParked, Transact,
};
use crate::error::{Done, Stop};
use crate::limits::{ENTRY_INPUT_BYTES, ENTRY_ROWS, TRANSACTIONS_UNACKED_MAX};
use crate::reply::{Found, NotSettled, Part, Placed, PositionRun, Refusal, Reply, Transacted};
use crate::store::{Store, StoreError};
use crate::subs::{park, status};
use crate::tables::{QueueId, SubId};
use crate::tx::Tx;
use crate::versions::OUTBOXES;
use crate::workflows::{outcomes, settings};
use crate::{lookup, quotas, receipts, rules};

pub(crate) fn transact<S: Store>(tx: &mut Tx<'_, S>, command: &Transact) -> Done {
    let namespace = lookup::namespace(&tx.rows, &command.namespace)?;
    let acked_seq = check_session(tx, namespace, command)?;
    if let Some(receipt) = find_receipt(tx, command)? {
        return Ok(Reply::Transacted(receipt));
    }
    split::check_kv_partition_count(tx, namespace, command)?;
    rules::check_named_queue_schemas(tx, namespace, command)?;
    let begun = tx.rows.touched();
    let is_routed = command.publish.iter().any(|one| one.queue == EXCHANGES);
    // Limit the routing work per Raft entry here. The leader cannot do that when it batches
    // commands, because the cost of routing depends on the state.
    if is_routed
        && tx.version >= OUTBOXES
        && tx
            .routed
            .get(&namespace)
            .is_some_and(|rows| *rows > ENTRY_ROWS)
    {
        return Err(Refusal::Postponed.into());
    }
    let concerns_runs = command.record.is_some() || !command.addresses.is_empty();
    let copied = || {
        tx.copied_inputs
            .get(quorate_terms::partitions::split(&command.namespace).0)
    };
    if concerns_runs && copied() > Some(&ENTRY_INPUT_BYTES) {
        return Err(Refusal::Postponed.into());
    }
    let done = tx.atomically(|tx| {
        let mut bounds = Bounds::new(begun);
        for (nth, condition) in (0..).zip(&command.require) {
            require::require(tx, command, nth, condition)?;
        }
        let allowance = quotas::draining_allowance(tx, namespace, command)?;
        settle_all(tx, command, &bounds)?;
        tx.quota_allowance = allowance;
        for one in &command.cancel {
            cancel::cancel(tx, &command.namespace, one)?;
            bounds.check_rows(tx)?;
        }
        for (nth, one) in (0..).zip(&command.take_parked) {
            take_parked(tx, command, nth, one)?;
            bounds.check_rows(tx)?;
        }
        let mut done = Transacted::default();
        let mut caller = None;
        if let Some(record) = &command.record {
            let (run, journaled) = workflows::record::record(tx, &command.namespace, record)?;
            caller = Some(run);
            done.journaled = Some(journaled);
            tx.quota_allowance = workflows::send::step_quota_allowance(tx, namespace)?;
        }
        publish_all(
            tx,
            namespace,
            command,
            caller.as_ref(),
            &mut bounds,
            &mut done,
        )?;
        for put in &command.put {
            done.versions.push(write_key(tx, namespace, command, put)?);
            bounds.check_rows(tx)?;
        }
        for index in 0..command.joins.len() {
            joins::apply(tx, namespace, command, index, &mut done)?;
            bounds.check_rows(tx)?;
        }
        // Repeat the KV deletions of the fan-ins and events that this transaction also changes. The
        // first attempt skipped the incomplete fan-ins and events, and the transaction may have
        // completed them since.
        for put in command
            .put
            .iter()
            .filter(|put| put.delete && Join::is_continued(&command.joins, &put.key))
        {
            joins::write_key(tx, namespace, &command.namespace, put, true)?;
            bounds.check_rows(tx)?;
        }
        Ok(Transacted {
            transit: tx.sent.span,
            ..done
        })
    });
    tx.quota_allowance = 0;
    if is_routed {
        *tx.routed.entry(namespace).or_default() += tx.rows.touched() - begun;
    }
    finish_commit(tx, command, acked_seq, done?)
}

/// Publishes the transaction's batches. If the transaction adds entries to a workflow run's
/// journal, `caller` is that run.
fn publish_all<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &Transact,
    caller: Option<&RunRef>,
    bounds: &mut Bounds,
    done: &mut Transacted,
) -> Result<(), Stop> {
    for (nth, publish) in (0..).zip(&command.publish) {
        let address = command.addresses.iter().find(|it| it.nth == nth);
        let address = address.map(|address| Address {
            caller: caller.filter(|_| address.kind().needs_caller()).cloned(),
            ..address.clone()
        });
        let messages = Messages {
            address: address.as_ref(),
            ..Messages::new(
                &publish.lengths,
                &publish.messages,
                publish.attributes,
                command.producer,
            )
        };
        let queue = &publish.queue;
        if let Some(passed) = split::relay_if_queue_missing(tx, namespace, command, nth, messages)?
        {
            done.published.push(passed);
        } else if queue == EXCHANGES {
            super::routing::routed::publish(tx, namespace, command, nth, bounds, done)?;
        } else if queue.is_empty() {
            publish_by_subject(tx, command, nth, messages, bounds, &mut done.published)?;
        } else {
            let (id, _) = lookup::whole_queue(&tx.rows, &command.namespace, queue)?;
            let positions = append(tx, id, queue, messages, bounds)?;
            let queue = queue.clone();
            done.published.push(Placed {
                queue,
                positions,
                nth,
            });
        }
    }
    Ok(())
}

fn write_key<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &Transact,
    put: &Put,
) -> Result<u64, Stop> {
    if command.quota_use() != QuotaUse::Normal {
        return put::write(tx, namespace, put, put::Writer::Node(command.quota_use()));
    }
    joins::write_key(
        tx,
        namespace,
        &command.namespace,
        put,
        Join::is_continued(&command.joins, &put.key),
    )
}

/// Applies acknowledgements and extensions first, then the other outcomes, as
/// [`super::consume::settle()`] does.
fn settle_all<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Transact,
    bounds: &Bounds,
) -> Result<(), Stop> {
    let mut ranges = Vec::with_capacity(command.settle.len());
    for SettleLease {
        queue,
        subscription,
        range,
    } in &command.settle
    {
        let queue = lookup::queue(&tx.rows, &command.namespace, queue)?;
        ranges.push((
            lookup::sub(&tx.rows, queue, subscription)?,
            Range::parse(range, &command.reasons)?,
        ));
    }
    for may_revoke in [false, true] {
        for (nth, (sub, range)) in (0..)
            .zip(&ranges)
            .filter(|(_, (_, range))| range.may_revoke() == may_revoke)
        {
            let unmet = |position| Refusal::PreconditionFailed {
                part: Part::Settle,
                nth,
                found: Found::NotHeld(position),
            };
            let consumer =
                require::holder(tx, *sub, range.first)?.ok_or_else(|| unmet(range.first))?;
            let report = command.reports.iter().find(|report| report.nth == nth);
            let tracked = match report {
                Some(_) => status::tracked_messages(tx, *sub, range.first, range.end)?.pop(),
                None => None,
            };
            let is_failure = command.failures.contains(&nth);
            let refused = match report.filter(|_| range.outcome == Outcome::Ack) {
                Some(Report { value, .. }) if is_failure => {
                    fail_step(tx, *sub, consumer, range, value)?
                }
                report => {
                    if let Some(Report { value, .. }) = report {
                        outcomes::store_report(tx, *sub, range.first, || {
                            outcomes::Report::Result(value.clone())
                        })?;
                    }
                    settle::apply_range(
                        tx,
                        *sub,
                        consumer,
                        range,
                        &command.reasons,
                        &mut Vec::new(),
                    )?
                }
            };
            if let Some(position) = refused.iter().map(|part| part.first_position).min() {
                return Err(unmet(position).into());
            }
            match report.zip(tracked).filter(|_| !is_failure) {
                Some((Report { value, .. }, (_, id, _))) if range.outcome == Outcome::Ack => {
                    status::set_result(tx, *sub, id, value)?
                }
                Some((Report { value, .. }, (position, ..))) => {
                    status::set_progress(tx, *sub, position, value)?
                }
                None => {}
            }
            tx.mark_for_assignment(*sub);
            bounds.check_rows(tx)?;
        }
    }
    Ok(())
}

/// Acknowledges the message of a workflow step, and reports the step as failed to the run that
/// waits for it. If no run waits for this subscription's outcome, parks the message instead, so
/// that the failure does not go unnoticed.
fn fail_step<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    consumer: u64,
    range: &Range,
    error: &[u8],
) -> Result<Vec<NotSettled>, StoreError> {
    let error = String::from_utf8_lossy(error).into_owned();
    let is_awaited = outcomes::store_report(tx, sub, range.first, || {
        outcomes::Report::Failure(error.clone())
    })?;
    let range = Range {
        outcome: if is_awaited {
            Outcome::Ack
        } else {
            Outcome::Park
        },
        reason: (!is_awaited).into(),
        ..*range
    };
    settle::apply_range(tx, sub, consumer, &range, &[error], &mut Vec::new())
}

fn take_parked<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Transact,
    nth: u32,
    one: &TakeParked,
) -> Result<(), Stop> {
    let queue = lookup::queue(&tx.rows, &command.namespace, &one.queue)?;
    let sub = lookup::sub(&tx.rows, queue, &one.subscription)?;
    settings::forbid_removal(tx, queue)?;
    // Refuse to remove a parked message if a workflow step waits for its outcome. The step would be
    // reported as failed, yet a copy published by this transaction could still take effect.
    if outcomes::is_awaited(tx, sub, one.position)? {
        return Err(Refusal::InUse {
            name: one.queue.clone(),
            what: "a workflow's step there, which can be redriven or discarded but not moved",
        }
        .into());
    }
    if !park::discard_one(tx, sub, one.position)? {
        let found = Found::NotParked(one.position);
        return Err(Refusal::PreconditionFailed {
            part: Part::TakeParked,
            nth,
            found,
        }
        .into());
    }
    tx.mark_for_assignment(sub);
    Ok(())
}

fn append<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    name: &str,
    messages: Messages<'_>,
    bounds: &mut Bounds,
) -> Result<Vec<PositionRun>, Stop> {
    bounds.charge_queue_subs(tx, id)?;
    let positions = match messages.address {
        Some(address) => workflows::send::publish(tx, id, name, messages, address)?,
        None => {
            messages.check_attributes(tx, id)?;
            append::plan(tx, id, messages)?.execute(tx)?
        }
    };
    bounds.check_rows(tx)?;
    Ok(positions)
}

/// Publishes each message to every queue with a route for its subject. Refuses a message that
/// matches none.
fn publish_by_subject<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Transact,
    nth: u32,
    messages: Messages<'_>,
    bounds: &mut Bounds,
    published: &mut Vec<Placed>,
) -> Result<(), Stop> {
    let namespace = lookup::namespace(&tx.rows, &command.namespace)?;
    let mut known: BTreeMap<String, BTreeMap<String, Option<QueueId>>> = BTreeMap::new();
    let mut queues: BTreeMap<String, (Option<QueueId>, Vec<usize>)> = BTreeMap::new();
    let mut owners = crate::owner::Owners::default();
    for (at, message) in messages.heads().enumerate() {
        if !known.contains_key(&message.subject) {
            let found =
                split::queues_for_subject(tx, namespace, command, &message.subject, &mut owners)?;
            // Charge the work budget for matching the route patterns, which costs as much as
            // reading them.
            tx.rows.charge_rows(found.len() as u64);
            bounds.check_rows(tx)?;
            known.insert(message.subject.clone(), found);
        }
        let found = &known[&message.subject];
        if found.is_empty() {
            return Err(Refusal::Unroutable(message.subject).into());
        }
        for (name, id) in found {
            queues
                .entry(name.clone())
                .or_insert_with(|| (*id, Vec::new()))
                .1
                .push(at);
        }
    }
    let before = message_count(&command.publish[..nth as usize]);
    for (queue, (id, some)) in &queues {
        if let Some(id) = id {
            let indexes = some.iter().map(|at| before + *at as u32);
            rules::check_routed_schema(tx, command, *id, queue, indexes)?;
        }
    }
    let is_divided = queues
        .values()
        .any(|(_, some)| some.len() < messages.lengths.len());
    let offsets = messages.offsets();
    let plain = if is_divided {
        Some(messages.uncompressed_bytes(tx)?)
    } else {
        None
    };
    for (queue, (id, some)) in queues {
        let part = plain
            .as_ref()
            .filter(|_| some.len() < messages.lengths.len());
        let part = part.map(|plain| messages.select(plain, &some, &offsets));
        let some = match &part {
            Some((lengths, bytes, attributes)) => Messages {
                lengths,
                bytes,
                attributes: *attributes,
                ..messages
            },
            None => messages,
        };
        let positions = match id {
            Some(id) => append(tx, id, &queue, some, bounds)?,
            None => split::relay_batch(tx, namespace, command, &queue, some)?,
        };
        bounds.check_rows(tx)?;
        published.push(Placed {
            queue,
            positions,
            nth,
        });
    }
    Ok(())
}

/// Checks the session, if any, and the sequence number. Returns the number up to which the producer
/// has acknowledged its receipts.
pub(super) fn check_session<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &Transact,
) -> Result<Option<u64>, Stop> {
    if command.producer | command.epoch | command.seq == 0 {
        return Ok(None);
    }
    let row = require_session_in(tx, namespace, command.producer, command.epoch)?;
    let given = command.seq;
    let acked = row.transactions_acked.max(command.acked_seq);
    if given <= acked {
        return Err(Refusal::ReceiptForgotten { given, acked }.into());
    }
    if given - acked > TRANSACTIONS_UNACKED_MAX {
        let what = "transactions without an acknowledged receipt";
        return Err(Refusal::LimitReached {
            what,
            limit: TRANSACTIONS_UNACKED_MAX,
        }
        .into());
    }
    Ok(Some(acked))
}

/// The stored receipt, if the transaction has already been committed.
pub(super) fn find_receipt<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Transact,
) -> Result<Option<Transacted>, StoreError> {
    if command.producer == 0 || planted(Bug::TransactionRepeated) {
        return Ok(None);
    }
    let found = receipts::find(tx, command.producer, command.seq)?;
    Ok(found.map(|receipt| Transacted {
        duplicate: true,
        ..receipt
    }))
}

/// Stores a committed transaction's receipt if it has a producer session, so that a retry gets the
/// same reply. Returns that reply.
pub(super) fn finish_commit<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Transact,
    acked_seq: Option<u64>,
    done: Transacted,
) -> Done {
    if let Some(acked_seq) = acked_seq {
        receipts::add_receipt(tx, command.producer, command.seq, acked_seq, &done)?;
    }
    Ok(Reply::Transacted(done))
}
