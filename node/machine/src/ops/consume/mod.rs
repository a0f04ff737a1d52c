//! Consumer sessions, and the operations on stored messages.

pub(crate) mod attach;
pub(crate) mod cancel;
pub(crate) mod credit;
pub(crate) mod detach;
pub(crate) mod ranges;
pub(crate) mod reschedule;
pub(crate) mod settle;
pub(crate) mod unpark;
