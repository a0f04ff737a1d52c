//! The parts of a transaction that concern workflow runs, and the entries of their journals. Since
//! version 7.

use bytes::Bytes;
use quorate_terms::workflows::ENTRY_OVERHEAD_BYTES;

/// Appends entries to a workflow run's journal, and may suspend or end the run. Only the worker
/// that holds the run's lease may send it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Record {
    /// The workflow's queue.
    #[prost(string, tag = "1")]
    pub workflow: String,
    /// The position of the message that started the workflow run.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// The token of the worker's lease on the workflow run.
    #[prost(uint64, tag = "3")]
    pub token: u64,
    /// How many `Record`s were applied to the run before this one. Any other number is refused, so
    /// that a repeated request appends nothing.
    #[prost(uint64, tag = "4")]
    pub sequence: u64,
    /// The journal entries to append. Only the kinds that [a worker writes](EntryKind::is_recorded)
    /// are allowed.
    #[prost(message, repeated, tag = "5")]
    pub entries: Vec<Entry>,
    /// A [`Then`]: whether the workflow run continues, suspends, parks or ends after these entries.
    #[prost(enumeration = "Then", tag = "6")]
    pub then: i32,
    /// With [`Then::Suspend`]: when the workflow run wakes up. 0 means that only a new journal
    /// entry wakes it.
    #[prost(uint64, tag = "7")]
    pub until_ms: u64,
    /// With [`Then::Suspend`]: the number of the first journal entry that the worker has not seen.
    /// If that entry already exists, the run wakes up at once.
    #[prost(uint64, tag = "8")]
    pub seen: u64,
    /// The meaning depends on `then`. For a suspend: what the workflow run waits for. For a park or
    /// failure: the reason. For a restart: the run's new seed, from which it derives its ids. A
    /// failure may include a stack trace, as in [`quorate_terms::failure`].
    #[prost(string, tag = "9")]
    pub text: String,
    /// The workflow run's result, or its new input if it restarts.
    #[prost(bytes = "bytes", tag = "10")]
    pub value: Bytes,
}

/// What happens to a workflow run after its worker has appended to its journal with a [`Record`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Then {
    /// The workflow run continues, and its worker keeps the lease.
    Continue = 0,
    /// The workflow run gives up its worker until its wake-up time or its next journal entry. It
    /// still blocks later runs with the same key.
    Suspend = 1,
    /// The workflow run is parked, together with later runs that have the same key.
    Park = 2,
    /// The workflow run begins again with a new input. Only its unread signals stay in the journal.
    Restart = 3,
    /// The workflow run ends with a result.
    Complete = 4,
    /// The workflow run ends with an error.
    Fail = 5,
    /// The workflow run ends because it was cancelled.
    Cancel = 6,
    /// The workflow's code failed while none of its steps was executing. This counts as a failed
    /// attempt of the run.
    Retry = 7,
}

