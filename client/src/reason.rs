//! The stable error codes that the server returns.

use std::fmt;

macro_rules! reasons {
    ($($(#[$doc:meta])* $variant:ident = $text:literal,)*) => {
        /// Stable error code returned by the server.
        #[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Reason {
            $($(#[$doc])* $variant,)*
            /// A code unknown to this client version.
            Other(String),
        }

        impl Reason {
            /// The code as sent by the server, such as `UNKNOWN_QUEUE`.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)*
                    Self::Other(text) => text,
                }
            }

            /// Parses a code sent by the server.
            pub fn from_wire(text: &str) -> Self {
                match text {
                    $($text => Self::$variant,)*
                    other => Self::Other(other.to_owned()),
                }
            }
        }
    };
}

reasons! {
    // generated: rust-reasons
    /// The node is not the leader; another node is, or an election is in progress.
    NotLeader = "NOT_LEADER",
    /// A majority of nodes is unreachable.
    NoQuorum = "NO_QUORUM",
    /// The leader was lost after accepting the request, so the outcome is unknown.
    Unknown = "UNKNOWN",
    /// No such namespace.
    UnknownNamespace = "UNKNOWN_NAMESPACE",
    /// A namespace with that name already exists.
    NamespaceExists = "NAMESPACE_EXISTS",
    /// The namespace still has queues or keys.
    NamespaceInUse = "NAMESPACE_IN_USE",
    /// A namespace quota has been reached.
    QuotaReached = "QUOTA_REACHED",
    /// No such queue.
    UnknownQueue = "UNKNOWN_QUEUE",
    /// No such subscription.
    UnknownSubscription = "UNKNOWN_SUBSCRIPTION",
    /// A queue with that name exists with different settings.
    QueueExists = "QUEUE_EXISTS",
    /// A subscription with that name exists with different settings.
    SubscriptionExists = "SUBSCRIPTION_EXISTS",
    /// The settings have changed since the given revision.
    RevisionChanged = "REVISION_CHANGED",
    /// A queue's last subscription cannot be deleted.
    LastSubscription = "LAST_SUBSCRIPTION",
    /// The position is outside the queue's stored range.
    OutOfRange = "OUT_OF_RANGE",
    /// The queue has reached a configured limit.
    QueueFull = "QUEUE_FULL",
    /// No queue has a route for the subject.
    Unroutable = "UNROUTABLE",
    /// A transaction's precondition failed.
    PreconditionFailed = "PRECONDITION_FAILED",
    /// No subscription has that message.
    UnknownMessage = "UNKNOWN_MESSAGE",
    /// The message is already due.
    NotDelayed = "NOT_DELAYED",
    /// A request field is invalid.
    Invalid = "INVALID",
    /// A server limit has been reached.
    LimitReached = "LIMIT_REACHED",
    /// The producer session expired or was closed.
    UnknownProducer = "UNKNOWN_PRODUCER",
    /// The producer session was reopened, which fenced this producer.
    ProducerFenced = "PRODUCER_FENCED",
    /// An earlier batch is missing or was rejected.
    SequenceGap = "SEQUENCE_GAP",
    /// The producer resent a request whose receipt it had already acknowledged.
    ReceiptForgotten = "RECEIPT_FORGOTTEN",
    /// The consumer session ended.
    UnknownConsumer = "UNKNOWN_CONSUMER",
    /// The consumer session was attached on another stream, which fenced this one.
    ConsumerFenced = "CONSUMER_FENCED",
    /// The lease expired, was revoked or was already settled.
    StaleLease = "STALE_LEASE",
    /// The message was never leased under this token.
    NeverLeased = "NEVER_LEASED",
    /// The cluster is out of disk space.
    NoSpace = "NO_SPACE",
    /// Authentication is required, or the credentials are invalid.
    Unauthenticated = "UNAUTHENTICATED",
    /// The user lacks a permission, which the details name.
    PermissionDenied = "PERMISSION_DENIED",
    /// The user's credentials or permissions changed during the request.
    AccessChanged = "ACCESS_CHANGED",
    /// No such user, or no such token.
    UnknownUser = "UNKNOWN_USER",
    /// A user with that name already exists.
    UserExists = "USER_EXISTS",
    /// The change would leave the cluster without an administrator.
    LastAdmin = "LAST_ADMIN",
    /// A memory, rate or concurrency limit has been reached.
    Overloaded = "OVERLOADED",
    /// No such member.
    UnknownMember = "UNKNOWN_MEMBER",
    /// Removing the member would lose the quorum.
    QuorumAtRisk = "QUORUM_AT_RISK",
    /// A member does not support the requested format version, or has not confirmed that it
    /// does.
    VersionNotRead = "VERSION_NOT_READ",
    /// The member is unreachable or not eligible for the operation.
    MemberUnfit = "MEMBER_UNFIT",
    /// The namespace is in another shard. This client redirects automatically.
    WrongShard = "WRONG_SHARD",
    /// The request names no shard, and needs one. This client always names one.
    ClientTooOld = "CLIENT_TOO_OLD",
    /// The shard does not exist.
    UnknownShard = "UNKNOWN_SHARD",
    /// A revocation is committed, but the shards in the detail `shards` have not confirmed
    /// it.
    ShardsLagging = "SHARDS_LAGGING",
    /// The node is shutting down.
    ShuttingDown = "SHUTTING_DOWN",
    /// An internal server error; see the node's log.
    Internal = "INTERNAL",
    /// Consumers, messages, bindings or exchanges prevent a deletion or exclusive use.
    InUse = "IN_USE",
    /// No such exchange.
    UnknownExchange = "UNKNOWN_EXCHANGE",
    /// The call needs one partition of a partitioned queue. Make it through
    /// `client.partition(n)`.
    PartitionRequired = "PARTITION_REQUIRED",
    /// A transaction spans partitions, or mixes KV keys and a partitioned lease without
    /// `job.local()`.
    CrossPartition = "CROSS_PARTITION",
    /// The namespace has fewer partitions than the queue needs.
    TooFewPartitions = "TOO_FEW_PARTITIONS",
    /// The request is committed, but has not reached another partition yet. Do not repeat
    /// it.
    InTransit = "IN_TRANSIT",
    /// The workflow has no run with that id. It was never started, or is no longer kept.
    UnknownRun = "UNKNOWN_RUN",
    /// The workflow run has already ended.
    RunFinished = "RUN_FINISHED",
    /// The journal of the workflow run is at its limit.
    JournalFull = "JOURNAL_FULL",
    /// The schema registry has no such subject, version or id.
    UnknownSchema = "UNKNOWN_SCHEMA",
    /// The schema breaks the compatibility level of its subject.
    IncompatibleSchema = "INCOMPATIBLE_SCHEMA",
    // end generated
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
