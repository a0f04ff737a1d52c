//! Updates a queue's settings.

use bytes::Bytes;

use super::garbage;
use crate::command::{Order, UpdateQueue};
use crate::error::Done;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::subs::{forward, sweep};
use crate::tables::{SubId, key};
use crate::tx::Tx;
use crate::{lookup, routes, rules, settings, workflows};

pub(crate) fn update_queue<S: Store>(tx: &mut Tx<'_, S>, command: &UpdateQueue) -> Done {
    let id = lookup::queue(&tx.rows, &command.namespace, &command.name)?;
    let queue = settings::resolve_queue(&command.queue)?;
    check_revision(command.revision, tx.queue(id)?.revision)?;
    for at in 0..tx.queue(id)?.subs.len() {
        let sub = SubId {
            queue: id,
            sub: tx.queue(id)?.subs[at],
        };
        let order: Order = tx.sub(sub)?.settings.order();
        settings::check_priorities("priorities", &queue, order)?;
    }
    let before = tx.queue(id)?.settings;
    let queue = queue.with_omitted_from(&before);
    settings::check_retain(&before.retain, &queue.retain)?;
    if queue.workflow() != before.workflow() {
        return Err(Refusal::Invalid {
            field: "workflow",
            problem: "cannot be changed after the queue is created".into(),
        }
        .into());
    }
    workflows::settings::check_queue(&queue)?;
    rules::check_settings(&queue)?;
    if before.rule() == 0 && queue.rule() != 0 {
        forward::check_not_a_target(tx, id.namespace, &command.name)?;
    }
    if before.retain != queue.retain && tx.queue(id)?.log.is_some() {
        let problem = "a Kafka topic's retention follows its configuration; change retention.ms or \
                       retention.bytes with a Kafka client";
        return Err(Refusal::Invalid {
            field: "retain",
            problem: problem.into(),
        }
        .into());
    }
    let has_other_routes = routes::set(tx, id, &command.namespace, &command.name, &command.routes)?;
    if before.retain != queue.retain {
        // First delete the messages that the old retention settings no longer keep. Otherwise wider
        // limits would make those messages visible again.
        garbage::sweep_unneeded(tx, id)?;
    }
    rules::record_schema_use(tx, id.namespace, &queue)?;
    let row = tx.queue(id)?;
    if before != queue || has_other_routes {
        row.settings = queue;
        row.revision += 1;
    }
    let revision = row.revision;
    if row.traced_bytes > queue.trace_bytes {
        tx.rows.put(&key::garbage_trace(id), Bytes::new())?;
    }
    if before.retain != queue.retain {
        sweep::apply_settings(tx, id)?;
    }
    if before.keep_runs_ms != queue.keep_runs_ms {
        workflows::end::set_timer(tx, id)?;
    }
    Ok(Reply::Updated { revision })
}

/// Refuses an update if the settings have changed since they were read. A `given` of 0 skips the
/// check.
pub(crate) fn check_revision(given: u64, current: u64) -> Result<(), Refusal> {
    if given != 0 && given != current {
        return Err(Refusal::RevisionChanged { given, current });
    }
    Ok(())
}
