//! Bounds the memory, disk space, threads and request rates that clients can use.

pub mod admission;
pub(crate) mod blocking;
pub mod connections;
pub(crate) mod rate_limit;
pub mod send_budget;
pub(crate) mod shares;
pub(crate) mod space;
pub mod spool;
