//! Recovers the queue definitions (settings and subscriptions) that partition 0 has lost, from the
//! partitions that still have them.
//!
//! After a restore, partition 0 sends outdated definitions. Adopting one could delete a newer
//! subscription or shorten a retention. So a partition that still has a lost definition keeps it,
//! applies only the user's latest change to it, and sends the result back. Partition 0 adopts the
//! newest definition that it gets back, and sends it to all partitions.

use quorate_simpoint::{Bug, planted};
use quorate_terms::partitions::split;

use super::definitions;
use super::partition_queue::{send, send_definition_to};
use crate::command::{Definition, LogConfig, LogSettings, Order, Start, SubDefinition};
use crate::error::Stop;
use crate::limits::SUBSCRIPTIONS_MAX;
use crate::names::Name;
use crate::store::Store;
use crate::tx::Tx;
use crate::{lookup, settings};

/// Applies a queue definition (settings and subscriptions) that was relayed to the partition
/// `namespace` under the relay number `number`.
pub(crate) fn receive<S: Store>(
    tx: &mut Tx<'_, S>,
    space: u32,
    namespace: &str,
    number: u64,
    sent: Definition,
) -> Result<(), Stop> {
    let (plain, at) = split(namespace);
    let name = sent.name.clone();
    let found = lookup::find_queue(&tx.rows, space, Name::queue("name", &name)?)?;
    let known = match found.filter(|_| !planted(Bug::StaleDefinitionAdopted)) {
        Some(id) => tx.queue(id)?.partitioning.clone().map(|row| (id, row)),
        None => None,
    };
    match known {
        // After a data loss in partition 0, the other partitions send back their newer queue
        // definitions. Accept only a reply to the latest definition that partition 0 sent. An older
        // reply can be ignored, because each later definition triggers another reply.
        Some((id, row))
            if at == Some(0) && sent.answers == row.defined && sent.known > row.known =>
        {
            let own = definitions::build_definition(tx, id, &name)?;
            let known = sent.known;
            // Use the highest possible `origin` (queue id), so that this definition can replace a
            // queue whose immutable settings differ.
            definitions::adopt(
                tx,
                namespace,
                Definition {
                    origin: u64::MAX,
                    ..merge_subs(sent, &own)
                },
            )?;
            let (id, _) = lookup::whole_queue(&tx.rows, namespace, &name)?;
            if let Some(new) = &mut tx.queue(id)?.partitioning {
                new.origin = id.queue;
                new.known = known;
                new.defined = row.defined;
            }
            let all = definitions::build_definition(tx, id, &name)?;
            let targets_end = all.partitions.max(all.key_partitions);
            send(tx, space, plain, all, targets_end)
        }
        _ if at == Some(0) => Ok(()),
        Some((id, row))
            if sent.partitions > 0 && sent.known < row.defined && row.defined < sent.lost_below =>
        {
            let own = definitions::build_definition(tx, id, &name)?;
            // This partition has a newer definition of the queue, which partition 0 has lost. Keep
            // that definition's relay number until partition 0 has recovered the definition.
            definitions::adopt(tx, namespace, apply_change(own, sent))?;
            let answer = Definition {
                known: row.defined,
                answers: number,
                ..definitions::build_definition(tx, id, &name)?
            };
            send_definition_to(tx, space, plain, row.own, &answer, 1).map(drop)
        }
        _ => {
            if let Some((id, _)) = known.filter(|(_, row)| row.defined == sent.known) {
                // Partition 0 has a queue with the same settings under another id. Treat it as this
                // queue, and take over that id.
                tx.queue(id)?
                    .partitioning
                    .iter_mut()
                    .for_each(|row| row.origin = sent.origin);
            }
            definitions::adopt(tx, namespace, sent)?;
            definitions::set_definition_number(tx, space, &name, number)
        }
    }
}

