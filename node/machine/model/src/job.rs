//! The reference model's background jobs: redrives and discards that span several log entries.

use bytes::Bytes;
use quorate_machine::command::{Action, Selector};

/// A redrive or discard that is not through.
#[derive(Clone, Debug)]
pub struct Job {
    /// Id of its queue.
    pub queue: u64,
    /// Number of its subscription.
    pub sub: u32,
    /// What becomes of the messages.
    pub action: Action,
    /// Which they are.
    pub selector: Selector,
    /// It concerns nothing from there on.
    pub end: u64,
    /// It has been through everything before that which was parked by itself.
    pub next: u64,
    /// When it goes on.
    pub due_ms: u64,
    /// Of the keys that were parked when it began, those that it has not been through. It may have passed by
    /// others before they were.
    pub keys: Vec<Bytes>,
}
