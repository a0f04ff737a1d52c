//! Creates and changes partitioned queues. Partition 0 decides every change, and relays the queue's
//! new settings to the other partitions.

use prost::Message as _;
use quorate_terms::partitions::bind;

use super::{cut, definitions, local_keys};
use crate::command::{
    Cargo, Definition, Op, Order, Parcel, PartitionQueue, QueueOptions, Start, StartKind,
};
use crate::error::{Done, Stop};
use crate::exchanges::options;
use crate::lookup;
use crate::names::Name;
use crate::ops::queues::create_queue::create_queue;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::tables::row::{self, Ids, StoredParcel, Transit};
use crate::tables::{QueueId, SubId, key};
use crate::transit;
use crate::tx::Tx;
use crate::versions::{JOINS, OUTBOXES};

pub(crate) fn partition_queue<S: Store>(tx: &mut Tx<'_, S>, command: &PartitionQueue) -> Done {
    let PartitionQueue {
        ref create,
        partitions,
        raises,
        ..
    } = *command;
    tx.atomically(|tx| {
        let reply = if raises {
            Reply::Done
        } else {
            create_queue(tx, create)?
        };
        let (id, before) = lookup::whole_queue(&tx.rows, &create.namespace, &create.name)?;
        match reply {
            Reply::QueueCreated { created: false, .. } if before == partitions => return Ok(reply),
            Reply::QueueCreated { created: false, .. } => {
                let name = create.name.clone();
                let settings = "partitions".into();
                return Err(Refusal::SettingsDiffer {
                    is_queue: true,
                    name,
                    settings,
                }
                .into());
            }
            Reply::Done if before != partitions => {
                check_partition_increase(tx, id, before, command)?;
                if !command.remaps_keys {
                    cut::hold_back_new_partitions(tx, id)?;
                }
            }
            Reply::Done if command.releases => cut::release_all(tx, id)?,
            _ => {}
        }
        set_partition_count(tx, command, id, before)?;
        Ok(reply)
    })
}

/// Changes a queue's partition count from `before` to the count in the command, and sends the
/// queue's definition to the partitions.
pub(crate) fn set_partition_count<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &PartitionQueue,
    id: QueueId,
    before: u32,
) -> Result<(), Stop> {
    let PartitionQueue {
        ref create,
        partitions,
        lacks_partitions,
        ..
    } = *command;
    let targets_end = local_keys::update_for_partition_count(tx, id, before, command)?;
    definitions::set_partitions(
        tx,
        id,
        &bind(&create.namespace, 0),
        &create.name,
        partitions,
        id.queue,
    )?;
    let mut definition = definitions::build_definition(tx, id, &create.name)?;
    definition.used_partitions = definition.used_partitions.min(before);
    check_partitionable(tx, id, &definition)?;
    if lacks_partitions {
        return Err(Refusal::TooFewPartitions(partitions).into());
    }
    send(tx, id.namespace, &create.namespace, definition, targets_end)
}

fn check_partition_increase<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    before: u32,
    command: &PartitionQueue,
) -> Result<(), Stop> {
    // Log queues are excluded. Kafka consumers read by offset, so a log's new partitions cannot be
    // made to wait until its earlier messages are finished.
    let is_plain = before == 0 && tx.queue(id)?.log.is_none();
    let problem = if command.releases {
        format!("must be the current number, {before}, to release them")
    } else if command.partitions < before {
        format!("cannot be lowered from {before}; create a new queue and copy the messages")
    } else if tx.queue(id)?.settings.retain.latest_per_key {
        "cannot be raised with latest-per-key retention: a key would have a latest message in two partitions"
            .into()
    } else if tx.queue(id)?.workflow.is_some() {
        "cannot be raised for a workflow, because its runs cannot move".into()
    } else if !command.remaps_keys && is_plain && tx.version < JOINS {
        "keep the order by key only with format version 7. Finalize the upgrade first, or give up the order \
         with remap-keys"
            .into()
    } else if !command.remaps_keys && !is_plain {
        "raising them moves keys to other partitions. Order by key survives only if producers are stopped and \
         the queue is drained; local KV keys, message ids and fencing tokens do not follow. Confirm with \
         remap-keys"
            .into()
    } else {
        return Ok(());
    };
    Err(Refusal::Invalid {
        field: "partitions",
        problem: problem.into(),
    }
    .into())
}

