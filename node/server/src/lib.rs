//! The Quorate server: [`node`] wires the service, the listeners and the gRPC API together from a
//! [`config`], and [`offline`] works on a stopped node's files. The command that starts it is in
//! `node/cli`, and `ARCHITECTURE.md` follows a message through the layers.

pub mod backups;
mod components;
pub mod config;
mod disk;
pub mod node;
pub mod offline;
pub mod pod;
mod replicas;
mod servers;
mod start_error;
mod tls;

pub use backups::BackupBytes;
pub use components::Components;
pub use config::Config;
pub use node::Node;
pub use quorate_net::http::port as http;
pub use quorate_net::listen::descriptors;
pub use quorate_net::local::{GatewayPort, Local};
pub use quorate_net::{kafka, websocket};
pub use quorate_service::{clock, random, shards};
pub use start_error::StartError;

/// Re-exports `quorate-service` under the paths that existing programs import.
pub mod service {
    pub use quorate_service::access::users;
    pub use quorate_service::admin::{
        cluster, diagnose, layout, namespaces, process, queues, recover,
    };
    pub use quorate_service::budgets::{admission, connections, send_budget};
    pub use quorate_service::error::{describe, reason};
    pub use quorate_service::messages::{
        consume, find, idempotency, kv, leases, parked, produce, publish, read, receive, search,
        settle, transactions,
    };
    pub use quorate_service::*;
}
