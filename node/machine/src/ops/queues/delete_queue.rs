//! Deletes a queue. The command immediately removes the queue's names, and makes its consumer
//! sessions unusable. The sessions are cleaned up within the entry's work budget. Later ticks
//! remove the remaining sessions, and the queue's messages and leases.

use crate::command::{DeleteQueue, RemoveQueue};
use crate::error::Done;
use crate::exchanges;
use crate::lookup;
use crate::names::Name;
use crate::outbox;
use crate::reply::{Refusal, Reply};
use crate::routes;
use crate::store::{Read, Store, StoreError};
use crate::subs::following;
use crate::tables::row::{Queue, Sub};
use crate::tables::{Key, QueueId, SubId, Table, key};
use crate::tombstone;
use crate::tx::Tx;

pub(crate) fn delete_queue<S: Store>(tx: &mut Tx<'_, S>, command: &DeleteQueue) -> Done {
    let id = lookup::queue(&tx.rows, &command.namespace, &command.name)?;
    delete(tx, id, Name::queue("name", &command.name)?)?;
    Ok(Reply::Done)
}

pub(crate) fn remove_queue<S: Store>(tx: &mut Tx<'_, S>, command: &RemoveQueue) -> Done {
    let id = lookup::queue(&tx.rows, &command.namespace, &command.name)?;
    let queue = tx.queue(id)?.clone();
    let mut has_consumers = false;
    let mut has_messages = outbox::has_pending_copies(tx, id)?;
    for sub in &queue.subs {
        let sub = tx.sub(SubId {
            queue: id,
            sub: *sub,
        })?;
        has_consumers |= sub.non_passive_consumers() > 0;
        has_messages |= sub.length(&queue) > sub.parked + sub.leased;
    }
    let obstacles = [
        (command.if_unused && has_consumers, "consumers"),
        (command.if_empty && has_messages, "messages"),
    ];
    if let Some((_, what)) = obstacles.into_iter().find(|(applies, _)| *applies) {
        return Err(Refusal::InUse {
            name: command.name.clone(),
            what,
        }
        .into());
    }
    delete(tx, id, Name::queue("name", &command.name)?)?;
    Ok(Reply::Done)
}

pub(crate) fn delete<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    name: Name<'_>,
) -> Result<(), StoreError> {
    if tx.version >= crate::versions::EXCHANGES {
        exchanges::options::remove(tx, id)?;
        exchanges::remove::remove_bindings_to(tx, id.namespace, false, name.as_str())?;
    }
    if tx.version >= crate::versions::JOINS {
        crate::ops::partitioned::passed::migrate_markers(tx, id, name.as_str())?;
    }
    tx.rows.delete(&key::queue_name(id.namespace, name))?;
    let Queue {
        subs,
        next_position,
        first_token: mut next_token,
        ..
    } = tx.queue(id)?.clone();
    let held = subs.len() as u64;
    let mut seats = Vec::new();
    for sub in subs {
        let sub = SubId { queue: id, sub };
        let Sub {
            next_token: of_sub,
            seat,
            consumers,
            unseen_from,
            ..
        } = *tx.sub(sub)?;
        next_token = next_token.max(of_sub);
        if consumers > 0 {
            seats.push(SubId { sub: seat, ..sub });
        }
        if unseen_from != 0 {
            tx.rows.delete(&key::pending_scan(sub))?;
        }
        *tx.find_sub(sub)? = None;
        tx.forget_lanes(sub);
    }
    let names = key::of_queue(Table::SubName, id);
    while let Some((name, _)) = tx.rows.first(&names, &names.end())? {
        tx.rows.delete(&Key::read(&name)?)?;
    }
    let Queue {
        retain_due_ms: due_ms,
        status_bytes,
        ..
    } = *tx.queue(id)?;
    if due_ms != 0 {
        tx.rows.remove(&key::deadline_retain(due_ms, id), &[])?;
    }
    crate::workflows::end::on_deletion(tx, id)?;
    routes::remove(tx, id)?;
    let was_partitioned = tx
        .find_queue(id)?
        .take()
        .is_some_and(|row| row.partitions() > 0);
    let mut counts = *tx.namespace(id.namespace)?;
    counts.partitioned_queues = counts
        .partitioned_queues
        .saturating_sub(was_partitioned.into());
    counts.subscriptions = counts.subscriptions.saturating_sub(held);
    counts.status_bytes = counts.status_bytes.saturating_sub(status_bytes);
    counts.queues = counts.queues.saturating_sub(1);
    tombstone::insert(
        tx,
        &mut counts,
        id.namespace,
        name,
        next_position,
        next_token,
    )?;
    *tx.namespace(id.namespace)? = counts;
    tx.rows
        .insert(&key::garbage_queue(id), bytes::Bytes::new())?;
    for seat in seats {
        following::start_ending(tx, seat)?;
    }
    Ok(())
}
