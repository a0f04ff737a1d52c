//! Deletes a name or cancels a waiter, also from a partition that has only relayed its steps.

use quorate_terms::joins::{EVENT_PREFIX, FAN_IN_PREFIX};

use super::home::Home;
use super::{events, send, write};
use crate::command::{Cancel, Cargo, Join, Put};
use crate::error::Stop;
use crate::joins::{self, Found, Record};
use crate::lookup;
use crate::names::KvKey;
use crate::ops::cancel::cancel;
use crate::ops::put::{self, Writer};
use crate::reply::Refusal;
use crate::store::Store;
use crate::tables::QueueId;
use crate::tables::row::Transit;
use crate::transit;
use crate::tx::Tx;
use crate::versions::JOINS;

/// Whether a write may delete a record, or the note that stands for one.
pub(in crate::ops) fn may_delete_record(put: &Put) -> bool {
    put.delete && (put.key.starts_with(FAN_IN_PREFIX) || put.key.starts_with(EVENT_PREFIX))
}

/// Before a client's write. Deleting a name where its steps ran frees it, as it does without partitions.
pub(in crate::ops) fn before_write<S: Store>(
    tx: &mut Tx<'_, S>,
    id: u32,
    namespace: &str,
    put: &Put,
) -> Result<(), Stop> {
    if tx.version < JOINS || !may_delete_record(put) {
        return Ok(());
    }
    let key = KvKey::of(&put.key)?;
    if let Found::Record(record) = joins::read(&tx.rows, id, key)? {
        return events::detach_waiter(tx, id, &put.key, &record);
    }
    if !joins::is_relayed(&tx.rows, id, key)? {
        return Ok(());
    }
    // Each needs an earlier step, which the outbox's limit has admitted.
    Ok(send(
        tx,
        id,
        to_first(id, namespace),
        &Join { key: put.key.clone(), removes: true, ..Join::default() },
    )?)
}

/// Cancels a waiter that has no timer here. Returns whether that is all there is to do. Only a cancel that
/// cannot fail is relayed, because its transaction does not learn the result.
pub(in crate::ops) fn cancel_waiter<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    namespace: &str,
    command: &Cancel,
) -> Result<bool, Stop> {
    if tx.version < JOINS || command.position != 0 || !command.id.starts_with(EVENT_PREFIX) {
        return Ok(false);
    }
    let Ok(key) = KvKey::of(&command.id) else { return Ok(false) };
    let id = queue.namespace;
    if command.if_delayed && joins::is_relayed(&tx.rows, id, key)? {
        let to = to_first(id, namespace);
        transit::check_room(tx, id, &to)?;
        let join =
            Join { key: command.id.clone(), queue: command.queue.clone(), removes: true, ..Join::default() };
        send(tx, id, to, &join)?;
        return Ok(false);
    }
    let epoch = joins::epoch(queue, tx.queue(queue)?);
    let Some(then) = joins::untimed_waiter(&tx.rows, queue, &command.queue, epoch, &command.id)? else {
        return Ok(false);
    };
    write(tx, id, &command.id, &Record::Waiting(then.due_at(0)), 0, Writer::Join { needs_quota: false })?;
    Ok(true)
}

/// Applies a relayed deletion or cancel.
pub(super) fn take<S: Store>(tx: &mut Tx<'_, S>, namespace: &str, join: &Join) -> Result<(), Stop> {
    let key = join.key.clone();
    if join.queue.is_empty() {
        let id = lookup::namespace(&tx.rows, namespace)?;
        let delete = Put { key, delete: true, ..Put::default() };
        before_write(tx, id, namespace, &delete)?;
        return put::put(tx, id, &delete).map(drop);
    }
    match cancel(
        tx,
        namespace,
        &Cancel { queue: join.queue.clone(), id: key, if_delayed: true, ..Cancel::default() },
    ) {
        Err(Stop::Refused(Refusal::UnknownQueue(_))) => Ok(()),
        done => done,
    }
}

fn to_first(id: u32, namespace: &str) -> Transit {
    Transit { cargo: Cargo::Joins.into(), ..Home::new(id, namespace, false).outbox() }
}
