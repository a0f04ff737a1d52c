//! The parts of a transaction that concern workflow runs, and the entries of their journals. Since
//! version 7.

use bytes::Bytes;
use quorate_terms::workflows::ENTRY_OVERHEAD_BYTES;

/// Appends entries to a workflow run's journal, and may end the run's lease. Only the worker that
/// holds the lease may send it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Record {
    /// The workflow's queue.
    #[prost(string, tag = "1")]
    pub workflow: String,
    /// The position of the run's message.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// The token of the run's lease.
    #[prost(uint64, tag = "3")]
    pub token: u64,
    /// How many `Record`s were applied to the run before this one. Any other number is refused, so
    /// that a repeated request appends nothing.
    #[prost(uint64, tag = "4")]
    pub sequence: u64,
    /// Entries of the kinds that [a worker writes](EntryKind::is_recorded).
    #[prost(message, repeated, tag = "5")]
    pub entries: Vec<Entry>,
    /// A [`Then`].
    #[prost(enumeration = "Then", tag = "6")]
    pub then: i32,
    /// With [`Then::Suspend`]: when the run becomes ready again; 0 if only a new journal entry
    /// wakes it.
    #[prost(uint64, tag = "7")]
    pub until_ms: u64,
    /// With [`Then::Suspend`]: the number of the first entry that the worker has not seen. If that
    /// entry existed before this record, the run is ready at once.
    #[prost(uint64, tag = "8")]
    pub seen: u64,
    /// Depending on `then`: what the run waits for, why it parks or fails, or its new seed after a
    /// restart. A failure may include a stack trace, as in [`quorate_terms::failure`].
    #[prost(string, tag = "9")]
    pub text: String,
    /// The run's result, or its input after a restart.
    #[prost(bytes = "bytes", tag = "10")]
    pub value: Bytes,
}

/// What happens to a run after a [`Record`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Then {
    /// The worker keeps the lease.
    Continue = 0,
    /// The run releases its worker until its wake-up time or its next journal entry. It still
    /// blocks later runs with the same key.
    Suspend = 1,
    /// The run is parked, together with later runs that have the same key.
    Park = 2,
    /// The run begins again with a new input. Only its unread signals stay in the journal.
    Restart = 3,
    /// The run ends with a result.
    Complete = 4,
    /// The run ends with an error.
    Fail = 5,
    /// The run ends because it was cancelled.
    Cancel = 6,
    /// The run's code failed without interrupting a step. This counts as a failed attempt.
    Retry = 7,
}

/// An entry of a workflow run's journal. The state machine does not interpret names or values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Entry {
    /// An [`EntryKind`].
    #[prost(enumeration = "EntryKind", tag = "1")]
    pub kind: i32,
    /// When it was appended, by replicated time. The state machine sets it.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// An operation's name and occurrence number, such as `reserve#2`, or the name of an event or a
    /// patch.
    #[prost(string, tag = "3")]
    pub name: String,
    /// An input, a result or a signal's value.
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
    /// A failure, with an optional stack trace.
    #[prost(string, tag = "5")]
    pub error: String,
    /// The id of a step's message or of a signal. In a `Started` entry, the run's seed.
    #[prost(string, tag = "6")]
    pub id: String,
    /// The queue of a step's message.
    #[prost(string, tag = "7")]
    pub queue: String,
    /// The first part of a workflow step's argument, for display.
    #[prost(string, tag = "8")]
    pub argument: String,
    /// A hash of the step's whole argument.
    #[prost(fixed64, tag = "9")]
    pub fingerprint: u64,
    /// A step's attempt, from 1.
    #[prost(uint32, tag = "10")]
    pub attempt: u32,
    /// The length of a wait or a backoff. A wait without one never times out.
    #[prost(uint64, optional, tag = "11")]
    pub duration_ms: Option<u64>,
    /// Links a signal and the [`EntryKind::Received`] entry that consumed it: each has the other's
    /// number. 0 in an unread signal.
    #[prost(uint64, tag = "12")]
    pub link: u64,
    /// In [`EntryKind::Resume`]: from now on, replay accepts changed arguments in earlier entries.
    #[prost(bool, tag = "13")]
    pub ignores_arguments: bool,
    /// In [`EntryKind::Resume`]: the run publishes the messages of its unfinished steps again.
    #[prost(bool, tag = "14")]
    pub republishes: bool,
    /// In an unread signal: a copy was sent to the workflow's queue for unread signals.
    #[prost(bool, tag = "15")]
    pub is_forwarded: bool,
    /// In [`EntryKind::StepRetry`]: the function returned, but its result or transaction could not
    /// be stored.
    #[prost(bool, tag = "16")]
    pub has_returned: bool,
    /// In [`EntryKind::StepRetry`]: an earlier attempt may have succeeded without being recorded.
    #[prost(bool, tag = "17")]
    pub may_have_returned: bool,
    /// In the outcome of a step: the step's message started a child run, whose id stays in use.
    #[prost(bool, tag = "18")]
    pub is_of_run: bool,
}

impl Entry {
    /// A journal entry of this kind, with all other fields empty.
    pub fn of(kind: EntryKind) -> Self {
        Self {
            kind: kind.into(),
            ..Self::default()
        }
    }

    /// The bytes that the entry counts against the journal's limit and the byte quota.
    pub fn size(&self) -> u64 {
        let texts = [
            &self.name,
            &self.error,
            &self.id,
            &self.queue,
            &self.argument,
        ];
        let bytes = self.value.len() + texts.into_iter().map(String::len).sum::<usize>();
        bytes as u64 + ENTRY_OVERHEAD_BYTES
    }

