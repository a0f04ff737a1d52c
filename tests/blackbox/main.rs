//! Black-box tests: real `quorate` processes, files and signals, as a user sees them.
//!
//! Tests wait for a condition with a deadline, and assert no latency or rate. A test marked `ignore` runs in
//! `cargo xtask full`, except for the measurements, whose names begin with `how_`.

// These tests stand outside the nodes: nothing replays them, so the real clock and real threads are theirs to
// use.
#![allow(clippy::disallowed_methods)]

mod backups;
mod batches;
mod bounds;
mod bundle;
mod chaos;
mod churn;
mod colours;
mod commands;
mod commit_stream;
mod contexts;
mod convert;
mod cut_off;
mod definitions;
mod dies;
mod directories;
mod disks;
mod docs;
mod examples;
mod exchanges;
mod failover;
mod features;
mod first_user;
mod foreign;
mod forwarding;
mod guide;
mod handover;
mod harness;
mod help;
mod hostile;
mod http_api;
mod indirect;
mod jwt;
mod keep_going;
mod leadership;
mod limits;
mod lost_majority;
mod malformed;
mod members;
mod metrics;
mod mistakes;
mod moved;
mod moves;
mod names;
mod namespaces;
mod neighbours;
mod newcomers;
mod operations;
mod order;
mod outbox;
mod pipes;
mod quorum;
mod readme;
mod recovery;
mod refusals;
mod requests;
mod routes;
mod saved_files;
mod scene;
mod schedules;
mod second_edge;
mod sessions;
mod shapes;
mod shells;
mod silent;
mod threads;
mod tls;
mod traces;
mod upgrades;
mod upkeep;
mod users;
mod versions;
mod watch;
mod who_may;
mod wiped;
mod workers;