/// Applies an operation. If it changes a partitioned queue, the other partitions get the result.
pub(crate) fn apply<S: Store>(tx: &mut Tx<'_, S>, mut op: Op) -> Done {
    let is_relayed = tx.version >= OUTBOXES && op.relayed_namespace().is_some();
    let Some((namespace, name)) = op.defines().filter(|_| is_relayed) else {
        return op.apply(tx);
    };
    let (id, partitions) = match lookup::whole_queue(tx.rows.uncharged_store(), namespace, name) {
        Ok(found @ (_, 2..)) => found,
        Ok(_) | Err(Stop::Refused(_)) => return op.apply(tx),
        Err(failed) => return Err(failed),
    };
    let namespace = namespace.to_owned();
    let name = name.to_owned();
    let mut start = check_op_and_get_start(&op)?;
    if tx.version >= JOINS && start.kind() == StartKind::Latest {
        // Record the subscription's creation time. If another partition learns of the subscription
        // late, it still delivers the messages published since that time.
        start.at = tx.now_ms;
    }
    if let Some(own) = op.relayed_namespace() {
        *own = bind(own, 0);
    }
    let reply = tx.atomically(|tx| {
        if !crate::ops::joins::withdraw_timers(tx, id, &name, &op)? {
            // The queue still holds event timers (delayed messages) that must be removed first. Do
            // not return an error: it would roll back the removals so far, and the next attempt
            // would start over.
            return Ok(None);
        }
        let mut before = definitions::build_definition(tx, id, &name)?;
        let has_workers = matches!(&op, Op::CreateSub(one) if !one.is_share_group);
        let reply = op.apply(tx)?;
        cut::hold_back_new_subs(tx, id, &before)?;
        let targets_end = if has_workers {
            local_keys::update_for_new_subscription(tx, id, partitions)?
        } else {
            partitions
        };
        let mut after = definitions::build_definition(tx, id, &name)?;
        if after.partitions > 0 {
            check_partitionable(tx, id, &after)?;
        }
        if after != before {
            let is_new = |name: &String| before.subs.iter().all(|old| old.name != *name);
            after
                .subs
                .iter_mut()
                .filter(|sub| is_new(&sub.name))
                .for_each(|sub| sub.start = start);
            let differing = |one: &Definition, other: &Definition| {
                Vec::from_iter(
                    one.subs
                        .iter()
                        .filter(|sub| !other.subs.contains(sub))
                        .map(|sub| sub.name.clone()),
                )
            };
            after.changed_subs = [differing(&before, &after), differing(&after, &before)].concat();
            before
                .subs
                .retain(|sub| after.changed_subs.contains(&sub.name));
            after.before = Some(before.into());
            send(tx, id.namespace, &namespace, after, targets_end)?;
        }
        Ok(Some(reply))
    })?;
    Ok(reply.ok_or(Refusal::Postponed)?)
}

/// Refuses operations that a partitioned queue does not support: subscribing from a position, and
/// conditional deletion. If `op` creates a subscription, returns where that subscription starts.
fn check_op_and_get_start(op: &Op) -> Result<Start, Refusal> {
    match op {
        Op::CreateSub(one) if one.start.kind() == StartKind::Position => Err(unsupported_error(
            "start",
            "a start position, since each partition has its own; start at a time, or seek each partition",
        )),
        Op::RemoveQueue(one) if one.if_empty || one.if_unused => Err(unsupported_error(
            "queue",
            "conditional deletion, since no partition sees all messages and consumers",
        )),
        Op::CreateSub(one) => Ok(one.start),
        _ => Ok(Start::default()),
    }
}

