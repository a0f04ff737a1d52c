//! Builds the definition (all settings and subscriptions) of a partitioned queue, and updates one
//! partition of the queue to match such a definition.

use std::collections::BTreeSet;

use quorate_terms::partitions;

use crate::command::{
    CreateQueue, CreateSub, Definition, DeleteQueue, Op, Pause, SetSubOptions, Settings, Start,
    SubDefinition, UpdateQueue, UpdateSub,
};
use crate::error::Stop;
use crate::names::Name;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::row::{self, Forwarding, Partitioning};
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::{lookup, routes};

/// Collects a partitioned queue's settings and subscriptions, to relay to its other partitions. For
/// a deleted queue, the result has 0 partitions.
pub(crate) fn build_definition<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    name: &str,
) -> Result<Definition, StoreError> {
    let key_partitions = tx.namespace(id.namespace)?.key_partitions;
    let mut found = Definition {
        name: name.into(),
        key_partitions,
        ..Definition::default()
    };
    let Some(row) = tx.find_queue(id)? else {
        return Ok(found);
    };
    found.partitions = row.partitions();
    found.queue = row.settings;
    found.origin = row.origin().unwrap_or(0);
    found.log = if row.log.is_some() {
        crate::ops::log_settings(&tx.rows, id)?
    } else {
        None
    };
    if found.log.is_some() && tx.version >= crate::versions::JOINS {
        found.used_partitions = found.partitions;
    }
    for (name, sub) in lookup::subs(&tx.rows, id)? {
        let Forwarding { rules, owner, .. } =
            row::get(&tx.rows, &key::forward(sub))?.unwrap_or_default();
        found.subs.push(SubDefinition {
            name,
            settings: tx.sub(sub)?.settings,
            filter: row::get(&tx.rows, &key::filter(sub))?,
            forward: rules,
            owner: owner.map_or(0, |owner| owner.user),
            options: row::get(&tx.rows, &key::sub_options(sub))?.unwrap_or_default(),
            is_paused: tx.sub(sub)?.paused,
            start: Start::default(),
            cut: tx.sub(sub)?.cut,
            token_floor: tx.sub(sub)?.token_floor,
        });
    }
    Ok(found)
}

/// Stores a queue's partition count. `namespace` names the partition that is being updated.
pub(crate) fn set_partitions<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    namespace: &str,
    name: &str,
    count: u32,
    origin: u64,
) -> Result<(), Stop> {
    let (namespace, own) = partitions::split(namespace);
    let namespace = namespace.into();
    let own = own.unwrap_or(0);
    let before = tx.queue(id)?.partitioning.take();
    let has_joins = tx.version >= crate::versions::JOINS;
    let counts = tx.namespace(id.namespace)?;
    counts.is_partitioned_since_joins |= has_joins && counts.partitioned_queues == 0;
    counts.partitioned_queues += u64::from(before.is_none());
    let name_text = name.into();
    let before = before.unwrap_or_default();
    tx.queue(id)?.partitioning = Some(Partitioning {
        namespace,
        name: name_text,
        count,
        own,
        turn: 0,
        origin,
        ..before
    });
    let place = key::queue_name(id.namespace, Name::queue("name", name)?);
    Ok(tx
        .rows
        .put(&place, row::encode_queue_name_row(id.queue, count))?)
}

/// Records that this partition has applied the queue definition (settings) with the relay number
/// `number`. Does nothing if that definition deleted the queue.
pub(crate) fn set_definition_number<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    name: &str,
    number: u64,
) -> Result<(), Stop> {
    if let Some(id) = lookup::find_queue(&tx.rows, namespace, Name::queue("name", name)?)?
        && let Some(row) = &mut tx.queue(id)?.partitioning
    {
        row.defined = number;
    }
    Ok(())
}

/// Creates, changes or deletes the queue in the partition `namespace`, so that it matches `wanted`.
pub(crate) fn adopt<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: &str,
    mut wanted: Definition,
) -> Result<(), Stop> {
    let space = lookup::namespace(&tx.rows, namespace)?;
    let name = std::mem::take(&mut wanted.name);
    tx.namespace(space)?.key_partitions = wanted.key_partitions;
    // The commands below use the namespace's name without a partition suffix, because validation
    // refuses queue changes that name a partition.
    let (plain, own) = partitions::split(namespace);
    let is_wanted = own < Some(wanted.partitions);
    let mut found = lookup::find_queue(&tx.rows, space, Name::queue("name", &name)?)?;
    // A restored partition can have an earlier queue or subscription of the same name. A difference
    // in an immutable setting shows that partition 0 has since deleted and recreated it.
    let routes = found
        .map(|id| routes::read_routes(&tx.rows, id))
        .transpose()?
        .unwrap_or_default();
    if let Some(id) = found {
        let restored_at = tx.numbers_from()?;
        let row = tx.queue(id)?;
        let has_new_messages = row.bytes_published > 0 && row.next_position > restored_at;
        let differs = row.settings.retain.latest_per_key != wanted.queue.retain.latest_per_key
            || row.log.is_some() != wanted.log.is_some()
            || row.settings.workflow() != wanted.queue.workflow();
        if !is_wanted || (differs && !has_new_messages && row.origin() < Some(wanted.origin)) {
            apply_in_partition(
                tx,
                namespace,
                DeleteQueue {
                    namespace: plain.into(),
                    name: name.clone(),
                },
            )?;
            found = None;
        } else if differs {
            // Keep the queue and its retention, because no user has deleted its messages.
            if row.settings.workflow() != wanted.queue.workflow() {
                return Ok(()); // no setting of the other kind of queue applies
            }
            wanted.queue.retain = row.settings.retain;
            wanted.log = crate::ops::log_settings(&tx.rows, id)?;
        }
    }
    if !is_wanted {
        return Ok(());
    }
    let settings = initial_settings(&wanted)?;
    if found.is_none() {
        let namespace = namespace.into();
        let name = name.clone();
        let queue = wanted.queue;
        crate::ops::create_queue(
            tx,
            &CreateQueue {
                namespace,
                name,
                settings,
                queue,
                ..CreateQueue::default()
            },
        )?;
    }
    let (id, _) = lookup::whole_queue(&tx.rows, namespace, &name)?;
    set_partitions(tx, id, namespace, &name, wanted.partitions, wanted.origin)?;
    if let Some(settings) = &wanted.log {
        crate::ops::queues::log_queue::configure(tx, id, settings)?;
        if found.is_none() && own < Some(wanted.used_partitions) {
            crate::ops::queues::log_queue::skip_lost_offsets(tx, id)?;
        }
    }
    adopt_subs(
        tx,
        id,
        namespace,
        &name,
        wanted.subs,
        wanted.queue.priorities,
    )?;
    // Update the queue's settings after its subscriptions, because a change of retention deletes
    // the messages that no subscription needs.
    let plain = plain.into();
    let queue = wanted.queue;
    apply_in_partition(
        tx,
        namespace,
        UpdateQueue {
            namespace: plain,
            name,
            queue,
            routes,
            revision: 0,
        },
    )
}

