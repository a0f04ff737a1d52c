//! Deletes a name or cancels a waiter, also from a partition that does not have the record.

use quorate_terms::joins::{EVENT_PREFIX, FAN_IN_PREFIX};

use super::home::Home;
use super::{events, reschedule_untimed, send};
use crate::command::{Cancel, Cargo, Join, Put};
use crate::error::Stop;
use crate::joins::{self, Found};
use crate::lookup;
use crate::names::KvKey;
use crate::ops::cancel::cancel;
use crate::ops::put;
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

/// Before a client's write. Deleting a name in any partition frees it, as it does without partitions.
pub(in crate::ops) fn before_write<S: Store>(
    tx: &mut Tx<'_, S>,
    id: u32,
    namespace: &str,
    put: &Put,
) -> Result<(), Stop> {
    if tx.version < JOINS || !may_delete_record(put) {
        return Ok(());
    }
    match joins::read(&tx.rows, id, KvKey::of(&put.key)?)? {
        Found::Record(record) => events::detach_waiter(tx, id, &put.key, &record),
        Found::Nothing => relay(tx, id, namespace, &put.key, ""),
        Found::Other => Ok(()),
    }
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
    if command.if_delayed && matches!(joins::read(&tx.rows, id, key)?, Found::Nothing) {
        return relay(tx, id, namespace, &command.id, &command.queue).map(|()| false);
    }
    reschedule_untimed(tx, queue, &command.queue, &command.id, 0)
}

/// Applies a relayed deletion or cancel.
pub(super) fn take<S: Store>(tx: &mut Tx<'_, S>, namespace: &str, join: &Join) -> Result<(), Stop> {
    let key = join.key.clone();
    let id = lookup::namespace(&tx.rows, namespace)?;
    // The name may be that of an ordinary key or message here.
    if !matches!(joins::read(&tx.rows, id, KvKey::of(&key)?)?, Found::Record(_)) {
        return Ok(());
    }
    if join.queue.is_empty() {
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

/// Sends a removal to partition 0, unless this is that one.
fn relay<S: Store>(tx: &mut Tx<'_, S>, id: u32, namespace: &str, key: &str, queue: &str) -> Result<(), Stop> {
    let here = Home::new(id, namespace, false);
    if here.partition == 0 {
        return Ok(());
    }
    let to = Transit { cargo: Cargo::Joins.into(), ..here.outbox() };
    transit::check_room(tx, id, &to)?;
    Ok(send(tx, id, to, &Join { key: key.into(), queue: queue.into(), removes: true, ..Join::default() })?)
}