/// An entry of a workflow run's journal. The state machine does not interpret names or values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Entry {
    /// An [`EntryKind`]: what this journal entry records.
    #[prost(enumeration = "EntryKind", tag = "1")]
    pub kind: i32,
    /// When the entry was appended to the journal, by replicated time. The state machine sets it.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// For a workflow operation such as a step: its name and occurrence number, such as
    /// `reserve#2`. Otherwise the name of an event or of a patch (a versioned code change).
    #[prost(string, tag = "3")]
    pub name: String,
    /// An input, a result or a signal's value.
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
    /// A failure, with an optional stack trace.
    #[prost(string, tag = "5")]
    pub error: String,
    /// The id of a signal, or of the message that a workflow step published. In a `Started` entry,
    /// the seed from which the run derives its ids.
    #[prost(string, tag = "6")]
    pub id: String,
    /// The queue that a workflow step's message was published to.
    #[prost(string, tag = "7")]
    pub queue: String,
    /// The first part of a workflow step's argument, for display.
    #[prost(string, tag = "8")]
    pub argument: String,
    /// A hash of the workflow step's whole argument, so that a replay can detect that it has
    /// changed.
    #[prost(fixed64, tag = "9")]
    pub fingerprint: u64,
    /// The attempt number of a workflow step, counted from 1.
    #[prost(uint32, tag = "10")]
    pub attempt: u32,
    /// The timeout of a workflow's wait, or the backoff before a step's retry. A wait without a
    /// duration never times out.
    #[prost(uint64, optional, tag = "11")]
    pub duration_ms: Option<u64>,
    /// Links a signal and the [`EntryKind::Received`] journal entry that consumed it: each holds
    /// the other's entry number. 0 in a signal that is still unread.
    #[prost(uint64, tag = "12")]
    pub link: u64,
    /// In [`EntryKind::Resume`]: from now on, replaying the workflow run accepts step arguments
    /// that differ from those in its earlier journal entries.
    #[prost(bool, tag = "13")]
    pub ignores_arguments: bool,
    /// In [`EntryKind::Resume`]: the workflow run publishes the messages of its unfinished steps
    /// again.
    #[prost(bool, tag = "14")]
    pub republishes: bool,
    /// For a signal that the workflow run never read: whether the signal was copied to the
    /// workflow's queue for unread signals.
    #[prost(bool, tag = "15")]
    pub is_forwarded: bool,
    /// In [`EntryKind::StepRetry`]: the step's function succeeded, but its result or transaction
    /// could not be stored.
    #[prost(bool, tag = "16")]
    pub has_returned: bool,
    /// In [`EntryKind::StepRetry`]: an earlier attempt of the step may have succeeded without being
    /// recorded.
    #[prost(bool, tag = "17")]
    pub may_have_returned: bool,
    /// In the outcome of a workflow step: whether the step's message started a child run. Such a
    /// run's id stays in use after it ends.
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

    /// The bytes that this journal entry counts against the journal's size limit and the
    /// namespace's byte quota.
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

/// The kinds of entry in a workflow run's journal. The state machine writes the kinds numbered
/// below 32, and workers write the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum EntryKind {
    /// A kind of journal entry that this build does not know.
    Unspecified = 0,
    /// The workflow run began, or restarted. The entry holds its input, and names its parent run,
    /// if any.
    Started = 1,
    /// The workflow run was sent a signal.
    Signal = 2,
    /// The workflow run was asked to cancel.
    Cancel = 3,
    /// The workflow run was resumed.
    Resume = 4,
    /// A workflow step succeeded: a consumer acknowledged the message that the step had published.
    Returned = 5,
    /// A workflow step failed: its message finished without being acknowledged, or its consumer
    /// reported a failure.
    Rejected = 6,
    /// A workflow step's message is lost: it was purged or skipped by a seek, or its queue or
    /// subscription is gone.
    Missing = 7,
    /// The workflow run returned a result.
    Completed = 8,
    /// The workflow run ended with an error.
    Failed = 9,
    /// The workflow run ended because it was cancelled.
    Cancelled = 10,
    /// A step that ran in the workflow's own worker returned a result.
    StepDone = 32,
    /// An attempt of a step in the workflow's own worker failed, and the step is tried again.
    StepRetry = 33,
    /// A step in the workflow's own worker failed, and is not retried.
    StepFailed = 34,
    /// A workflow step was not started or retried, because its run is cancelled.
    StepCancelled = 35,
    /// A workflow step published its message to a queue, for a consumer to handle.
    Called = 36,
    /// The workflow run began to sleep, or to wait for an event.
    Waiting = 37,
    /// The workflow run's wait for an event consumed a signal.
    Received = 38,
    /// The workflow run's sleep or wait reached its deadline.
    Elapsed = 39,
    /// The workflow run abandoned a wait that it no longer needed.
    Withdrawn = 40,
    /// The run took the new branch of a patch (a versioned change to the workflow's code).
    Patched = 41,
    /// The run has failed, and is undoing its steps (compensation).
    Compensating = 42,
    /// A child run was asked to cancel.
    CancelSent = 43,
    /// The workflow run was parked.
    Parked = 44,
}

impl EntryKind {
    /// Whether journal entries of this kind are written by workers, rather than by the state
    /// machine.
    pub fn is_recorded(self) -> bool {
        self >= Self::StepDone
    }
}

