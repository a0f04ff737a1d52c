//! The message lifecycle within a subscription.
//!
//! - [`scan`] admits messages, [`assign`] leases them, [`requeue`] returns them, [`park`]
//!   dead-letters them and [`complete`] finishes them.
//! - [`throttle`] leases messages instead of [`assign`] if the subscription has rate or concurrency
//!   [`limits`].
//! - [`runs`] tracks the state of each message, and [`lanes`] keeps the order within each key.
//! - [`capacity`] and [`retain`] decide what must be dropped, and [`sweep`] enforces retention.
//! - [`chunks`] deletes stored batches once no subscription needs them.
//! - [`skip`] skips positions after a data loss.
//! - [`trace`] records message events if the queue enables it.
//! - [`forward`] collects the messages to copy to dead-letter queues.
//! - [`status`] keeps the outcomes of finished messages, by message id.

pub(crate) mod assign;
pub(crate) mod capacity;
pub(crate) mod chunks;
pub(crate) mod complete;
pub(crate) mod expire;
pub(crate) mod failures;
pub(crate) mod filter;
pub(crate) mod following;
pub(crate) mod forward;
pub(crate) mod lanes;
pub(crate) mod limits;
pub(crate) mod park;
pub(crate) mod ready_limit;
pub(crate) mod requeue;
pub(crate) mod retain;
pub(crate) mod runs;
pub(crate) mod scan;
pub(crate) mod session_end;
pub(crate) mod skip;
pub(crate) mod standby;
pub(crate) mod status;
pub(crate) mod sweep;
pub(crate) mod throttle;
pub(crate) mod trace;