/// Copies into `$own` the fields that differ between `$before` and `$after`.
macro_rules! take_changed {
    ($own:expr, $before:expr, $after:expr; $($($field:ident).+),* $(,)?) => {$(
        if $before.$($field).+ != $after.$($field).+ {
            $own.$($field).+ = $after.$($field).+.clone();
        }
    )*};
}

/// Merges the user's latest change in partition 0 (`sent`) into this partition's queue definition
/// (`own`). `own` has settings that partition 0 has lost. A change that conflicts with those
/// settings is dropped.
fn apply_change(mut own: Definition, mut sent: Definition) -> Definition {
    let Some(before) = sent.before.take() else {
        return Definition {
            origin: sent.origin,
            ..merge_subs(own, &sent)
        };
    };
    for old in own
        .subs
        .extract_if(.., |sub| sent.changed_subs.contains(&sub.name))
    {
        let Some(new) = sent.subs.iter_mut().find(|sub| sub.name == old.name) else {
            continue;
        };
        *new = match before.subs.iter().find(|sub| sub.name == old.name) {
            Some(before) => apply_sub_change(old, before, new),
            // If a subscription is recreated, keep this partition's backlog for it.
            None => SubDefinition {
                start: Start::default(),
                ..new.clone()
            },
        };
    }
    let mut queue = own.queue;
    take_changed!(queue, before.queue, sent.queue;
        // generated: wire-names queue
        ttl_ms,
        priorities,
        max_length,
        max_bytes,
        on_full,
        trace_bytes,
        compression,
        workflow,
        keep_runs_ms,
        journal_entries,
        journal_bytes,
        schema_id,
        schema_prefix,
        // end generated
    );
    take_changed!(queue, before.queue, sent.queue; retain.until_done, retain.for_ms, retain.bytes, retain.count);
    if let (Some(log), Some(before), Some(after)) = (&mut own.log, &before.log, &sent.log) {
        take_changed!(log, before, after; retention_ms, retention_bytes, compaction);
        let is_changed =
            |config: &&LogConfig| before.configs.contains(config) != after.configs.contains(config);
        let changed = Vec::from_iter(
            before
                .configs
                .iter()
                .chain(&after.configs)
                .filter(is_changed),
        );
        log.configs
            .retain(|config| changed.iter().all(|other| other.name != config.name));
        log.configs
            .extend(after.configs.iter().filter(is_changed).cloned());
    }
    queue.retain = own
        .log
        .as_ref()
        .map_or(queue.retain, LogSettings::retention_policy);
    own.queue = settings::resolve_queue(&queue).unwrap_or(own.queue);
    Definition {
        origin: sent.origin,
        ..merge_subs(own, &sent)
    }
}

fn apply_sub_change(
    mut own: SubDefinition,
    before: &SubDefinition,
    after: &SubDefinition,
) -> SubDefinition {
    let mut new = own.settings;
    take_changed!(new, before.settings, after.settings; lease_ms, backoff_first_ms, backoff_last_ms, jitter_percent);
    take_changed!(new, before.settings, after.settings; max_attempts, on_exhausted, auto_ack, max_lag, on_lag, max_deaths);
    own.settings = settings::resolve(&new).unwrap_or(own.settings);
    take_changed!(own, before, after; filter, forward, owner, options, is_paused);
    own
}

/// Returns the queue definition `newer`, plus the subscriptions that only `other` has. Those
/// subscriptions are kept because they may hold messages.
fn merge_subs(mut newer: Definition, other: &Definition) -> Definition {
    for sub in &other.subs {
        if newer.subs.len() < SUBSCRIPTIONS_MAX
            && newer.subs.iter().all(|known| known.name != sub.name)
        {
            newer.subs.push(sub.clone());
        }
    }
    newer.queue.priorities &= newer
        .subs
        .iter()
        .all(|sub| sub.settings.order() == Order::None);
    Definition {
        partitions: newer.partitions.max(other.partitions),
        ..newer
    }
}
