//! Deletes a fan-in or event, or cancels a wait for an event, even from a partition that does not
//! store its state.

use quorate_terms::joins::{EVENT_PREFIX, FAN_IN_PREFIX};

use super::home::Home;
use super::{events, push_to_outbox, reschedule_untimed};
use crate::command::{Cancel, Cargo, Join, Put};
use crate::error::Stop;
use crate::joins::{self, Found};
use crate::lookup;
use crate::names::KvKey;
use crate::ops::consume::cancel::cancel;
use crate::ops::put;
use crate::reply::Refusal;
use crate::store::Store;
use crate::tables::row::Transit;
use crate::transit;
use crate::tx::Tx;
use crate::versions::JOINS;

/// Whether a KV write may delete the record of a fan-in or event, or the marker that stands in for
/// a record in another partition.
pub(in crate::ops) fn may_delete_record(put: &Put) -> bool {
    put.delete && (put.key.starts_with(FAN_IN_PREFIX) || put.key.starts_with(EVENT_PREFIX))
}

/// Applies a client's KV write, and returns the key's version. Deleting the key of a fan-in or
/// event frees its name for reuse, even if another partition stores its state. With `keeps_open`,
/// an incomplete fan-in or event is not deleted.
pub(in crate::ops) fn write_key<S: Store>(
    tx: &mut Tx<'_, S>,
    id: u32,
    namespace: &str,
    put: &Put,
    keeps_open: bool,
) -> Result<u64, Stop> {
    if tx.version >= JOINS && may_delete_record(put) {
        match joins::read(&tx.rows, id, KvKey::of(&put.key)?)? {
            Found::Record(record) if keeps_open && record.survives_deletion() => return Ok(0),
            Found::Record(record) => events::detach_waiter(tx, id, &put.key, &record)?,
            Found::Nothing => relay(
                tx,
                id,
                namespace,
                Join {
                    key: put.key.clone(),
                    keeps_open,
                    ..Join::default()
                },
            )?,
            Found::Other => {}
        }
    }
    put::put(tx, id, put)
}

/// Cancels a wait for an event if no delayed message in this partition serves as its timer. Returns
/// true if the caller has nothing more to cancel.
///
/// The transaction never learns the result of a relayed cancel. So the cancel is relayed to
/// partition 0 only if it has `if_delayed` set, and therefore cannot fail.
pub(in crate::ops) fn cancel_waiter<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: &str,
    command: &Cancel,
) -> Result<bool, Stop> {
    if tx.version < JOINS || command.position != 0 || !command.id.starts_with(EVENT_PREFIX) {
        return Ok(false);
    }
    let Ok(key) = KvKey::of(&command.id) else {
        return Ok(false);
    };
    let id = lookup::namespace(&tx.rows, namespace)?;
    let queue = lookup::queue(&tx.rows, namespace, &command.queue);
    if command.if_delayed && matches!(joins::read(&tx.rows, id, key)?, Found::Nothing) {
        let removal = Join {
            key: command.id.clone(),
            queue: command.queue.clone(),
            ..Join::default()
        };
        relay(tx, id, namespace, removal)?;
        // A queue that is missing here may still exist: only partition 0 has every queue.
        let is_missing = matches!(queue, Err(Stop::Refused(Refusal::UnknownQueue(_))));
        return Ok(is_missing && Home::new(id, namespace, false).partition > 0);
    }
    reschedule_untimed(tx, queue?, &command.queue, &command.id, 0)
}

/// Applies the deletion of a fan-in or event, or the cancellation of a wait, that another partition
/// has relayed.
pub(super) fn apply_relayed<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: &str,
    join: &Join,
) -> Result<(), Stop> {
    let key = join.key.clone();
    let id = lookup::namespace(&tx.rows, namespace)?;
    // Ignore a name that is not a fan-in or event in this partition: it may belong to an ordinary
    // KV key or message.
    if !matches!(
        joins::read(&tx.rows, id, KvKey::of(&key)?)?,
        Found::Record(_)
    ) {
        return Ok(());
    }
    if join.queue.is_empty() {
        let delete = Put {
            key,
            delete: true,
            ..Put::default()
        };
        return write_key(tx, id, namespace, &delete, join.keeps_open).map(drop);
    }
    match cancel(
        tx,
        namespace,
        &Cancel {
            queue: join.queue.clone(),
            id: key,
            if_delayed: true,
            ..Cancel::default()
        },
    ) {
        Err(Stop::Refused(Refusal::UnknownQueue(_))) => Ok(()),
        done => done,
    }
}

/// Relays the deletion of a fan-in or event, or the cancellation of a wait, to partition 0. Does
/// nothing in partition 0 itself.
fn relay<S: Store>(
    tx: &mut Tx<'_, S>,
    id: u32,
    namespace: &str,
    removal: Join,
) -> Result<(), Stop> {
    let here = Home::new(id, namespace, false);
    if here.partition == 0 {
        return Ok(());
    }
    let to = Transit {
        cargo: Cargo::Joins.into(),
        ..here.outbox_template()
    };
    transit::check_capacity(tx, id, &to, None)?;
    Ok(push_to_outbox(
        tx,
        id,
        to,
        &Join {
            removes: true,
            ..removal
        },
    )?)
}
