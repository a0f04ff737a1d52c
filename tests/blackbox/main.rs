//! Black-box tests: real `quorate` processes, files and signals, as a user sees them.
//!
//! Tests wait for a condition with a deadline, and assert no latency or rate. A test marked `ignore` runs in
//! `cargo xtask full`, except for the measurements, whose names begin with `how_`.

// These tests run outside the nodes and are never replayed, so they may use the real clock and real threads.
#![allow(clippy::disallowed_methods)]

mod address_changes;
mod backups;
mod batches;
mod bounds;
mod bundle;
mod chaos;
mod churn;
mod cli_edge_cases;
mod cli_errors;
mod colours;
mod commands;
mod commit_stream;
mod compression;
mod contexts;
mod convert;
mod definitions;
mod dev;
mod directories;
mod disks;
mod docs;
mod examples;
mod exchanges;
mod failover;
mod features;
mod first_user;
mod fixture;
mod foreign;
mod forwarding;
mod guide;
mod handover;
mod harness;
mod help;
mod hostile;
mod http_api;
mod jwt;
mod leadership;
mod limits;
mod lost_majority;
mod maintenance;
mod malformed;
mod members;
mod metrics;
mod move_parked;
mod namespaces;
mod neighbours;
mod operations;
mod order;
mod outbox;
mod partitioned_consumer;
mod pipes;
mod privilege_escalation;
mod quorum;
mod readme;
mod recovery;
mod recreated_queues;
mod refusals;
mod repeated_failover;
mod requests;
mod routes;
mod rpc_permissions;
mod saved_files;
mod schedules;
mod service_layer;
mod sessions;
mod shapes;
mod shards;
mod shells;
mod silent_failures;
mod threads;
mod tls;
mod traces;
mod upgrades;
mod user_chaos;
mod users;
mod versions;
mod watch;
mod wiped;
mod worker_crashes;
mod workers;
mod workflow_steps;
