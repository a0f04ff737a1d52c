//! Publishes, delivers, settles and reads messages and keys.

pub mod consume;
pub mod find;
pub mod idempotency;
pub mod kv;
pub mod leases;
pub mod parked;
pub mod produce;
pub mod publish;
pub mod read;
pub mod ready;
pub mod receive;
pub(crate) mod routed;
pub mod search;
pub(crate) mod sequence;
pub mod settle;
pub(crate) mod status;
pub mod transactions;
pub mod workflows;
