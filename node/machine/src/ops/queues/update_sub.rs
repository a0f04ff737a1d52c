//! Updates a subscription's settings, and pauses or resumes it.

use super::update_queue::check_revision;
use crate::command::{Filter, Pause, UpdateSub};
use crate::error::{Done, Stop};
use crate::lookup;
use crate::names::Name;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::subs::{filter, forward};
use crate::tables::{SubId, key, row};
use crate::tx::Tx;
use crate::workflows::settings;

pub(crate) fn update_sub<S: Store>(tx: &mut Tx<'_, S>, command: &UpdateSub) -> Done {
    let id = find(tx, &command.namespace, &command.queue, &command.name)?;
    let filter = filter::check(command.filter.as_ref())?;
    let resolved = settings::resolve_sub(
        &settings::read_uncharged(tx, id.queue)?,
        &command.settings,
        filter,
    )?;
    let sub = tx.sub(id)?;
    check_revision(command.revision, sub.revision)?;
    for (field, same) in [
        ("order", sub.settings.order == resolved.order),
        (
            "per_key_inflight",
            sub.settings.per_key_inflight == resolved.per_key_inflight,
        ),
    ] {
        if !same {
            let problem = "cannot be changed; create a new subscription";
            return Err(Refusal::Invalid {
                field,
                problem: problem.into(),
            }
            .into());
        }
    }
    let same = sub.settings == resolved;
    let filter_key = key::filter(id);
    let known: Option<Filter> = row::get(&tx.rows, &filter_key)?;
    let forwards = forward::read_rules(&tx.rows, id)? == command.forward;
    if same && forwards && known.as_ref() == filter {
        return Ok(Reply::Updated {
            revision: tx.sub(id)?.revision,
        });
    }
    if !forwards {
        forward::check_targets(tx, id.queue.namespace, &command.forward)?;
        let name = Name::or_default("name", &command.name)?;
        forward::set(
            tx,
            id,
            &command.namespace,
            &command.queue,
            name,
            &command.forward,
        )?;
    }
    match filter {
        Some(filter) => tx.put_message(&filter_key, filter)?,
        None => tx.rows.delete(&filter_key)?,
    }
    let sub = tx.sub(id)?;
    sub.settings = resolved;
    sub.filtered = filter.is_some();
    sub.revision += 1;
    Ok(Reply::Updated {
        revision: sub.revision,
    })
}

pub(crate) fn pause<S: Store>(tx: &mut Tx<'_, S>, command: &Pause) -> Done {
    let id = find(tx, &command.namespace, &command.queue, &command.name)?;
    let now_ms = tx.now_ms;
    let sub = tx.sub(id)?;
    if sub.paused != command.paused {
        sub.paused = command.paused;
        sub.paused_ms = if command.paused { now_ms } else { 0 };
    }
    tx.mark_for_assignment(id);
    Ok(Reply::Done)
}

/// Looks up a subscription by namespace, queue and subscription name.
pub(crate) fn find<S: Store>(
    tx: &Tx<'_, S>,
    namespace: &str,
    queue: &str,
    sub: &str,
) -> Result<SubId, Stop> {
    let queue = lookup::queue(&tx.rows, namespace, queue)?;
    lookup::sub(&tx.rows, queue, sub)
}
