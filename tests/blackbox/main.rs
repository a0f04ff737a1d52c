//! Black-box tests: real `quorate` processes, files and signals, as a user sees them.
//!
//! Tests wait for a condition with a deadline, and assert no latency or rate. A test marked
//! `ignore` runs in `cargo xtask full`, except for the measurements, whose names begin with `how_`.

// These tests run outside the nodes and are never replayed, so they may use the real clock and real
// threads.
#![allow(clippy::disallowed_methods)]

mod cli;
mod clients;
mod fixture;
mod harness;
mod http_api;
mod manual;
mod metrics;
mod overload;
mod replication;
mod security;
mod service_layer;
mod shapes;
mod shards;
mod storage;
mod threads;
