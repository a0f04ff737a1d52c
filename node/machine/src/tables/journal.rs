//! Row types for workflows.

use crate::command::{EntryKind, StepOutcome};

/// The state of a workflow's queue in one partition.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Workflow {
    /// The partition, as `namespace@partition`.
    #[prost(string, tag = "1")]
    pub namespace: String,
    #[prost(string, tag = "2")]
    pub name: String,
    /// The bytes that the journals of all the workflow's runs count against the byte quota.
    #[prost(uint64, tag = "3")]
    pub stored_bytes: u64,
    /// When the timer that expires the oldest finished run fires; 0 if no timer is set.
    #[prost(uint64, tag = "4")]
    pub expiry_ms: u64,
    /// Counts of the finished runs that are still retained.
    #[prost(message, required, tag = "5")]
    pub kept: Endings,
    /// Counts of all workflow runs that have ever finished, including those no longer retained.
    #[prost(message, required, tag = "6")]
    pub total: Endings,
    /// The total number of signals that were never consumed by their runs.
    #[prost(uint64, tag = "7")]
    pub unread_signals: u64,
    /// The patches (versioned code changes) that the workflow's runs have taken, oldest first.
    #[prost(message, repeated, tag = "8")]
    pub patches: Vec<Patch>,
}

/// A versioned change to a workflow's code, whose new branch some run has taken.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Patch {
    #[prost(string, tag = "1")]
    pub name: String,
    /// When a run first took the patch's new branch.
    #[prost(uint64, tag = "2")]
    pub since_ms: u64,
}

/// Counts of finished workflow runs, by outcome.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Endings {
    /// Runs that returned a result.
    #[prost(uint64, tag = "1")]
    pub completed: u64,
    /// Runs that ended with an error.
    #[prost(uint64, tag = "2")]
    pub failed: u64,
    /// Runs that were cancelled.
    #[prost(uint64, tag = "3")]
    pub cancelled: u64,
}

impl Endings {
    /// The counter for runs whose last journal entry is of the kind `ending`.
    pub(crate) fn counter_for(&mut self, ending: EntryKind) -> &mut u64 {
        match ending {
            EntryKind::Completed => &mut self.completed,
            EntryKind::Failed => &mut self.failed,
            _ => &mut self.cancelled,
        }
    }
}

/// The header of a workflow run's journal. See [`super::Table::Journal`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Journal {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub key: bytes::Bytes,
    #[prost(uint64, tag = "3")]
    pub started_ms: u64,
    /// The number of the journal's latest [`EntryKind::Started`] entry, where replay begins.
    #[prost(uint64, tag = "4")]
    pub first: u64,
    /// The number that the next journal entry gets.
    #[prost(uint64, tag = "5")]
    pub next: u64,
    /// How many `Record` commands (journal updates from workers) were applied to this workflow run.
    #[prost(uint64, tag = "6")]
    pub records: u64,
    /// The number of journal entries that replay needs. These are the entries from `first` on, plus
    /// the signals that were unread when the run last restarted.
    #[prost(uint64, tag = "7")]
    pub entries: u64,
    /// The total size of the journal entries that replay needs.
    #[prost(uint64, tag = "8")]
    pub bytes: u64,
    #[prost(uint64, tag = "9")]
    pub unread: u64,
    #[prost(uint64, tag = "10")]
    pub unread_bytes: u64,
    /// The bytes that the journal counts against the byte quota.
    #[prost(uint64, tag = "11")]
    pub stored_bytes: u64,
    /// Whether the workflow run was asked to cancel: its journal has an [`EntryKind::Cancel`]
    /// entry.
    #[prost(bool, tag = "12")]
    pub is_cancelled: bool,
    /// What the workflow run waited for when it last suspended.
    #[prost(string, tag = "13")]
    pub waiting_for: String,
    /// The kind of the journal entry that ended the workflow run; unspecified while it is
    /// unfinished.
    #[prost(enumeration = "EntryKind", tag = "14")]
    pub ending: i32,
    /// The number of the journal entry that ended the workflow run.
    #[prost(uint64, tag = "15")]
    pub last: u64,
    #[prost(uint64, tag = "16")]
    pub ended_ms: u64,
    /// Why the workflow run failed, copied from its last journal entry without the stack trace.
    #[prost(string, tag = "17")]
    pub error: String,
    /// Whether the finished workflow run is past its retention, so that its rows are being deleted.
    #[prost(bool, tag = "18")]
    pub is_expired: bool,
    /// The number of the journal's latest [`EntryKind::Cancel`] or [`EntryKind::Resume`] entry; 0
    /// if there is none.
    #[prost(uint64, tag = "19")]
    pub last_command: u64,
    /// The wake-up time that the workflow run requested when it last suspended. See
    /// [`crate::command::Record::until_ms`].
    #[prost(uint64, tag = "20")]
    pub until_ms: u64,
    /// For a finished child run: a hash of the parent's step that started it. Otherwise 0.
    #[prost(fixed64, tag = "21")]
    pub called_by: u64,
    /// The number and size of the journal entries that workers have written since the workflow run
    /// last started or restarted.
    #[prost(uint64, tag = "22")]
    pub recorded_entries: u64,
    #[prost(uint64, tag = "23")]
    pub recorded_bytes: u64,
    /// How many of the workflow run's unread signals have been forwarded to another queue.
    #[prost(uint64, tag = "24")]
    pub forwarded: u64,
}

/// The row that deduplicates a signal by its id within one journal.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SignalId {
    /// The number of the journal entry that holds the signal.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// When the id expires, and stops deduplicating signals. It expires only if the run has
    /// restarted since the signal arrived.
    #[prost(uint64, tag = "2")]
    pub expires_ms: u64,
}

/// Identifies the workflow run and step that wait for a message's outcome. Once the worker has
/// reported a result or failure, that is stored here too. See [`super::Table::ReturnAddress`].
pub(crate) type ReturnAddress = StepOutcome;
