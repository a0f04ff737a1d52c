//! Declares queues with options, and deletes those whose lifetime is over.

use bytes::Bytes;

use super::create_queue::create_queue;
use super::delete_queue::delete;
use crate::command::{DeclareQueue, QueueOptions, RenewQueue};
use crate::error::{Done, Stop};
use crate::exchanges::options;
use crate::limits::DELETION_RETRY_MS;
use crate::names::Name;
use crate::reply::{Refusal, Reply};
use crate::store::{Store, StoreError};
use crate::tables::row::Options;
use crate::tables::{QueueId, SubId, key};
use crate::tx::Tx;
use crate::versions::OUTBOXES;
use crate::work::{Kind, Step};
use crate::workflows::settings;
use crate::{lookup, outbox, owner};

pub(crate) fn declare_queue<S: Store>(tx: &mut Tx<'_, S>, command: &DeclareQueue) -> Done {
    let DeclareQueue {
        create,
        options,
        replace,
    } = command;
    if *options != QueueOptions::default() {
        let existing =
            lookup::whole_queue(tx.rows.uncharged_store(), &create.namespace, &create.name);
        let queue = match existing {
            Ok((id, _)) => settings::read_uncharged(tx, id)?,
            Err(_) => create.queue,
        };
        settings::refuse_if_workflow(&queue, "options", "AMQP queue options")?;
    }
    let id = match lookup::queue(&tx.rows, &create.namespace, &create.name) {
        Err(Stop::Refused(Refusal::UnknownQueue(_))) if !replace => {
            create_queue(tx, create)?;
            let id = lookup::queue(&tx.rows, &create.namespace, &create.name)?;
            if *options != QueueOptions::default() {
                let name = create.name.clone();
                let owner = owner::current_owner(tx, &create.namespace);
                let default = store_options(
                    tx,
                    id,
                    &Options {
                        options: options.clone(),
                        name,
                        owner,
                        expires_at_ms: 0,
                    },
                )?;
                if let Some(default) = default {
                    tx.sub(default)?.single_active = options.single_active;
                }
            }
            id
        }
        Ok(id) if tx.version >= OUTBOXES => redeclare(tx, id, command).map(|()| id)?,
        found => found?,
    };
    update_lifetime(tx, id, false)?;
    Ok(Reply::Done)
}

/// Handles the declaration of a queue that already exists. Naming the same dead-letter exchange
/// again adds the caller to the users on whose behalf dead letters are published.
fn redeclare<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    command: &DeclareQueue,
) -> Result<(), Stop> {
    let DeclareQueue {
        create,
        options,
        replace,
    } = command;
    let mut row = options::read_options(tx, id)?.unwrap_or_else(|| Options {
        name: create.name.clone(),
        ..Options::default()
    });
    let is_same = row.options.dead_letter == options.dead_letter;
    if !replace && (!is_same || options.dead_letter.is_none()) {
        return Ok(());
    }
    if !is_same {
        row.owner = owner::current_owner(tx, &create.namespace);
    } else if row.owner.is_some() {
        row.owner =
            owner::with_earlier_owners(tx, &create.namespace, row.owner.as_ref())?.or(row.owner);
    }
    if *replace {
        tx.rows.delete(&key::deadline_unused(
            std::mem::take(&mut row.expires_at_ms),
            id,
        ))?;
        row.options = QueueOptions {
            single_active: row.options.single_active,
            ..options.clone()
        };
        return store_options(tx, id, &row).map(drop);
    }
    Ok(tx.put_message(&key::options(id), &row)?)
}

/// Stores a queue's options, and copies some of them into the rows of the queue and its `default`
/// subscription. Returns that subscription, unless it was deleted.
fn store_options<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    row: &Options,
) -> Result<Option<SubId>, Stop> {
    tx.put_message(&key::options(id), row)?;
    let queue = tx.queue(id)?;
    queue.has_options = true;
    queue.ready_limit = row.options.ready_limit;
    match lookup::sub(&tx.rows, id, "") {
        Ok(default) => {
            tx.sub(default)?.dead_letters = row.options.dead_letter.is_some();
            Ok(Some(default))
        }
        Err(Stop::Refused(_)) => Ok(None),
        Err(failed) => Err(failed),
    }
}

pub(crate) fn renew_queue<S: Store>(tx: &mut Tx<'_, S>, command: &RenewQueue) -> Done {
    update_lifetime(
        tx,
        lookup::queue(&tx.rows, &command.namespace, &command.name)?,
        false,
    )?;
    Ok(Reply::Done)
}

/// Deletes an unused auto-delete queue, or updates when the queue expires. Call after the queue was
/// renewed or its consumers changed. `had_consumer` means that, before the change, the affected
/// consumer counted as using the queue.
pub(crate) fn update_lifetime<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    had_consumer: bool,
) -> Result<(), StoreError> {
    // Return before any read if the Raft entry's version predates queue options. Replicas must
    // agree on an entry's cost, so this code must not read more rows than older builds did.
    if tx.version < crate::versions::EXCHANGES {
        return Ok(());
    }
    let Some(row) = options::read_options(tx, id)? else {
        return Ok(());
    };
    let mut is_consumed = false;
    for sub in tx.queue(id)?.subs.clone() {
        is_consumed |= tx.sub(SubId { queue: id, sub })?.non_passive_consumers() > 0;
    }
    if row.options.auto_delete && had_consumer && !is_consumed {
        return delete_unused(tx, id, row);
    }
    let expires_ms = row.options.expires_ms;
    if expires_ms == 0 && row.expires_at_ms == 0 {
        return Ok(());
    }
    expire_after(tx, id, row, if is_consumed { 0 } else { expires_ms })
}

/// Deletes an unused queue. Since no user asked for the deletion, it is postponed until the queue's
/// pending dead letters and other copies are delivered.
fn delete_unused<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    row: Options,
) -> Result<(), StoreError> {
    match outbox::has_pending_copies(tx, id)? {
        true => expire_after(tx, id, row, DELETION_RETRY_MS),
        false => delete(tx, id, Name::stored(&row.name)?),
    }
}

/// Schedules the queue to expire in `after_ms`; 0 cancels the expiry.
fn expire_after<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    mut row: Options,
    after_ms: u64,
) -> Result<(), StoreError> {
    tx.rows
        .delete(&key::deadline_unused(row.expires_at_ms, id))?;
    row.expires_at_ms = 0;
    if after_ms > 0 {
        row.expires_at_ms = tx.now_ms.saturating_add(after_ms);
        tx.rows
            .insert(&key::deadline_unused(row.expires_at_ms, id), Bytes::new())?;
    }
    tx.put_message(&key::options(id), &row)
}

/// Deletes an unused queue whose deadline has passed.
pub(crate) fn expire<S: Store>(tx: &mut Tx<'_, S>, deadline: &[u8]) -> Result<(), StoreError> {
    let id = key::Fields::of(deadline).queue()?;
    let Some(row) = options::read_options(tx, id)? else {
        return Ok(());
    };
    tx.steps.push(Step {
        time_ms: row.expires_at_ms,
        kind: Kind::Unused,
        queue: id.queue,
        sub: 0,
        first: 0,
        end: 1,
    });
    delete_unused(tx, id, row)
}
