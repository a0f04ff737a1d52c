//! Audit log records of administrative operations.

/// On whose word a command was proposed, if it is an administrative act: it is recorded with that.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Actor {
    /// Name of the user; empty: anybody, since there are no users.
    #[prost(string, tag = "1")]
    pub user: String,
    /// Name of the token that was shown; empty: it was the password or a certificate.
    #[prost(string, tag = "2")]
    pub token: String,
}

/// Records an act that is not done by commands: a change of the members, or of the active version.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RecordAudit {
    /// What was done.
    #[prost(enumeration = "Act", tag = "1")]
    pub act: i32,
    /// To what.
    #[prost(string, tag = "2")]
    pub subject: String,
    /// False: it was refused.
    #[prost(bool, tag = "3")]
    pub done: bool,
}

/// An act as it is recorded.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Recorded {
    /// When, by replicated time.
    #[prost(uint64, tag = "1")]
    pub time_ms: u64,
    /// By whom.
    #[prost(message, required, tag = "2")]
    pub by: Actor,
    /// What was done.
    #[prost(enumeration = "Act", tag = "3")]
    pub act: i32,
    /// The namespace; empty: it concerns the cluster.
    #[prost(string, tag = "4")]
    pub namespace: String,
    /// Name of what it was done to, the subscription behind its queue and a `/`.
    #[prost(string, tag = "5")]
    pub subject: String,
    /// False: it was refused, and changed nothing.
    #[prost(bool, tag = "6")]
    pub done: bool,
}

/// What can be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Act {
    /// Nothing that this program knows.
    Unspecified = 0,
    /// A queue was created.
    CreateQueue = 1,
    /// Its settings were changed.
    UpdateQueue = 2,
    /// It was emptied.
    PurgeQueue = 3,
    /// It was deleted.
    DeleteQueue = 4,
    /// A subscription was created.
    CreateSubscription = 5,
    /// Its settings were changed.
    UpdateSubscription = 6,
    /// It was paused.
    PauseSubscription = 7,
    /// It goes on.
    ResumeSubscription = 8,
    /// It was moved.
    SeekSubscription = 9,
    /// It was deleted.
    DeleteSubscription = 10,
    /// Parked messages are to be tried again.
    RedriveMessages = 11,
    /// Parked messages were discarded.
    DiscardMessages = 12,
    /// A delayed message was cancelled or moved.
    RescheduleMessage = 13,
    /// A user was created.
    CreateUser = 14,
    /// Its password, tokens or grants were changed.
    UpdateUser = 15,
    /// It was deleted.
    DeleteUser = 16,
    /// A namespace was created.
    CreateNamespace = 17,
    /// Its quotas were changed.
    UpdateNamespace = 18,
    /// It was deleted.
    DeleteNamespace = 19,
    /// A member was removed.
    RemoveMember = 20,
    /// The active version was raised.
    RaiseVersion = 21,
    /// A member went on alone after most of the others were lost.
    RecoverCluster = 22,
    /// A backup was begun.
    BackUpCluster = 23,
    /// This cluster was made from a backup.
    RestoreCluster = 24,
    /// A schedule was created. This and the next two need version 2.
    CreateSchedule = 25,
    /// It was replaced.
    UpdateSchedule = 26,
    /// It was deleted.
    DeleteSchedule = 27,
    /// An exchange was declared.
    CreateExchange = 28,
    /// An exchange was deleted.
    DeleteExchange = 29,
    /// A binding was added.
    CreateBinding = 30,
    /// A binding was removed.
    DeleteBinding = 31,
    /// A replica was told to move to another node. This and the next two need version 6.
    MoveShard = 32,
    /// Balancing was paused or resumed, or a node's removal was cancelled.
    ChangeBalancing = 33,
    /// A shard without surviving replicas was founded again.
    RefoundShard = 34,
    /// An operator aborted a Kafka transaction. It needs version 7.
    AbortTransaction = 35,
}