    /// Whether this entry is a signal that the workflow run has not consumed yet.
    pub fn is_unread(&self) -> bool {
        self.kind() == EntryKind::Signal && self.link == 0
    }
}

/// The kinds of journal entry. The state machine writes those below 32, and workers the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum EntryKind {
    /// Unknown to this version.
    Unspecified = 0,
    /// The run began, or restarted, with this input. The name is that of its parent run, if any.
    Started = 1,
    /// An event was signalled.
    Signal = 2,
    /// The run was asked to cancel.
    Cancel = 3,
    /// The run was resumed.
    Resume = 4,
    /// A step's message was acknowledged.
    Returned = 5,
    /// A step's message finished in any other way, or its worker reported a failure.
    Rejected = 6,
    /// A step's message was purged or skipped by a seek, or its queue or subscription is gone.
    Missing = 7,
    /// The run returned a result.
    Completed = 8,
    /// The run ended with an error.
    Failed = 9,
    /// The run ended because it was cancelled.
    Cancelled = 10,
    /// A local step returned a result.
    StepDone = 32,
    /// An attempt of a local step failed, and the step is tried again.
    StepRetry = 33,
    /// A local step failed for good.
    StepFailed = 34,
    /// A step was not started or retried, because the run is cancelled.
    StepCancelled = 35,
    /// A step's message was published.
    Called = 36,
    /// A sleep or a wait for an event began.
    Waiting = 37,
    /// A wait consumed a signal.
    Received = 38,
    /// A wait reached its deadline.
    Elapsed = 39,
    /// A wait ended because it was no longer needed.
    Withdrawn = 40,
    /// The run took the new branch of a patch (a versioned change to the workflow's code).
    Patched = 41,
    /// The run has failed, and is undoing its steps (compensation).
    Compensating = 42,
    /// A child run was asked to cancel.
    CancelSent = 43,
    /// The run parked.
    Parked = 44,
}

impl EntryKind {
    /// Whether workers write entries of this kind.
    pub fn is_recorded(self) -> bool {
        self >= Self::StepDone
    }
}

/// Links a published single-message batch to a workflow run.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Address {
    /// The index of the batch in [`Transact::publish`](super::Transact::publish).
    #[prost(uint32, tag = "1")]
    pub nth: u32,
    /// An [`AddressKind`].
    #[prost(enumeration = "AddressKind", tag = "2")]
    pub kind: i32,
    /// The id of the run that gets the message. Empty for a step.
    #[prost(string, tag = "3")]
    pub run: String,
    /// The name of the step or the event.
    #[prost(string, tag = "4")]
    pub name: String,
    /// The id of the step. For a signal, an optional id that deduplicates it within its run.
    #[prost(string, tag = "5")]
    pub id: String,
    /// The subscription that serves the step; empty means `default`.
    #[prost(string, tag = "6")]
    pub subscription: String,
    /// See [`Entry::ignores_arguments`].
    #[prost(bool, tag = "7")]
    pub ignores_arguments: bool,
    /// The calling run: the one that the transaction's [`Record`] belongs to. The state machine
    /// sets it.
    #[prost(message, optional, tag = "8")]
    pub caller: Option<RunRef>,
    /// See [`Entry::republishes`]. For a step, it means that the step's message was published
    /// before.
    #[prost(bool, tag = "9")]
    pub republishes: bool,
}

/// What an [`Address`] does with its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum AddressKind {
    /// The message is stored as usual, and its outcome is returned to the calling run.
    Step = 0,
    /// The message's body becomes a signal in the run's journal.
    Signal = 1,
    /// Asks the run to cancel.
    Cancel = 2,
    /// Ends the run at once, without undoing its steps.
    ForceCancel = 3,
    /// Makes a parked or waiting run ready.
    Resume = 4,
    /// Like `Cancel`, but ignored unless the run is an unfinished child of the caller.
    CancelChild = 5,
}

impl AddressKind {
    /// Whether this kind is allowed only for the worker that holds a run's lease, together with a
    /// [`Record`].
    pub fn needs_caller(self) -> bool {
        matches!(self, Self::Step | Self::CancelChild)
    }

    /// Whether it is any of the ways to cancel a run.
    pub fn is_cancel(self) -> bool {
        matches!(self, Self::Cancel | Self::ForceCancel | Self::CancelChild)
    }

    /// Whether this kind is an operator action, which the audit log records.
    pub fn is_audited(self) -> bool {
        matches!(self, Self::Cancel | Self::ForceCancel | Self::Resume)
    }
}

/// Identifies a workflow run permanently, by position: a run's id can be reused, but its position
/// cannot.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RunRef {
    /// The run's partition, as `namespace@partition`.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The workflow's queue.
    #[prost(string, tag = "2")]
    pub workflow: String,
    /// The position of the run's message.
    #[prost(uint64, tag = "3")]
    pub position: u64,
}

/// The outcome of a workflow step that a queue's consumer handled, on its way to the calling run.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StepOutcome {
    /// The calling workflow run.
    #[prost(message, required, tag = "1")]
    pub caller: RunRef,
    /// The entry to append to the run's journal.
    #[prost(message, required, tag = "2")]
    pub entry: Entry,
    /// The partition of the step's message.
    #[prost(uint32, tag = "3")]
    pub source: u32,
    /// The id of the namespace that stores the partition `source`.
    #[prost(uint32, tag = "4")]
    pub namespace: u32,
}
