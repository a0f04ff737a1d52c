//! The Quorate server. The command that starts it is in `node/cli`.
//!
//! ```text
//! client ──▶ edge/ ──▶ service/ ──▶ shards/proposal/ ──▶ quorate-raft ──▶ quorate-storage: log segment files
//!   ▲        gRPC      admit        batch                openraft         │ committed
//!   │                                                                     ▼
//!   └─ edge/ ◀─ service/ ◀─ shards/delivery/ ◀─ effects ─ state machine ─ quorate-machine: apply() ──▶ state
//! ```
//!
//! Publish path: a protocol front end (`edge`) decodes the request, [`service`] authenticates and
//! validates it, [`shards::proposal`] batches it into a log entry, and `quorate-raft` replicates
//! and applies the entry.
//!
//! Delivery path: the state machine assigns the message to a consumer, [`shards::delivery`]
//! notifies the consumer's stream, [`service`] reads the body, and the front end sends it.
//!
//! [`node`] wires the components together. All nondeterminism is behind [`clock`], [`random`], the
//! transport and the disk runner.

pub mod backups;
pub mod clock;
mod cluster;
mod components;
pub mod config;
mod disk;
mod edge;
pub mod node;
pub mod offline;
pub mod pod;
pub mod random;
mod replicas;
mod servers;
pub mod service;
pub mod shards;
mod start_error;
mod tls;

pub use backups::BackupBytes;
pub use components::Components;
pub use config::Config;
pub use edge::http::port as http;
pub use edge::kafka;
pub use edge::listen::descriptors;
pub use edge::local::{GatewayPort, Local};
pub use node::Node;
pub use start_error::StartError;
