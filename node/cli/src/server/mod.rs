//! The subcommands that run a server: `serve` (one node) and `dev` (a cluster in one process).

pub(super) mod dev;
mod fallback;
mod flags;
mod gateways;
mod http;
mod jwks;
mod kafka;
mod log;
mod outputs;
mod recent;
mod secured;
pub(super) mod serve;
mod settings;
mod sharding;
mod stop;
mod systemd;
mod traces;

#[cfg(test)]
pub(crate) use settings::KEYS as SETTINGS;
