//! Black-box tests: real `quorate` processes, real files, real signals, as a user would see them.
//!
//! `order`, `failover`, `recovery` and `quorum` break things while work is going on; `refusals` and
//! `directories` hand in what must be refused; `disks` vanish, run full and hang; `members` come and go, and
//! `versions` with them, `moves` gives them other addresses; `churn` wears the files out, `bounds` and
//! `wiped` the memory, `hostile` both, and `limits` what one request may cost; `malformed` sends what nobody
//! should, and `neighbours` looks at who is served beside a hostile client; `sessions` and `requests` are
//! programs with the client crate, `newcomers` is what people try first, and `workers` and `keep_going` with
//! its worker, which `dies`; `cut_off` is one behind a proxy that stops; `foreign` is a client in Python;
//! `pipes` has what goes from one queue into another; `backups`, `upkeep` and `definitions` are an operator's
//! work, and `operations` runs its pages;
//! `commands` pins what the verbs do, `shapes` their JSON, and `help`, `shells`, `watch`, `mistakes` and
//! `colours` what a person at a terminal meets; `architecture`, `dependencies`, `floors`, `circles`,
//! `facade`, `calls` and `words` hold the house rules; `readme`, `features` and `guide` run those pages as
//! written, and `examples` and `outbox` the programs that they point to. Nothing here sleeps for luck:
//! everything waits for a condition, with a deadline.

// These tests stand outside the nodes: nothing replays them, so the real clock and real threads are theirs to
// use.
#![allow(clippy::disallowed_methods)]

mod architecture;
mod backups;
mod batches;
mod bounds;
mod bundle;
mod calls;
mod chaos;
mod churn;
mod circles;
mod colours;
mod commands;
mod cut_off;
mod definitions;
mod dependencies;
mod dies;
mod directories;
mod disks;
mod docs;
mod examples;
mod facade;
mod failover;
mod features;
mod floors;
mod foreign;
mod guide;
mod harness;
mod help;
mod hostile;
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
mod scene;
mod schedules;
mod second_edge;
mod sessions;
mod shapes;
mod shells;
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
mod words;
mod workers;
