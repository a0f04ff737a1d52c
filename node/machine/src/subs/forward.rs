//! Collects the messages that match a forward rule while an entry's commands are applied.
//! `ops/routing/forward.rs` publishes the copies afterwards.

use quorate_terms::routing::parks_rejects;

use super::runs::Run;
use crate::command::{Forward, ForwardOn};
use crate::error::Stop;
use crate::lookup;
use crate::names::Name;
use crate::read::forward_sources;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Forwarding, Unsent};
use crate::tables::{Failures, QueueId, SubId, chunk, key};
use crate::transit::Placing;
use crate::tx::Tx;

/// Validates the forward rules for a subscription of `queue`.
pub(crate) fn check(rules: &Forward, queue: &str) -> Result<(), Refusal> {
    for to in rules.queues() {
        Name::queue("forward", to)?;
        if to == queue {
            let problem = format!("queue {to} cannot forward to itself; choose another queue");
            return Err(Refusal::Invalid {
                field: "forward",
                problem: problem.into(),
            });
        }
    }
    Ok(())
}

/// Refuses a forward rule if its target queue is missing, which is usually a mistake. This does not
/// prevent deleting the target later. Also refuses a target with a schema, because forwarded copies
/// are never validated. Only partition 0 has all queues, so the other partitions skip the check.
pub(crate) fn check_targets<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    rules: &Forward,
) -> Result<(), Stop> {
    if tx.placing == Placing::Arrived {
        return Ok(());
    }
    for to in rules.queues() {
        let target = lookup::find_queue(&tx.rows, namespace, Name::queue("forward", to)?)?;
        let target = target.ok_or_else(|| Refusal::UnknownQueue(to.into()))?;
        if tx.queue(target)?.settings.rule() != 0 {
            let problem = format!("{to:?} has a schema, and copies are not validated");
            return Err(Refusal::Invalid {
                field: "forward",
                problem: problem.into(),
            }
            .into());
        }
    }
    Ok(())
}

/// Refuses to give a schema to a queue that is the target of a forward rule. See [`check_targets`].
pub(crate) fn check_not_a_target<S: Store>(
    tx: &Tx<'_, S>,
    namespace: u32,
    queue: &str,
) -> Result<(), Stop> {
    if tx.placing == Placing::Arrived || forward_sources(&tx.rows, namespace, queue)?.is_empty() {
        return Ok(());
    }
    Err(Refusal::Invalid {
        field: "schema_id",
        problem: "a forward rule sends copies to this queue, and those are not validated".into(),
    }
    .into())
}

/// Reads a subscription's forward rules.
pub(crate) fn read_rules(rows: &impl Read, id: SubId) -> Result<Forward, StoreError> {
    Ok(row::get(rows, &key::forward(id))?
        .map_or_else(Forward::default, |row: Forwarding| row.rules))
}

/// Replaces a subscription's forward rules with ones that have passed [`check`].
pub(crate) fn set<S: Store>(
    tx: &mut Tx<'_, S>,
    id: SubId,
    namespace: &str,
    queue: &str,
    subscription: Name<'_>,
    rules: &Forward,
) -> Result<(), StoreError> {
    let some = *rules != Forward::default();
    tx.sub(id)?.forwards = some;
    if !some {
        return tx.rows.delete(&key::forward(id));
    }
    let row = Forwarding {
        rules: rules.clone(),
        queue: queue.into(),
        subscription: subscription.as_str().into(),
        owner: crate::owner::current_owner(tx, namespace),
    };
    tx.put_message(&key::forward(id), &row)
}

