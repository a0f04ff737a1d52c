//! The rules of the machine, one by one, beside the model that knows them all. One program: each would have
//! the whole machine compiled into it.

mod common;

mod acts;
mod batched;
mod batched_rows;
mod bounded;
mod bounded_ops;
mod bounded_wide;
mod corpus;
mod deaths;
mod dedup;
mod delivery;
mod epoch;
mod exchanges;
mod explain;
mod fields;
mod forward;
mod garbage;
mod golden;
mod hostile;
mod keyed_order;
mod lockstep;
mod namespaces;
mod owners;
mod parked;
mod retain;
mod settle;
mod tombstone;
mod total_order;
mod trace;
mod transact;
mod users;
mod validate;
mod versions;
