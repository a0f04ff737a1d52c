//! Audit log records of administrative operations.

/// Who requested an administrative operation, as recorded in the audit log.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Actor {
    /// The user's name; empty if the cluster has no users.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The name of the token used; empty for a password or a certificate.
    #[prost(string, tag = "2")]
    pub token: String,
}

/// Audits an operation that is not a command, such as a change of membership or of the active
/// version.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RecordAudit {
    /// The audited action, as an `Act` value.
    #[prost(enumeration = "Act", tag = "1")]
    pub act: i32,
    /// The name of the affected object.
    #[prost(string, tag = "2")]
    pub subject: String,
    /// Whether the operation succeeded; false if it was refused.
    #[prost(bool, tag = "3")]
    pub done: bool,
}

/// An audit log record.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Recorded {
    /// When the operation happened, in replicated time.
    #[prost(uint64, tag = "1")]
    pub time_ms: u64,
    /// Who requested the operation.
    #[prost(message, required, tag = "2")]
    pub by: Actor,
    /// The audited action, as an `Act` value.
    #[prost(enumeration = "Act", tag = "3")]
    pub act: i32,
    /// The affected namespace; empty if the operation concerns the whole cluster.
    #[prost(string, tag = "4")]
    pub namespace: String,
    /// The name of the affected object. A subscription is written `queue/subscription`.
    #[prost(string, tag = "5")]
    pub subject: String,
    /// Whether the operation succeeded; false if it was refused and changed nothing.
    #[prost(bool, tag = "6")]
    pub done: bool,
}

/// The kinds of audited operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Act {
    /// An action that this build does not know.
    Unspecified = 0,
    /// A queue was created.
    CreateQueue = 1,
    /// A queue's settings were changed.
    UpdateQueue = 2,
    /// A queue was purged.
    PurgeQueue = 3,
    /// A queue was deleted.
    DeleteQueue = 4,
    /// A subscription was created.
    CreateSubscription = 5,
    /// A subscription's settings were changed.
    UpdateSubscription = 6,
    /// A subscription was paused.
    PauseSubscription = 7,
    /// A subscription was resumed.
    ResumeSubscription = 8,
    /// A subscription was moved to another position in its queue (a seek).
    SeekSubscription = 9,
    /// A subscription was deleted.
    DeleteSubscription = 10,
    /// Parked messages were redriven.
    RedriveMessages = 11,
    /// Parked messages were discarded.
    DiscardMessages = 12,
    /// A delayed message was cancelled or rescheduled.
    RescheduleMessage = 13,
    /// A user was created.
    CreateUser = 14,
    /// A user's password, tokens or grants were changed.
    UpdateUser = 15,
    /// A user was deleted.
    DeleteUser = 16,
    /// A namespace was created.
    CreateNamespace = 17,
    /// A namespace's quotas were changed.
    UpdateNamespace = 18,
    /// A namespace was deleted.
    DeleteNamespace = 19,
    /// A member was removed.
    RemoveMember = 20,
    /// The active version was raised.
    RaiseVersion = 21,
    /// One member recovered the cluster on its own, after a majority of the members was lost.
    RecoverCluster = 22,
    /// A backup was started.
    BackUpCluster = 23,
    /// This cluster was restored from a backup.
    RestoreCluster = 24,
    /// A schedule was created. This and the other two schedule actions need format version 2.
    CreateSchedule = 25,
    /// A schedule was replaced.
    UpdateSchedule = 26,
    /// A schedule was deleted.
    DeleteSchedule = 27,
    /// An exchange was declared.
    CreateExchange = 28,
    /// An exchange was deleted.
    DeleteExchange = 29,
    /// A binding was added.
    CreateBinding = 30,
    /// A binding was removed.
    DeleteBinding = 31,
    /// A shard's replica was told to move to another node. Since version 6, like the next two
    /// actions.
    MoveShard = 32,
    /// The balancing of replicas among nodes was paused or resumed, or a node's removal was
    /// cancelled.
    ChangeBalancing = 33,
    /// A shard without surviving replicas was recreated.
    RefoundShard = 34,
    /// An operator aborted a Kafka transaction. Since version 7.
    AbortTransaction = 35,
    /// A workflow run was cancelled. Since version 7.
    CancelRun = 36,
    /// A workflow run was resumed. Since version 7.
    ResumeRun = 37,
    /// A version was added to a subject in the schema registry. Since version 7, like the next two
    /// actions.
    RegisterSchema = 38,
    /// A schema subject or version was deleted.
    DeleteSchema = 39,
    /// The compatibility level or mode of schemas was changed.
    ConfigureSchemas = 40,
}
