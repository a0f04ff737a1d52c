//! Partitioned queues in the reference model. Partition `k` of `shop` is the namespace `shop@k`.
//!
//! `split` places messages, `transit` holds those for other partitions, `relay` receives from other
//! partitions, and `definitions` keeps a queue's settings equal in all its partitions.

pub(crate) mod compare;
mod cut;
mod definitions;
mod relay;
mod rotation;
mod split;
mod transit;

use quorate_machine::command::{Cargo, Op, PartitionQueue, Relay};
use quorate_machine::limits::RELAY_PARCELS_MAX;
use quorate_machine::reply::Refusal;
use quorate_terms::partitions::{PARTITIONS_MAX, split};

pub use cut::Cut;
pub(crate) use split::{Placing, RELAYED, Source};
pub use transit::{Movement, Parcel, Transit, Way};

use crate::fields::{is_name, is_queue_name, require};
use crate::validate::validate as validate_op;

/// What a partition knows about a partitioned queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Partitioning {
    /// The number of partitions.
    pub count: u32,
    /// The number of this partition.
    pub own: u32,
    /// The round-robin position: the partition for the next batch that has neither keys nor ids.
    pub turn: u32,
    /// The queue's id in partition 0.
    pub origin: u64,
    /// The sequence number of the latest queue definition that this partition has applied.
    pub defined: u64,
    /// The sequence number of the last queue definition that survived a data loss. Set only in
    /// partition 0.
    pub known: u64,
}

/// The namespace's name without any `@partition` suffix.
pub fn plain(namespace: &str) -> &str {
    match split(namespace).0 {
        "" => "default",
        name => name,
    }
}

/// The partition number in a `name@partition` namespace, or 0 if it has no suffix.
pub fn partition(namespace: &str) -> u32 {
    split(namespace).1.unwrap_or(0)
}

/// Whether a request can name this namespace or partition.
pub(crate) fn is_namespace(name: &str) -> bool {
    name.is_empty() || is_name(split(name).0)
}

/// Whether a namespace or partition is stored under this name.
pub(crate) fn is_stored_namespace(name: &str) -> bool {
    matches!(split(name), (plain, None | Some(1..)) if is_name(plain))
}

pub(crate) fn validate(op: &Op) -> Result<(), Refusal> {
    match op {
        Op::PartitionQueue(command) => validate_count(command),
        Op::Relay(command) => validate_relay(command),
        Op::TrimRelayed(command) => require(command.numbers.len() <= RELAY_PARCELS_MAX, "numbers"),
        Op::AvoidPartitions(command) => {
            require(is_namespace(&command.namespace), "namespace")?;
            let ascend = command.partitions.windows(2).all(|pair| pair[0] < pair[1]);
            require(
                ascend && command.partitions.iter().all(|one| *one < PARTITIONS_MAX),
                "partitions",
            )
        }
        _ => Ok(()),
    }
}

fn validate_count(command: &PartitionQueue) -> Result<(), Refusal> {
    require(
        (2..=PARTITIONS_MAX).contains(&command.partitions),
        "partitions",
    )?;
    if !command.raises {
        return validate_op(&Op::CreateQueue(command.create.clone()));
    }
    require(is_namespace(&command.create.namespace), "namespace")?;
    require(is_queue_name(&command.create.name), "name")
}

fn validate_relay(command: &Relay) -> Result<(), Refusal> {
    require(is_namespace(&command.namespace), "namespace")?;
    let fits = match (Cargo::try_from(command.cargo), split(&command.namespace).1) {
        (Ok(Cargo::Placed), Some(_)) => !["", "$exchanges"].contains(&command.queue.as_str()),
        (Ok(Cargo::Unplaced), Some(0)) => true,
        (Ok(Cargo::Joins | Cargo::Outcomes), Some(_)) => command.queue.is_empty(),
        (Ok(Cargo::Definitions), Some(target)) => {
            command.queue.is_empty() && (target == 0) != (command.source == 0)
        }
        _ => false,
    };
    require(fits, "cargo")?;
    require(command.parcels.len() <= RELAY_PARCELS_MAX, "parcels")
}
