//! Example-based tests of the state machine. They share one binary to save compile time.

mod common;

mod audit_log;
mod batched;
mod batched_rows;
mod bounded;
mod bounded_ops;
mod bounded_wide;
mod corpus;
mod dedup;
mod delivery;
mod epoch;
mod exchanges;
mod explain;
mod fields;
mod forward;
mod golden;
mod hostile;
mod keyed_order;
mod lockstep;
mod namespaces;
mod outbox;
mod outbox_load;
mod owners;
mod parked;
mod poison_messages;
mod queue_deletion;
mod retain;
mod settle;
mod tombstone;
mod total_order;
mod trace;
mod transact;
mod users;
mod validate;
mod versions;
