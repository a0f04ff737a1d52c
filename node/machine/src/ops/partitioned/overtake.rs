//! Lets some relayed batches (parcels) overtake earlier ones that a workflow refuses. Since
//! version 7.
//!
//! A parcel may overtake if it starts a child run, or if it signals, cancels or resumes an
//! unfinished run. Such parcels let existing runs finish and free space. They must therefore not
//! wait behind a new run that the byte quota blocks. The source partition offers a parcel only if
//! overtaking breaks no ordering.
//!
//! The target partition remembers only the parcels of the last overtaking relay. It refuses other
//! relays until the source confirms deleting those parcels. A delayed relay therefore cannot
//! deliver them again.

use quorate_simpoint::{Bug, planted};

use super::relay::store_parcel;
use crate::command::{Parcel, Relay};
use crate::error::{Done, Stop};
use crate::ops::workflows::send;
use crate::reply::Reply;
use crate::store::Store;
use crate::tables::row::Relayed;
use crate::tables::{QueueId, key};
use crate::transit;
use crate::tx::Tx;

/// Rejects a relay command that may repeat batches which were already delivered out of order.
/// Returns the reply in that case.
pub(super) fn refuse_outdated_relay(command: &Relay, marker: &Relayed) -> Option<Reply> {
    let is_outdated = marker.next < marker.overtaken_end
        && marker.overtaken.last() != Some(&command.overtaken)
        && !planted(Bug::OvertakenRelayedAgain);
    is_outdated.then(|| Reply::Overtaken {
        next: marker.next,
        numbers: marker.overtaken.clone(),
    })
}

/// Delivers relayed workflow messages ahead of earlier ones that are blocked. Skips any message
/// that the queue does not accept now.
pub(super) fn deliver_parcels<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Relay,
    queue: QueueId,
    mut marker: Relayed,
) -> Done {
    let next = marker.next;
    let mut numbers = Vec::new();
    for parcel in command.parcels.iter().filter(|it| it.number >= next) {
        if !try_deliver(tx, command, queue, parcel)? {
            continue;
        }
        numbers.push(parcel.number);
        marker.overtaken_end = marker.overtaken_end.max(parcel.end());
        if tx.is_full() {
            break;
        }
    }
    if !numbers.is_empty() {
        marker.overtaken.clone_from(&numbers);
        let place = key::relayed(queue, command.source, command.cargo());
        tx.put_message(&place, &marker)?;
    }
    Ok(Reply::Overtaken { next, numbers })
}

/// Tries to deliver one relayed workflow message out of order. Returns false if it must wait, for
/// example because an earlier message may be the one that starts its workflow run.
fn try_deliver<S: Store>(
    tx: &mut Tx<'_, S>,
    command: &Relay,
    queue: QueueId,
    parcel: &Parcel,
) -> Result<bool, Stop> {
    let is_passed_on = transit::is_passing(tx) && tx.queue(queue)?.partitioning.is_some();
    match parcel.address.as_deref() {
        Some(address) if !is_passed_on && send::may_overtake(tx, queue, address)? => {}
        _ => return Ok(false),
    }
    match store_parcel(tx, command, queue, parcel, &mut 0) {
        Ok(()) => Ok(true),
        Err(Stop::Refused(_)) => Ok(false),
        Err(failed) => Err(failed),
    }
}
