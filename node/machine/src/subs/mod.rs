//! What happens to messages inside a subscription, between publish and gone: [`scan`] takes them in,
//! [`assign`] leases them, [`requeue`] takes them back, [`park`] sets them aside, [`complete`] lets them go.
//! [`runs`] keeps where they stand, [`lanes`] the order inside each key; [`capacity`] and [`retain`] say what has
//! to leave, and [`sweep`] has what is not retained leave. [`chunks`] are deleted when no subscription needs
//! them any more. [`skip`] leaves out positions that were lost. [`trace`] records what became of messages,
//! where a queue asks for it; [`forward`] notes what is to be forwarded.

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
pub(crate) mod park;
pub(crate) mod requeue;
pub(crate) mod retain;
pub(crate) mod runs;
pub(crate) mod scan;
pub(crate) mod session_end;
pub(crate) mod skip;
pub(crate) mod sweep;
pub(crate) mod trace;
