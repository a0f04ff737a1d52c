//! The Quorate server. `node/cli` has the command that starts it.
//!
//! ```text
//! client ──▶ edge/ ──▶ service/ ──▶ shards/proposal/ ──▶ quorate-raft ──▶ quorate-storage: log (LMDB, fsync)
//!   ▲        gRPC      admit        batch                openraft         │ committed
//!   │                                                                     ▼
//!   └─ edge/ ◀─ service/ ◀─ shards/delivery/ ◀─ effects ─ state machine ─ quorate-machine: apply() ──▶ state
//! ```
//!
//! A message's way in: an edge parses it, [`service`] admits it, [`shards::proposal`] packs it into an entry,
//! `quorate-raft` replicates the entry and applies it. Its way out: the machine assigns it to a consumer,
//! [`shards::delivery`] carries the news to the consumer's stream, [`service`] reads the body, and the edge
//! sends it. [`node`] is the only place that puts the parts together; what is not deterministic stands behind
//! [`clock`], [`random`], the transport and the disk runner.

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
pub mod service;
pub mod shards;
mod start_error;
mod tls;

pub use backups::BackupBytes;
pub use components::Components;
pub use config::Config;
pub use edge::listen::descriptors;
pub use node::Node;
pub use start_error::StartError;
