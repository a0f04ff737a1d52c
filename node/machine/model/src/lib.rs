//! A simple reference model of the replicated state machine, used as a test oracle. It keeps one
//! struct per message and subscription, shares only interface types with the real machine, and
//! implements each rule of `docs/semantics.md` directly.
//!
//! [`naive::Naive`] executes commands, [`view`] normalizes its responses and the machine's, and
//! [`compare`] checks that they match. The machine's tests feed both with random commands; the
//! simulator feeds them a run's committed log.
//!
//! Limits that only bound the machine's work are not modelled: deadlines, rows and parcels per
//! entry; the number of queues, producers and consumers; messages scanned and batches removed per
//! entry; dropped forwards before version 6; and the conversion of a large or rate-limited unpark
//! into a job. Stored bytes are not counted, so the model trusts the machine's rejections for that
//! quota ([`hints`]).
//!
//! [`naive::Naive`] models one shard, with its [`partitions`]. It does not know how partition 0
//! regains lost definitions. Log queues have their own model, in the machine's
//! `tests/suite/logs/model.rs`.

mod access;
mod acts;
mod assign;
mod catalogue;
pub mod compare;
mod dead_letter;
pub mod event;
pub mod exchanges;
mod fan_out;
mod fields;
mod filter;
pub mod forward;
pub mod given_up;
pub mod hints;
pub mod job;
mod joins;
pub mod lifetime;
mod limits;
pub mod naive;
pub mod namespaces;
mod ops;
mod order;
pub mod outbox;
pub mod parked;
pub mod partitions;
mod producer;
mod publish;
mod queues;
mod ready_limit;
mod retain;
mod rules;
mod sessions;
mod settle;
pub mod split;
pub mod status;
mod subs;
mod time;
mod trace;
mod transact;
mod users;
mod validate;
pub mod view;
pub mod workflows;
