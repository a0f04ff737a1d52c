//! Compares the real state machine's outboxes to other partitions with the model's.

use std::collections::BTreeMap;

use quorate_machine::command::Cargo;
use quorate_machine::read::{self, Outbound};
use quorate_machine::store::Read;
use quorate_terms::partitions::bind;

use super::{Parcel, Way};
use crate::compare::{Same, check_equal, read_error};
use crate::naive::Naive;
use crate::namespaces::path;
use crate::publish::split_messages;

/// Compares every outbox to another partition, and its oldest batches as the target would receive
/// them.
pub(crate) fn outboxes(store: &impl Read, naive: &Naive) -> Same {
    let mut expected = BTreeMap::<&Way, Vec<(u64, &Parcel)>>::new();
    for (number, parcel) in &naive.transit.parcels {
        expected
            .entry(&parcel.way)
            .or_default()
            .push((*number, parcel));
    }
    let found = read::outboxes(store, None).map_err(read_error)?;
    check_equal(
        "the number of outboxes to other partitions",
        &found.len(),
        &expected.len(),
    )?;
    for outbox in found {
        let waiting = read::waiting(store, &outbox.key).map_err(read_error)?;
        let first = waiting
            .first()
            .and_then(|first| naive.transit.parcels.get(&first.numbers.start));
        let way = &first
            .ok_or_else(|| format!("the model lacks the first parcel of {outbox:?}"))?
            .way;
        let messages = expected[way]
            .iter()
            .map(|(_, parcel)| parcel.messages.len() as u64)
            .sum();
        let Way {
            namespace,
            source,
            target,
            cargo,
            queue,
            ..
        } = way.clone();
        let key = outbox.key.clone();
        check_equal(
            "an outbox",
            &outbox,
            &Outbound {
                key,
                namespace,
                source,
                target,
                cargo,
                queue,
                messages,
            },
        )?;
        for (given, (number, parcel)) in waiting.iter().zip(&expected[way]) {
            let numbers = *number..number + parcel.messages.len() as u64;
            check_equal(
                "a parcel",
                &(&given.numbers, &given.targets),
                &(&numbers, &naive.targets_of(parcel)),
            )?;
            if !given.targets.is_empty() {
                compare_parcel(store, naive, &outbox, *number)?;
            }
        }
    }
    Ok(())
}

fn compare_parcel(store: &impl Read, naive: &Naive, outbox: &Outbound, number: u64) -> Same {
    let parcel = &naive.transit.parcels[&number];
    let relay = read::relay(store, outbox, outbox.target, &[number]).map_err(read_error)?;
    let given = relay
        .parcels
        .first()
        .ok_or_else(|| format!("parcel {number} cannot be relayed"))?;
    let what = format!("parcel {number}");
    check_equal(
        &what,
        &split_messages(&given.lengths, &given.messages),
        &parcel.messages,
    )?;
    check_equal(&what, &given.address.as_deref(), &parcel.address.as_ref())?;
    let routed_to = given.is_routed.then_some(given.origin);
    check_equal(
        &what,
        &(given.is_forwarded, routed_to),
        &(parcel.is_forwarded, parcel.routed_to),
    )?;
    let queue = naive.queues.get(&path(
        &bind(&outbox.namespace, outbox.source),
        &outbox.queue,
    ));
    match queue
        .and_then(|queue| queue.partitioning)
        .filter(|_| outbox.cargo == Cargo::Placed)
    {
        Some(row) => check_equal(
            &what,
            &(given.origin, given.defined),
            &(row.origin, row.defined),
        ),
        None => Ok(()),
    }
}
