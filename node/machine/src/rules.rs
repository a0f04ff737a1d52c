//! Refuses messages that the leader has not validated against their queue's current rule. This
//! closes the gap between the leader's lookup of a rule and the command's place in the log.

use quorate_simpoint::{Bug, planted};

use crate::command::{QueueSettings, Transact, Validated};
use crate::error::Stop;
use crate::lookup;
use crate::names::Name;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::row::{self, Queue};
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::versions::JOINS;
use crate::workflows::settings::unsupported;

/// Checks a queue's settings, after an update has kept those that it omits.
pub(crate) fn check_settings(queue: &QueueSettings) -> Result<(), Refusal> {
    let id = crate::settings::in_range("schema_id", queue.schema_id(), 0, 1, i32::MAX as u64)?;
    if id != 0 && queue.schema_prefix() {
        return Err(Refusal::Invalid {
            field: "schema_id",
            problem: "cannot be combined with schema_prefix".into(),
        });
    }
    match queue.workflow() && queue.rule() != 0 {
        true => Err(unsupported("schema_id", "a schema")),
        false => Ok(()),
    }
}

/// Records that a queue of the namespace has got these settings.
pub(crate) fn note<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    settings: &QueueSettings,
) -> Result<(), StoreError> {
    if settings.rule() != 0 {
        tx.namespace(namespace)?.has_rules = true;
    }
    Ok(())
}

/// Checks a batch that has passed the rule `passed`.
pub(crate) fn check_batch<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    name: &str,
    passed: u32,
) -> Result<(), Stop> {
    match tx.queue(id)?.settings.rule() {
        rule if rule == 0 || rule == passed => Ok(()),
        _ => Err(Refusal::Unvalidated(name.into()).into()),
    }
}

/// Checks the queues that a transaction's batches and joins name.
pub(crate) fn check_named<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &Transact,
) -> Result<(), Stop> {
    // This is how a partition learns that the queues of other partitions may have rules.
    if !command.validated.is_empty() {
        tx.namespace(namespace)?.has_rules = true;
    }
    if command.publish.is_empty() && command.joins.is_empty() || !has_rules(tx, namespace)? {
        return Ok(());
    }
    let published = command.publish.iter().map(|it| &it.queue);
    for queue in published.chain(command.joins.iter().map(|it| &it.queue)) {
        if let Ok(name) = Name::queue("queue", queue)
            && let Some(id) = lookup::find_queue(&tx.rows, namespace, name)?
        {
            check_routed(tx, command, id, queue, [])?;
        }
    }
    Ok(())
}

/// Checks a queue that gets the transaction's messages with these indexes.
pub(crate) fn check_routed<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Transact,
    id: QueueId,
    name: &str,
    indexes: impl IntoIterator<Item = u32>,
) -> Result<(), Stop> {
    if !has_rules(tx, id.namespace)? {
        return Ok(());
    }
    // A fan-out does not load the queues that it leaves to later entries.
    let rule = match tx.loaded_queue(id) {
        Some(row) => row.settings.rule(),
        None => row::get::<Queue>(tx.rows.uncharged_store(), &key::queue(id))?
            .map_or(0, |row| row.settings.rule()),
    };
    if rule == 0 {
        return Ok(());
    }
    let is_validated = find(command, name).is_some_and(|it| {
        let covers = |index| {
            it.routed.binary_search(&index).is_ok() && it.invalid.binary_search(&index).is_err()
        };
        it.rule == rule && indexes.into_iter().all(covers)
    });
    match is_validated || planted(Bug::StaleRuleAccepted) {
        true => Ok(()),
        false => Err(Refusal::Unvalidated(name.into()).into()),
    }
}

/// Whether the transaction's message with this index breaks the queue's rule.
pub(crate) fn is_invalid(command: &Transact, queue: &str, index: u32) -> bool {
    find(command, queue).is_some_and(|it| it.invalid.binary_search(&index).is_ok())
}

fn find<'a>(command: &'a Transact, queue: &str) -> Option<&'a Validated> {
    let all = &command.validated;
    let found = all.binary_search_by(|it| it.queue.as_str().cmp(queue));
    found.ok().map(|at| &all[at])
}

fn has_rules<S: Store>(tx: &mut Tx<'_, S>, namespace: u32) -> Result<bool, StoreError> {
    Ok(tx.version >= JOINS && tx.namespace(namespace)?.has_rules)
}
