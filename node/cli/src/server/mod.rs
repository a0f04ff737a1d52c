//! What needs the server itself: one node, and a cluster in one process. Everything else is a client.

pub(super) mod dev;
mod log;
mod recent;
mod secured;
pub(super) mod serve;
mod settings;
mod stop;
mod systemd;
mod traces;
