//! Wrappers around the client API. Each makes one kind of call and records its request and
//! response, for the simulator to check later.

pub(crate) mod ack;
pub(crate) mod attach;
pub(crate) mod backup;
#[cfg(test)]
mod coverage;
pub(crate) mod create_queue;
pub(crate) mod create_subscription;
pub(crate) mod credit;
pub(crate) mod drain;
pub(crate) mod extend;
pub(crate) mod move_parked;
pub(crate) mod open_producer;
pub(crate) mod peek;
pub(crate) mod publish;
pub(crate) mod read;
pub(crate) mod release;
pub(crate) mod reschedule;
pub(crate) mod retry;
pub(crate) mod simple;
pub(crate) mod topology;
pub(crate) mod transact;
pub(crate) mod unpark;
pub(crate) mod update_queue;
pub(crate) mod update_subscription;
pub(crate) mod update_user;
pub(crate) mod upkeep;

use bytes::Bytes;
use quorate_client::Raw;

/// A consumer of this workload.
pub(crate) type Consumer = quorate_client::Consumer<Bytes, Raw>;
/// A message delivered to one of the workload's consumers.
pub(crate) type Delivery = quorate_client::Delivery<Bytes>;