/// Schedules dead-letter copies of the messages in `run`, if the subscription has a target for the
/// reason `on`. The messages and their failure reasons must still be stored.
pub(crate) fn schedule_copies<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    run: &Run,
    on: ForwardOn,
) -> Result<(), StoreError> {
    let Some(rule) = find_target(tx, sub, on)? else {
        return Ok(());
    };
    let mut at = run.first;
    while at < run.end() {
        let chunk = chunk::containing(&tx.rows, sub.queue, at)?;
        // Messages with recorded failures are forwarded singly, each with its own reason.
        let stop = if run.noted {
            at + 1
        } else {
            chunk.end().min(run.end())
        };
        let reason = if run.noted {
            last_reason(tx, sub, at)?
        } else {
            String::new()
        };
        let unsent = Unsent {
            namespace: sub.queue.namespace,
            queue: sub.queue.queue,
            sub: sub.sub,
            on: on.into(),
            first_position: at,
            lengths: (at..stop)
                .map(|position| chunk.bytes(position, position + 1) as u32)
                .collect(),
            chunk: chunk.first,
            offset: chunk.offset(at) as u32,
            attempt: run.attempt,
            deaths: run.deaths,
            reason,
            were_forwarded: chunk.was_forwarded(),
            ..rule.clone()
        };
        tx.unsent.push(unsent);
        at = stop;
    }
    Ok(())
}

/// Whether a message is removed instead of parked when a consumer asks to park it. That happens if
/// the queue has a dead-letter exchange, or if the consumer is set to discard such messages. A
/// policy in the queue's labels overrides the consumer's setting, which may be out of date.
pub(crate) fn removes_parked<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    consumer: u64,
) -> Result<bool, StoreError> {
    let mut discards = tx.find_consumer(consumer)?.is_some_and(|row| row.discards);
    if discards && let Some(row) = crate::exchanges::options::read_options(tx, sub.queue)? {
        discards = !parks_rejects(
            row.options
                .labels
                .iter()
                .map(|label| (&*label.name, &*label.value)),
        );
    }
    Ok((discards || tx.sub(sub)?.dead_letters) && read_rules(&tx.rows, sub)?.parked.is_empty())
}

/// Where dead letters go for the reason `on`: to the forward rule's queue, or else to the
/// dead-letter exchange.
fn find_target<S: Store>(
    tx: &mut Tx<'_, S>,
    sub: SubId,
    on: ForwardOn,
) -> Result<Option<Unsent>, StoreError> {
    if tx.sub(sub)?.forwards {
        let Forwarding {
            rules,
            queue: from_queue,
            subscription: from_subscription,
            owner,
        } = row::get(&tx.rows, &key::forward(sub))?
            .ok_or_else(|| StoreError(format!("missing forward rules record for {sub:?}")))?;
        if !rules.to(on).is_empty() {
            return Ok(Some(Unsent {
                from_queue,
                from_subscription,
                to: rules.to(on).into(),
                owner,
                ..Unsent::default()
            }));
        }
    }
    if !tx.sub(sub)?.dead_letters {
        return Ok(None);
    }
    let row = crate::exchanges::options::read_options(tx, sub.queue)?.unwrap_or_default();
    Ok(row.options.dead_letter.map(|to| Unsent {
        from_queue: row.name,
        to: format!("exchange {:?}", to.exchange),
        owner: row.owner,
        dead_letter: Some(to),
        ..Unsent::default()
    }))
}

fn last_reason<S: Store>(tx: &Tx<'_, S>, sub: SubId, position: u64) -> Result<String, StoreError> {
    let row: Failures = row::get(&tx.rows, &key::failures(sub, position))?.unwrap_or_default();
    Ok(row
        .failures
        .last()
        .map_or_else(String::new, |failure| failure.reason.clone()))
}

/// Deletes the body of a deleted chunk. The deletion is postponed while any messages wait to be
/// forwarded, because the body may contain them.
pub(crate) fn delete_body<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    first_position: u64,
) -> Result<(), StoreError> {
    if tx.unsent.is_empty() && !tx.has_unsent()? {
        return crate::shared::release_body(tx, queue, first_position);
    }
    tx.rows.insert(
        &key::garbage_body(queue, first_position),
        bytes::Bytes::new(),
    )
}
