//! Producer sessions, and the ways in which messages enter a queue.

pub(crate) mod append;
pub(crate) mod close_producer;
pub(crate) mod log_append;
pub(crate) mod messages;
pub(crate) mod open_producer;
pub(crate) mod producer_session;
pub(crate) mod publish;