/// Refuses settings and consumers that cannot work across partitions.
fn check_partitionable<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    definition: &Definition,
) -> Result<(), Stop> {
    for sub in &definition.subs {
        if sub.settings.order() == Order::Total {
            return Err(unsupported_error(
                "order",
                "total order, since its partitions are independent; use key",
            )
            .into());
        }
        if sub.options.rate != 0 || sub.options.max_concurrency != 0 {
            let what = "rate or concurrency limits, since each partition would apply them alone";
            return Err(unsupported_error("limits", what).into());
        }
    }
    // Options not listed here are allowed: they apply when a message is published, in partition 0.
    let QueueOptions {
        auto_delete,
        expires_ms,
        single_active,
        ready_limit,
        dead_letter,
        ..
    } = options::read_options(tx, id)?.unwrap_or_default().options;
    if auto_delete
        || expires_ms != 0
        || single_active
        || ready_limit.is_some()
        || dead_letter.is_some()
    {
        let what = "AMQP options such as auto-delete, expiry, a single active consumer, a length limit or a \
                    dead-letter exchange; use its own settings and a forward rule";
        return Err(unsupported_error("options", what).into());
    }
    for sub in tx.queue(id)?.subs.clone() {
        if tx.sub(SubId { queue: id, sub })?.exclusive {
            return Err(exclusive_unsupported().into());
        }
    }
    Ok(())
}

pub(crate) fn exclusive_unsupported() -> Refusal {
    unsupported_error(
        "role",
        "an exclusive consumer, since each partition has its own sessions",
    )
}

fn unsupported_error(field: &'static str, what: &str) -> Refusal {
    Refusal::Invalid {
        field,
        problem: format!("a partitioned queue does not support {what}").into(),
    }
}

/// Sends a queue's definition (settings and subscriptions) from partition 0 to the other
/// partitions.
pub(crate) fn send<S: Store>(
    tx: &mut Tx<'_, S>,
    id: u32,
    namespace: &str,
    mut definition: Definition,
    targets_end: u32,
) -> Result<(), Stop> {
    if let Some(queue) = lookup::find_queue(&tx.rows, id, Name::queue("name", &definition.name)?)? {
        let Ids { numbers_from, .. } = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
        if let Some(row) = &mut tx.queue(queue)?.partitioning {
            if row.defined <= numbers_from {
                row.known = row.defined;
            }
            definition.known = row.known;
            definition.lost_below = numbers_from;
        }
    }
    let number = send_definition_to(tx, id, namespace, 0, &definition, targets_end)?;
    definitions::set_definition_number(tx, id, &definition.name, number)
}

/// Puts a queue's definition (settings and subscriptions) in the outbox from the partition `source`
/// to another, and returns its relay number.
pub(crate) fn send_definition_to<S: Store>(
    tx: &mut Tx<'_, S>,
    id: u32,
    namespace: &str,
    source: u32,
    definition: &Definition,
    targets_end: u32,
) -> Result<u64, Stop> {
    let namespace = if namespace.is_empty() {
        "default"
    } else {
        namespace
    }
    .into();
    let to = Transit {
        namespace,
        source,
        cargo: Cargo::Definitions.into(),
        ..Transit::default()
    };
    transit::check_capacity(tx, id, &to, None)?;
    let encoded = definition.encode_to_vec();
    let parcel = Parcel {
        lengths: vec![encoded.len() as u32],
        messages: encoded.into(),
        ..Parcel::default()
    };
    let stored = StoredParcel {
        parcel,
        targets_end,
        queue: definition.name.clone(),
        ..StoredParcel::default()
    };
    transit::push(tx, id, to, stored)?;
    Ok(tx.sent.span.map_or(0, |span| span.last))
}
