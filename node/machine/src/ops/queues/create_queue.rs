//! Creates a queue with its `default` subscription.

use quorate_terms::partitions::{bind, split};

use super::create_sub::add_sub;
use crate::command::{CreateQueue, Filter, QueueSettings, Settings};
use crate::error::Done;
use crate::limits::{LOST_OFFSETS_MS, QUEUES_MAX};
use crate::lookup;
use crate::names::Name;
use crate::read::loss_time_ms;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::subs::{filter, forward};
use crate::tables::row::{self, Ids, Queue, Workflow};
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::versions::JOINS;
use crate::workflows::settings::resolve_sub;
use crate::{quotas, routes, rules, settings, tombstone};

pub(crate) fn create_queue<S: Store>(tx: &mut Tx<'_, S>, command: &CreateQueue) -> Done {
    let namespace = lookup::namespace(&tx.rows, &command.namespace)?;
    let name = Name::queue("name", &command.name)?;
    let queue_settings = settings::resolve_queue(&command.queue)?;
    let filter = filter::check(command.filter.as_ref())?;
    let resolved = resolve_sub(&queue_settings, &command.settings, filter)?;
    let name_key = key::queue_name(namespace, name);
    if let Some(id) = lookup::find_queue(&tx.rows, namespace, name)? {
        if routes::read_routes(&tx.rows, id)? != command.routes {
            return Err(Refusal::QueueExists(command.name.clone()).into());
        }
        return check_same_settings(tx, id, command, queue_settings, resolved, filter);
    }
    forward::check_targets(tx, namespace, &command.forward)?;
    if queue_settings.rule() != 0 {
        forward::check_not_a_target(tx, namespace, &command.name)?;
    }
    let mut counts = *tx.namespace(namespace)?;
    if counts.queues >= QUEUES_MAX {
        return Err(Refusal::LimitReached {
            what: "queues in a namespace",
            limit: QUEUES_MAX,
        }
        .into());
    }
    if quotas::definition_quotas_apply(tx.version, &command.namespace) {
        quotas::check("queues", counts.queues + 1, counts.quotas().queues)?;
        quotas::check(
            "subscriptions",
            counts.subscriptions + 1,
            counts.quotas().subscriptions,
        )?;
    }
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.last_queue += 1;
    let id = QueueId {
        namespace,
        queue: ids.last_queue,
    };
    routes::set(tx, id, &command.namespace, &command.name, &command.routes)?;
    tx.put_message(&key::ids(), &ids)?;
    counts.queues += 1;
    counts.subscriptions += 1;
    let former = tombstone::take(tx, &mut counts, namespace, name)?;
    *tx.namespace(namespace)? = counts;
    rules::record_schema_use(tx, namespace, &queue_settings)?;

    let created_at_ms = tx.now_ms;
    tx.rows.insert(&name_key, row::of_u64(id.queue))?;
    let queue = queue_settings;
    let next_position = former.next_position;
    let is_recent = |time_ms: u64| created_at_ms < time_ms.saturating_add(LOST_OFFSETS_MS);
    let may_replace_lost = tx.version >= JOINS
        && loss_time_ms(next_position.max(ids.numbers_from)).is_some_and(is_recent);
    *tx.find_queue(id)? = Some(Queue {
        may_replace_lost,
        created_at_ms,
        next_position,
        former_last: next_position - 1,
        first_token: former.next_token,
        revision: 1,
        settings: queue,
        workflow: queue.workflow().then(|| {
            Box::new(Workflow {
                namespace: bind(&command.namespace, split(&command.namespace).1.unwrap_or(0)),
                name: command.name.clone(),
                ..Workflow::default()
            })
        }),
        ..Queue::default()
    });
    let sub = add_sub(tx, id, Name::DEFAULT, resolved, filter, next_position)?;
    forward::set(
        tx,
        sub,
        &command.namespace,
        &command.name,
        Name::DEFAULT,
        &command.forward,
    )?;
    Ok(Reply::QueueCreated {
        settings: resolved,
        created: true,
        created_at_ms,
        queue,
    })
}

/// Handles a repeated creation, which succeeds only if the existing queue has the same settings.
fn check_same_settings<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    command: &CreateQueue,
    queue: QueueSettings,
    settings: Settings,
    filter: Option<&Filter>,
) -> Done {
    let other = || Refusal::QueueExists(command.name.clone());
    let Ok(sub) = lookup::sub(&tx.rows, id, Name::DEFAULT.as_str()) else {
        return Err(other().into());
    };
    let known: Option<Filter> = row::get(&tx.rows, &key::filter(sub))?;
    let same = tx.sub(sub)?.settings == settings
        && known.as_ref() == filter
        && forward::read_rules(&tx.rows, sub)? == command.forward;
    let row = tx.queue(id)?;
    let queue = queue.with_omitted_from(&row.settings);
    if !same || row.settings != queue {
        return Err(other().into());
    }
    let created_at_ms = row.created_at_ms;
    Ok(Reply::QueueCreated {
        settings,
        created: false,
        created_at_ms,
        queue,
    })
}
