//! The replicated state machine: a pure function from a store and a log entry to replies and
//! effects.
//!
//! **Determinism.** Every node applies the same entries in the same order and must end with
//! byte-identical rows (guarantee P10). Nothing here reads a clock (the entry carries the time),
//! uses randomness or floats, iterates a hash map, or does I/O except through the given
//! [`store::Store`]. Nothing is kept in memory between entries. Effects and replies depend only on
//! the rows and the entry.
//!
//! **Totality.** [`apply`] returns for any input bytes, because a panic here would crash every
//! node. An entry that this build cannot read is never skipped: it yields a distinct error
//! ([`versions`]) and changes nothing.
//!
//! **Work per run.** Consecutive messages in the same state share a row. A published batch is
//! stored as one *chunk*, and a lease of consecutive messages as one *run*. No path from publish to
//! acknowledgement does per-message work, unless the message has a key, a time or a priority.
//!
//! **Layout.**
//!
//! - [`tables`] is the schema.
//! - `validate/` validates commands, and `ops/` applies them, with one file per operation.
//! - `subs/` implements the message lifecycle within a subscription.
//! - `workflows/` keeps the journals of workflow runs.
//! - [`read`] has the queries, and [`check`] verifies every invariant.

mod acts;
mod apply;
pub mod catalogue;
pub mod check;
pub mod command;
pub mod compression;
pub mod digest;
pub mod effect;
mod error;
mod exchanges;
mod ids;
mod joins;
mod lane_store;
pub mod legacy;
pub mod limits;
mod log;
mod lookup;
pub mod memory;
pub mod message;
mod names;
mod ops;
mod outbox;
mod owner;
mod precheck;
mod quotas;
pub mod read;
mod receipts;
mod refusal;
pub mod reply;
mod routes;
mod rules;
mod settings;
mod shared;
mod slots;
pub mod split;
pub mod store;
mod subs;
pub mod tables;
mod tombstone;
mod transit;
mod tx;
mod undo;
mod validate;
pub mod versions;
mod weight;
pub mod work;
mod workflows;

pub use acts::AuditEvent;
pub use apply::{Applied, apply, apply_as, apply_within};
pub use memory::MemoryStore;
pub use names::{check_name, check_queue_name};
pub use precheck::is_limited;
pub use subs::filter::{check as check_filter, takes as filter_takes};
pub use validate::{admit, admit_plain};
pub use versions::{ApplyError, Unreadable, Versions};
pub use workflows::settings::Limits as WorkflowLimits;

/// The newest version of commands and rows that this crate reads and writes; [`Versions::OWN`] has
/// the whole supported range.
pub const FORMAT_VERSION: u32 = 7;

/// Enables internal checks that are too expensive for production.
const CHECKS: bool = cfg!(any(debug_assertions, feature = "checks"));
