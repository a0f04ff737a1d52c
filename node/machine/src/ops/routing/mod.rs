//! Copies messages to other queues: exchanges, forward rules and dead letters.

pub(crate) mod copies;
pub(crate) mod dead_letter;
pub(crate) mod fan_out;
pub(crate) mod forward;
pub(crate) mod forward_rule;
pub(crate) mod retry_copies;
pub(crate) mod routed;