/// The subscription settings to create the queue with.
fn initial_settings(wanted: &Definition) -> Result<Settings, Refusal> {
    let main = wanted
        .subs
        .iter()
        .find(|sub| sub.name == Name::DEFAULT.as_str())
        .or_else(|| wanted.subs.first());
    let of_log = wanted.log.as_ref().map(|_| Settings::default());
    main.map(|sub| sub.settings)
        .or(of_log)
        .ok_or(Refusal::LastSubscription)
}

/// Deletes, creates and updates subscriptions until the queue has the wanted ones.
fn adopt_subs<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    namespace: &str,
    name: &str,
    wanted: Vec<SubDefinition>,
    priorities: bool,
) -> Result<(), Stop> {
    let mut old = build_definition(tx, id, name)?.subs;
    let identity = |sub: &SubDefinition| {
        (
            sub.name.clone(),
            sub.settings.order,
            sub.settings.per_key_inflight,
        )
    };
    let stays: BTreeSet<_> = wanted.iter().map(identity).collect();
    for gone in old.extract_if(.., |old| !stays.contains(&identity(old))) {
        let sub = lookup::sub(&tx.rows, id, &gone.name)?;
        crate::ops::queues::delete_sub::remove(tx, sub, Name::or_default("name", &gone.name)?)?;
    }
    for mut sub in wanted.into_iter().filter(|sub| !old.contains(sub)) {
        sub.start = crate::ops::queues::create_sub::resolve_relayed_start(tx, id, sub.start)?;
        let exists = old.iter().any(|old| old.name == sub.name);
        // Turn priorities off first if they are no longer wanted, since a queue with priorities
        // refuses a new ordered subscription.
        tx.queue(id)?.settings.priorities &= exists || priorities;
        adopt_sub(tx, namespace, name, sub.clone(), exists)?;
        super::cut::adopt_delivery_hold(tx, lookup::sub(&tx.rows, id, &sub.name)?, &sub)?;
    }
    Ok(())
}

fn adopt_sub<S: Store>(
    tx: &mut Tx<'_, S>,
    bound: &str,
    queue: &str,
    wanted: SubDefinition,
    exists: bool,
) -> Result<(), Stop> {
    let SubDefinition {
        name,
        settings,
        filter,
        forward,
        owner,
        options,
        is_paused: paused,
        start,
        ..
    } = wanted;
    let names = || {
        (
            partitions::split(bound).0.to_owned(),
            queue.to_owned(),
            name.clone(),
        )
    };
    tx.caller = owner;
    let (namespace, queue, name) = names();
    match exists {
        true => apply_in_partition(
            tx,
            bound,
            UpdateSub {
                namespace,
                queue,
                name,
                settings,
                filter,
                revision: 0,
                forward,
            },
        )?,
        false => apply_in_partition(
            tx,
            bound,
            CreateSub {
                namespace,
                queue,
                name,
                settings,
                filter,
                start,
                forward,
                ..CreateSub::default()
            },
        )?,
    }
    let (namespace, queue, name) = names();
    apply_in_partition(
        tx,
        bound,
        SetSubOptions {
            namespace,
            queue,
            name,
            options,
        },
    )?;
    let (namespace, queue, name) = names();
    apply_in_partition(
        tx,
        bound,
        Pause {
            namespace,
            queue,
            name,
            paused,
        },
    )
}

/// Validates an operation, and applies it in the partition named `bound` (`namespace@partition`).
fn apply_in_partition<S: Store>(
    tx: &mut Tx<'_, S>,
    bound: &str,
    op: impl Into<Op>,
) -> Result<(), Stop> {
    let mut op = op.into();
    op.validate()?;
    if let Some(namespace) = op.relayed_namespace() {
        *namespace = bound.into();
    }
    op.apply(tx).map(drop)
}
