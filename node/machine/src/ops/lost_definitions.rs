//! Recovers the definitions that partition 0 has lost, from the partitions that still have them.
//!
//! After a restore, partition 0 sends outdated definitions. Adopting one could delete a newer subscription
//! or shorten a retention. So a partition with a lost definition takes only what the change itself did, and
//! returns the result. Partition 0 adopts the newest one, and sends it to all.

use quorate_simpoint::{Bug, planted};
use quorate_terms::partitions::split;

use super::definitions;
use super::partition_queue::{send, send_to};
use crate::command::{Definition, Order, Start};
use crate::error::Stop;
use crate::limits::SUBSCRIPTIONS_MAX;
use crate::lookup;
use crate::names::Name;
use crate::store::Store;
use crate::tx::Tx;

/// Takes the definition with this number in the partition `namespace`.
pub(super) fn take<S: Store>(
    tx: &mut Tx<'_, S>,
    (space, namespace): (u32, &str),
    number: u64,
    sent: Definition,
) -> Result<(), Stop> {
    let ((plain, at), name) = (split(namespace), sent.name.clone());
    let found = lookup::find_queue(&tx.rows, space, Name::queue("name", &name)?)?;
    let known = match found.filter(|_| !planted(Bug::StaleDefinitionAdopted)) {
        Some(id) => tx.queue(id)?.partitioning.clone().map(|row| (id, row)),
        None => None,
    };
    match known {
        // After a later change, the partition answers again.
        Some((id, row)) if at == Some(0) && sent.answers == row.defined && sent.known > row.known => {
            let (own, known) = (definitions::of(tx, id, &name)?, sent.known);
            let mut merged = Definition { origin: own.origin, ..union(sent, &own) };
            // This cannot change, and the queue may have new messages.
            if merged.queue.retain.latest_per_key != own.queue.retain.latest_per_key {
                merged.queue.retain = own.queue.retain;
            }
            definitions::adopt(tx, namespace, merged)?;
            tx.queue(id)?.partitioning.iter_mut().for_each(|row| row.known = known);
            let all = definitions::of(tx, id, &name)?;
            let targets_end = all.partitions.max(all.key_partitions);
            send(tx, (space, plain), all, targets_end)
        }
        _ if at == Some(0) => Ok(()),
        Some((id, row))
            if sent.partitions > 0 && sent.known < row.defined && row.defined < sent.lost_below =>
        {
            let own = definitions::of(tx, id, &name)?;
            // Its number stays the lost one until partition 0 has that.
            definitions::adopt(tx, namespace, apply_change(own, sent))?;
            let answer =
                Definition { known: row.defined, answers: number, ..definitions::of(tx, id, &name)? };
            send_to(tx, (space, plain, row.own), &answer, 1).map(drop)
        }
        _ => {
            if let Some((id, _)) = known.filter(|(_, row)| row.defined == sent.known) {
                // Partition 0 has this queue's definition, so it is the same queue under another id.
                tx.queue(id)?.partitioning.iter_mut().for_each(|row| row.origin = sent.origin);
            }
            definitions::adopt(tx, namespace, sent)?;
            definitions::set_defined(tx, space, &name, number)
        }
    }
}

/// A partition's own definition, with only what the user has just changed in partition 0.
fn apply_change(mut own: Definition, mut sent: Definition) -> Definition {
    for old in own.subs.extract_if(.., |sub| sent.changed_subs.contains(&sub.name)) {
        // A subscription that is created again keeps its backlog.
        sent.subs.iter_mut().filter(|sub| sub.name == old.name).for_each(|sub| sub.start = Start::default());
    }
    if sent.changes_queue && sent.queue.retain.latest_per_key == own.queue.retain.latest_per_key {
        own.queue = sent.queue;
    }
    Definition { origin: sent.origin, ..union(own, &sent) }
}

/// The newer definition, with the subscriptions that only the other has: they may hold messages too.
fn union(mut newer: Definition, other: &Definition) -> Definition {
    for sub in &other.subs {
        if newer.subs.len() < SUBSCRIPTIONS_MAX && newer.subs.iter().all(|known| known.name != sub.name) {
            newer.subs.push(sub.clone());
        }
    }
    newer.queue.priorities &= newer.subs.iter().all(|sub| sub.settings.order() == Order::None);
    Definition { partitions: newer.partitions.max(other.partitions), ..newer }
}
