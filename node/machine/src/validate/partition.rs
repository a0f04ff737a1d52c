//! Validates the commands that partition a queue or relay between partitions.

use quorate_terms::partitions::{PARTITIONS_MAX, split};
use quorate_terms::routing::EXCHANGES;

use super::field::{at_most, check_enum, check_namespace_name, check_queue_path, invalid};
use crate::command::{AvoidPartitions, Cargo, PartitionQueue, Relay, TrimRelayed};
use crate::limits::{PUBLISH_MESSAGES_MAX, RELAY_PARCELS_MAX};
use crate::reply::{Problem, Refusal};

pub(crate) fn check_partition_queue(command: &PartitionQueue) -> Result<(), Refusal> {
    if !(2..=PARTITIONS_MAX).contains(&command.partitions) {
        let found = command.partitions.into();
        return invalid(
            "partitions",
            Problem::NotWithin {
                found,
                min: 2,
                max: PARTITIONS_MAX.into(),
            },
        );
    }
    match command.raises {
        true => check_queue_path(&command.create.namespace, "name", &command.create.name),
        false => super::check_create_queue(&command.create),
    }
}

pub(crate) fn check_relay(command: &Relay) -> Result<(), Refusal> {
    check_namespace_name(&command.namespace)?;
    check_enum::<Cargo>("cargo", command.cargo)?;
    let is_fit = match (command.cargo(), split(&command.namespace).1) {
        (Cargo::Placed, Some(_)) => !["", EXCHANGES].contains(&command.queue.as_str()),
        (Cargo::Unplaced, Some(0)) => true,
        (Cargo::Joins | Cargo::Outcomes, Some(_)) => command.queue.is_empty(),
        (Cargo::Definitions, Some(target)) => {
            command.queue.is_empty() && (target == 0) != (command.source == 0)
        }
        _ => false,
    };
    if !is_fit {
        return invalid("cargo", "does not fit the partition or the queue");
    }
    at_most(
        "parcels",
        command.parcels.len() as u64,
        RELAY_PARCELS_MAX as u64,
        "parcels",
    )?;
    command.parcels.iter().try_for_each(|parcel| {
        at_most("number", parcel.number, u64::MAX / 2, "")?;
        // Check only that the lengths add up, not the batch's size. A relayed dead letter has more
        // headers than its original, so it may exceed the size limit for a publish.
        let is_whole = parcel
            .lengths
            .iter()
            .map(|length| *length as usize)
            .sum::<usize>()
            == parcel.messages.len();
        let count_max = if parcel.address.is_some() {
            1
        } else {
            PUBLISH_MESSAGES_MAX
        };
        match is_whole && (1..=count_max).contains(&parcel.lengths.len()) {
            true => Ok(()),
            false => invalid(
                "parcels",
                "a parcel has no messages, too many, or wrong lengths",
            ),
        }
    })
}

pub(crate) fn check_trim_relayed(command: &TrimRelayed) -> Result<(), Refusal> {
    at_most(
        "numbers",
        command.numbers.len() as u64,
        RELAY_PARCELS_MAX as u64,
        "parcels",
    )
}

pub(crate) fn check_avoid_partitions(command: &AvoidPartitions) -> Result<(), Refusal> {
    check_namespace_name(&command.namespace)?;
    let ascend = command.partitions.is_sorted_by(|one, next| one < next);
    if !ascend
        || command
            .partitions
            .last()
            .is_some_and(|last| *last >= PARTITIONS_MAX)
    {
        return invalid("partitions", "must ascend, and be possible partitions");
    }
    Ok(())
}
