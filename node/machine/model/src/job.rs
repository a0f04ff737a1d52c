//! The reference model's background jobs: redrives and discards that span several log entries.

use bytes::Bytes;
use quorate_machine::command::{Action, Selector};

/// An unfinished redrive or discard.
#[derive(Clone, Debug)]
pub struct Job {
    /// The id of the queue that the redrive or discard job works on.
    pub queue: u64,
    /// The id of the subscription that the redrive or discard job works on.
    pub sub: u32,
    /// Whether the job redrives or discards parked messages.
    pub action: Action,
    /// Selects the parked messages that the job processes.
    pub selector: Selector,
    /// The position after the last one that the job covers.
    pub end: u64,
    /// All individually parked messages before this position have been processed.
    pub next: u64,
    /// When the job processes its next messages.
    pub due_ms: u64,
    /// The ordering keys that the job has yet to process. Lists only keys that were parked when the
    /// job began, because the job may skip keys that were parked later.
    pub keys: Vec<Bytes>,
}
