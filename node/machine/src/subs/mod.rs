//! What happens to messages inside a subscription, between publish and gone: [`look`] takes them in,
//! [`assign`] leases them, [`back`] takes them back, [`park`] sets them aside, [`leave`] lets them go.
//! [`runs`] keeps where they stand, [`lanes`] the order inside each key; [`room`] and [`retain`] say what has
//! to leave, and [`sweep`] has what is not retained leave. [`chunks`] are deleted when no subscription needs
//! them any more. [`skip`] leaves out positions that were lost. [`trace`] records what became of messages,
//! where a queue asks for it; [`forward`] notes what is to be forwarded.

pub(crate) mod assign;
pub(crate) mod back;
pub(crate) mod chunks;
pub(crate) mod expire;
pub(crate) mod failures;
pub(crate) mod filter;
pub(crate) mod following;
pub(crate) mod forward;
pub(crate) mod lanes;
pub(crate) mod leave;
pub(crate) mod leaving;
pub(crate) mod look;
pub(crate) mod park;
pub(crate) mod retain;
pub(crate) mod room;
pub(crate) mod runs;
pub(crate) mod skip;
pub(crate) mod sweep;
pub(crate) mod trace;
