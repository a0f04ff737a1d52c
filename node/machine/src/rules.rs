//! Refuses messages that the leader has not validated against their queue's current schema rule.
//! The check is needed because the rule may change after the leader has looked it up, and before
//! the command is applied.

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
use crate::workflows::settings::unsupported_error;

/// Checks a queue's schema settings. For an update, call this after the omitted settings are filled
/// in.
pub(crate) fn check_settings(queue: &QueueSettings) -> Result<(), Refusal> {
    let id = crate::settings::in_range("schema_id", queue.schema_id(), 0, 1, i32::MAX as u64)?;
    if id != 0 && queue.schema_prefix() {
        return Err(Refusal::Invalid {
            field: "schema_id",
            problem: "cannot be combined with schema_prefix".into(),
        });
    }
    match queue.workflow() && queue.rule() != 0 {
        true => Err(unsupported_error("schema_id", "a schema")),
        false => Ok(()),
    }
}

/// If these queue settings have a schema, records that the namespace has had a queue with one.
pub(crate) fn record_schema_use<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    settings: &QueueSettings,
) -> Result<(), StoreError> {
    if settings.rule() != 0 {
        tx.namespace(namespace)?.has_rules = true;
    }
    Ok(())
}

/// Refuses a batch if its queue has a schema other than `passed`, the one that the leader validated
/// the batch against.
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

/// For each queue named by a transaction's batches, fan-ins and events, checks that the leader
/// validated the messages against the queue's current schema.
pub(crate) fn check_named_queue_schemas<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &Transact,
) -> Result<(), Stop> {
    // If the leader validated any message, remember that the namespace uses schemas. The queues
    // with schemas may exist only in other partitions.
    if !command.validated.is_empty() {
        tx.namespace(namespace)?.has_rules = true;
    }
    if command.publish.is_empty() && command.joins.is_empty() || !may_have_schemas(tx, namespace)? {
        return Ok(());
    }
    let published = command.publish.iter().map(|it| &it.queue);
    for queue in published.chain(command.joins.iter().map(|it| &it.queue)) {
        if let Ok(name) = Name::queue("queue", queue)
            && let Some(id) = lookup::find_queue(&tx.rows, namespace, name)?
        {
            check_routed_schema(tx, command, id, queue, [])?;
        }
    }
    Ok(())
}

/// Checks that the leader validated the transaction's messages with these indexes against the
/// queue's current schema.
pub(crate) fn check_routed_schema<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Transact,
    id: QueueId,
    name: &str,
    indexes: impl IntoIterator<Item = u32>,
) -> Result<(), Stop> {
    if !may_have_schemas(tx, id.namespace)? {
        return Ok(());
    }
    // Read the queue's row without caching it. In a large fan-out, this queue may get its messages
    // only in a later Raft entry, so this entry does not need the row again.
    let rule = match tx.loaded_queue(id) {
        Some(row) => row.settings.rule(),
        None => row::get::<Queue>(tx.rows.uncharged_store(), &key::queue(id))?
            .map_or(0, |row| row.settings.rule()),
    };
    if rule == 0 {
        return Ok(());
    }
    let is_validated = find_validation(command, name).is_some_and(|it| {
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

/// Whether the transaction's message with this index violates the queue's schema.
pub(crate) fn is_invalid(command: &Transact, queue: &str, index: u32) -> bool {
    find_validation(command, queue).is_some_and(|it| it.invalid.binary_search(&index).is_ok())
}

fn find_validation<'a>(command: &'a Transact, queue: &str) -> Option<&'a Validated> {
    let all = &command.validated;
    let found = all.binary_search_by(|it| it.queue.as_str().cmp(queue));
    found.ok().map(|at| &all[at])
}

fn may_have_schemas<S: Store>(tx: &mut Tx<'_, S>, namespace: u32) -> Result<bool, StoreError> {
    Ok(tx.version >= JOINS && tx.namespace(namespace)?.has_rules)
}