/// Marks a published message as a workflow step, or as a signal, cancel or resume for a workflow
/// run. The message must be alone in its batch.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Address {
    /// The index of the batch in [`Transact::publish`](super::Transact::publish).
    #[prost(uint32, tag = "1")]
    pub nth: u32,
    /// An [`AddressKind`]: whether the message is a step, a signal, a cancel or a resume.
    #[prost(enumeration = "AddressKind", tag = "2")]
    pub kind: i32,
    /// The id of the workflow run to signal, cancel or resume. Empty if the message is a step.
    #[prost(string, tag = "3")]
    pub run: String,
    /// The name of the workflow step, or of the signalled event.
    #[prost(string, tag = "4")]
    pub name: String,
    /// The id of the workflow step. For a signal, an optional id that deduplicates it within its
    /// run.
    #[prost(string, tag = "5")]
    pub id: String,
    /// The subscription whose consumers handle the workflow step's message. Empty means `default`.
    #[prost(string, tag = "6")]
    pub subscription: String,
    /// For a resume: the run's replay accepts changed step arguments. See
    /// [`Entry::ignores_arguments`].
    #[prost(bool, tag = "7")]
    pub ignores_arguments: bool,
    /// The workflow run that sends the message. The state machine sets this to the run of the
    /// transaction's [`Record`].
    #[prost(message, optional, tag = "8")]
    pub caller: Option<RunRef>,
    /// For a resume: the run publishes its unfinished steps again ([`Entry::republishes`]). For a
    /// step: its message was published before.
    #[prost(bool, tag = "9")]
    pub republishes: bool,
}

/// What a message with an [`Address`] means to a workflow run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum AddressKind {
    /// The message is a workflow step. It is stored as usual, and its outcome is returned to the
    /// run that sent it.
    Step = 0,
    /// The message's body becomes a signal in the workflow run's journal.
    Signal = 1,
    /// Asks the workflow run to cancel.
    Cancel = 2,
    /// Ends the workflow run at once, without undoing its steps.
    ForceCancel = 3,
    /// Makes a parked or waiting workflow run ready to execute.
    Resume = 4,
    /// Like `Cancel`, but ignored unless the target is an unfinished child of the workflow run that
    /// sends it.
    CancelChild = 5,
}

impl AddressKind {
    /// Whether only a workflow run itself may send this kind of message: its worker must hold the
    /// lease, and include a [`Record`] in the transaction.
    pub fn needs_caller(self) -> bool {
        matches!(self, Self::Step | Self::CancelChild)
    }

    /// Whether this is one of the ways to cancel a workflow run.
    pub fn is_cancel(self) -> bool {
        matches!(self, Self::Cancel | Self::ForceCancel | Self::CancelChild)
    }

    /// Whether this kind is an operator action, which the audit log records.
    pub fn is_audited(self) -> bool {
        matches!(self, Self::Cancel | Self::ForceCancel | Self::Resume)
    }
}

/// Identifies a workflow run permanently, by the position of the message that started it. A run's
/// id can be reused, but that position cannot.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RunRef {
    /// The workflow run's partition, as `namespace@partition`.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The workflow's queue.
    #[prost(string, tag = "2")]
    pub workflow: String,
    /// The position of the message that started the workflow run.
    #[prost(uint64, tag = "3")]
    pub position: u64,
}

/// The outcome of a workflow step that a queue's consumer has executed. It is sent back to the run
/// that published the step.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StepOutcome {
    /// The calling workflow run.
    #[prost(message, required, tag = "1")]
    pub caller: RunRef,
    /// The journal entry that reports the step's outcome to the calling run.
    #[prost(message, required, tag = "2")]
    pub entry: Entry,
    /// The partition that stored the workflow step's message.
    #[prost(uint32, tag = "3")]
    pub source: u32,
    /// The internal namespace id of the partition `source`. Each partition is stored as a namespace
    /// of its own.
    #[prost(uint32, tag = "4")]
    pub namespace: u32,
}
