//! Declares queues with options, and deletes those whose lifetime is over.

use bytes::Bytes;
use quorate_terms::routing::{STRATEGY_LABEL, is_at_most_once};

use super::create_queue::create_queue;
use super::delete_queue::delete;
use crate::command::{DeclareQueue, Label, QueueOptions, RenewQueue};
use crate::error::{Done, Stop};
use crate::exchanges::options;
use crate::names::Name;
use crate::reply::{Refusal, Reply};
use crate::store::{Store, StoreError};
use crate::tables::row::Options;
use crate::tables::{QueueId, SubId, key};
use crate::tx::Tx;
use crate::versions::OUTBOXES;
use crate::work::{Kind, Step};
use crate::{lookup, owner};

pub(crate) fn declare_queue<S: Store>(tx: &mut Tx<'_, S>, command: &DeclareQueue) -> Done {
    let DeclareQueue { create, options } = command;
    let id = match lookup::queue(&tx.rows, &create.namespace, &create.name) {
        Err(Stop::Refused(Refusal::UnknownQueue(_))) => {
            create_queue(tx, create)?;
            let id = lookup::queue(&tx.rows, &create.namespace, &create.name)?;
            if *options != QueueOptions::default() {
                let (name, owner) = (create.name.clone(), owner::current(tx, &create.namespace));
                tx.put_message(
                    &key::options(id),
                    &Options { options: options.clone(), name, owner, expires_at_ms: 0 },
                )?;
                tx.queue(id)?.has_options = true;
                let default = lookup::sub(&tx.rows, id, "")?;
                tx.sub(default)?.dead_letters = options.dead_letter.is_some();
            }
            id
        }
        Ok(id) if tx.version >= OUTBOXES => redeclare(tx, id, command).map(|()| id)?,
        found => found?,
    };
    used(tx, id, false)?;
    Ok(Reply::Done)
}

/// Declaring a queue again with the same dead-letter exchange makes the caller one of its owners, and can
/// switch it to `at-least-once`.
fn redeclare<S: Store>(tx: &mut Tx<'_, S>, id: QueueId, command: &DeclareQueue) -> Result<(), StoreError> {
    let Some(mut row) = options::of(tx, id)? else { return Ok(()) };
    if row.options.dead_letter.is_none() || row.options.dead_letter != command.options.dead_letter {
        return Ok(());
    }
    if row.owner.is_some() {
        row.owner = owner::joined(tx, &command.create.namespace, row.owner.as_ref())?.or(row.owner);
    }
    let labels = &mut row.options.labels;
    let asks = |label: &Label| label.name.ends_with(STRATEGY_LABEL) && label.value == "at-least-once";
    if command.options.labels.iter().any(asks)
        && is_at_most_once(labels.iter().map(|label| (&*label.name, &*label.value)))
    {
        labels.retain(|label| label.name != STRATEGY_LABEL);
        labels.push(Label { name: STRATEGY_LABEL.into(), value: "at-least-once".into() });
    }
    tx.put_message(&key::options(id), &row)
}

pub(crate) fn renew_queue<S: Store>(tx: &mut Tx<'_, S>, command: &RenewQueue) -> Done {
    used(tx, lookup::queue(&tx.rows, &command.namespace, &command.name)?, false)?;
    Ok(Reply::Done)
}

/// Call after a queue was renewed or its consumers changed. `had_consumer`: the session that changed was not
/// passive before.
pub(super) fn used<S: Store>(tx: &mut Tx<'_, S>, id: QueueId, had_consumer: bool) -> Result<(), StoreError> {
    // Older entries must not read more rows than they did.
    if tx.version < crate::versions::EXCHANGES {
        return Ok(());
    }
    let Some(mut row) = options::of(tx, id)? else { return Ok(()) };
    let mut is_consumed = false;
    for sub in tx.queue(id)?.subs.clone() {
        is_consumed |= tx.sub(SubId { queue: id, sub })?.active() > 0;
    }
    if row.options.auto_delete && had_consumer && !is_consumed {
        return delete(tx, id, Name::stored(&row.name)?);
    }
    if row.options.expires_ms == 0 {
        return Ok(());
    }
    tx.rows.delete(&key::deadline_unused(row.expires_at_ms, id))?;
    row.expires_at_ms = 0;
    if !is_consumed {
        row.expires_at_ms = tx.now_ms.saturating_add(row.options.expires_ms);
        tx.rows.insert(&key::deadline_unused(row.expires_at_ms, id), Bytes::new())?;
    }
    tx.put_message(&key::options(id), &row)
}

/// Deletes the queue of a deadline.
pub(super) fn expire<S: Store>(tx: &mut Tx<'_, S>, deadline: &[u8]) -> Result<(), StoreError> {
    let id = key::Fields::of(deadline).queue()?;
    let Some(row) = options::of(tx, id)? else { return Ok(()) };
    tx.steps.push(Step {
        time_ms: row.expires_at_ms,
        kind: Kind::Unused,
        queue: id.queue,
        sub: 0,
        first: 0,
        end: 1,
    });
    delete(tx, id, Name::stored(&row.name)?)
}
