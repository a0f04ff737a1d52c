//! Stable error reason codes, shared by all protocols, each with a retry flag and a default hint.

macro_rules! reasons {
    ($($(#[$doc:meta])* $variant:ident = $text:literal, $retry:literal, $action:literal;)*) => {
        /// The machine-readable cause of a failed request.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Reason {
            $($(#[$doc])* $variant,)*
        }

        impl Reason {
            /// Every reason.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The stable code sent to clients, such as `NOT_LEADER`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }

            /// Whether the same request may succeed later without a change.
            pub const fn retry(self) -> bool {
                match self {
                    $(Self::$variant => $retry,)*
                }
            }

            /// The default hint on how to resolve the error.
            pub const fn action(self) -> &'static str {
                match self {
                    $(Self::$variant => $action,)*
                }
            }
        }
    };
}

reasons! {
    // generated: server-reasons
    /// The node is not the leader; another node is, or an election is in progress.
    NotLeader = "NOT_LEADER", true, "send the request to the leader";
    /// A majority of nodes is unreachable.
    NoQuorum = "NO_QUORUM", true, "restart the members that are down, then retry";
    /// The leader was lost after accepting the request, so the outcome is unknown.
    Unknown = "UNKNOWN", true, "retry in the same session, so that the request is not applied twice";
    /// No such namespace.
    UnknownNamespace = "UNKNOWN_NAMESPACE", false, "check `quorate namespace list`, or ask an administrator to create the namespace";
    /// A namespace with that name already exists.
    NamespaceExists = "NAMESPACE_EXISTS", false, "choose another name, or update the namespace";
    /// The namespace still has queues or keys.
    NamespaceInUse = "NAMESPACE_IN_USE", false, "delete its queues and keys first";
    /// A namespace quota has been reached.
    QuotaReached = "QUOTA_REACHED", false, "reduce usage, or ask an administrator to raise the quota: `quorate namespace update`";
    /// No such queue.
    UnknownQueue = "UNKNOWN_QUEUE", false, "create the queue first";
    /// No such subscription.
    UnknownSubscription = "UNKNOWN_SUBSCRIPTION", false, "create the subscription first";
    /// A queue with that name exists with different settings.
    QueueExists = "QUEUE_EXISTS", false, "update the queue or its subscription instead, or choose another name";
    /// A subscription with that name exists with different settings.
    SubscriptionExists = "SUBSCRIPTION_EXISTS", false, "choose another name, or update the subscription";
    /// The settings have changed since the given revision.
    RevisionChanged = "REVISION_CHANGED", false, "read the settings again, then apply the change to them";
    /// A queue's last subscription cannot be deleted.
    LastSubscription = "LAST_SUBSCRIPTION", false, "create another subscription first, or delete the queue";
    /// The position is outside the queue's stored range.
    OutOfRange = "OUT_OF_RANGE", false, "choose a position that the queue still retains, or use earliest or latest";
    /// The queue has reached a configured limit.
    QueueFull = "QUEUE_FULL", false, "consume or discard messages, or raise the queue's limit, then publish again";
    /// No queue has a route for the subject.
    Unroutable = "UNROUTABLE", false, "add a route for the subject to a queue (`quorate queue update --route`), or correct the subject";
    /// A transaction's precondition failed.
    PreconditionFailed = "PRECONDITION_FAILED", false, "read the current values again, then retry with them";
    /// No subscription has that message.
    UnknownMessage = "UNKNOWN_MESSAGE", false, "list the queue's messages with `quorate peek`";
    /// The message is already due.
    NotDelayed = "NOT_DELAYED", false, "only a message that is still delayed in every subscription can be cancelled or rescheduled";
    /// A request field is invalid.
    Invalid = "INVALID", false, "correct the request";
    /// A server limit has been reached.
    LimitReached = "LIMIT_REACHED", false, "remove unused resources, or spread them over several namespaces";
    /// The producer session expired or was closed.
    UnknownProducer = "UNKNOWN_PRODUCER", false, "open a new session; messages without a receipt may or may not have been stored";
    /// The producer session was reopened, which fenced this producer.
    ProducerFenced = "PRODUCER_FENCED", false, "use only one producer per session name";
    /// An earlier batch is missing or was rejected.
    SequenceGap = "SEQUENCE_GAP", false, "resend, starting from the first batch without a receipt";
    /// The producer resent a request whose receipt it had already acknowledged.
    ReceiptForgotten = "RECEIPT_FORGOTTEN", false, "do not resend a request after acknowledging its receipt with acked_seq";
    /// The consumer session ended.
    UnknownConsumer = "UNKNOWN_CONSUMER", false, "attach with a new session";
    /// The consumer session was attached on another stream, which fenced this one.
    ConsumerFenced = "CONSUMER_FENCED", false, "use only one stream per consumer session";
    /// The lease expired, was revoked or was already settled.
    StaleLease = "STALE_LEASE", false, "stop processing the message: it is already settled or will be redelivered";
    /// The message was never leased under this token.
    NeverLeased = "NEVER_LEASED", false, "settle only delivered messages, using the lease token from the delivery";
    /// The cluster is out of disk space.
    NoSpace = "NO_SPACE", true, "consume or delete messages, or add disk space; acknowledgements still work";
    /// Authentication is required, or the credentials are invalid.
    Unauthenticated = "UNAUTHENTICATED", false, "provide a token with --token-file or the QUORATE_TOKEN_FILE environment variable";
    /// The user lacks a permission, which the details name.
    PermissionDenied = "PERMISSION_DENIED", false, "ask an administrator to grant the permission: `quorate grant add`";
    /// The user's credentials or permissions changed during the request.
    AccessChanged = "ACCESS_CHANGED", true, "retry; the user's updated permissions will apply";
    /// No such user, or no such token.
    UnknownUser = "UNKNOWN_USER", false, "check the name with `quorate user list`";
    /// A user with that name already exists.
    UserExists = "USER_EXISTS", false, "choose another name, or update the user";
    /// The change would leave the cluster without an administrator.
    LastAdmin = "LAST_ADMIN", false, "first create another administrator with a password or a non-expiring token";
    /// A memory, rate or concurrency limit has been reached.
    Overloaded = "OVERLOADED", true, "back off, then retry";
    /// No such member.
    UnknownMember = "UNKNOWN_MEMBER", false, "check the member names with `quorate cluster status`";
    /// Removing the member would lose the quorum.
    QuorumAtRisk = "QUORUM_AT_RISK", false, "bring the other members back online or add new ones, then retry the removal";
    /// A member does not support the requested format version, or has not confirmed that it
    /// does.
    VersionNotRead = "VERSION_NOT_READ", false, "upgrade or remove the member; `quorate cluster version` lists each member's versions";
    /// The member is unreachable or not eligible for the operation.
    MemberUnfit = "MEMBER_UNFIT", true, "check `quorate cluster status`, then retry or choose another member";
    /// The namespace is in another shard. This client redirects automatically.
    WrongShard = "WRONG_SHARD", false, "send the request again with that shard in the `quorate-shard` header";
    /// The request names no shard, and needs one. This client always names one.
    ClientTooOld = "CLIENT_TOO_OLD", false, "upgrade the client, or set the `quorate-shard` header";
    /// The shard does not exist.
    UnknownShard = "UNKNOWN_SHARD", false, "check the ids with `quorate shard list`";
    /// A revocation is committed, but the shards in the detail `shards` have not confirmed
    /// it.
    ShardsLagging = "SHARDS_LAGGING", false, "do not repeat it; those shards may accept the old credentials until they reach shard 0, so check `quorate shard list`";
    /// The node is shutting down.
    ShuttingDown = "SHUTTING_DOWN", true, "retry on another node";
    /// An internal server error; see the node's log.
    Internal = "INTERNAL", false, "check the node's log";
    /// Consumers, messages, bindings or exchanges prevent a deletion or exclusive use.
    InUse = "IN_USE", false, "remove what is in the way, then retry";
    /// No such exchange.
    UnknownExchange = "UNKNOWN_EXCHANGE", false, "create the exchange first";
    /// The call needs one partition of a partitioned queue. Make it through
    /// `client.partition(n)`.
    PartitionRequired = "PARTITION_REQUIRED", false, "name a partition, for example with --partition";
    /// A transaction spans partitions, or mixes KV keys and a partitioned lease without
    /// `job.local()`.
    CrossPartition = "CROSS_PARTITION", false, "give the queues the same number of partitions: `quorate queue update --partitions P --remap-keys`";
    /// The namespace has fewer partitions than the queue needs.
    TooFewPartitions = "TOO_FEW_PARTITIONS", false, "ask an administrator to add them: `quorate namespace update --partitions N`";
    /// The request is committed, but has not reached another partition yet. Do not repeat
    /// it.
    InTransit = "IN_TRANSIT", true, "do not send it anew: it arrives when that partition takes it; `quorate queue show` lists what waits";
    /// No such key in the key-value store.
    UnknownKey = "UNKNOWN_KEY", false, "list the keys with `quorate kv list`";
    /// The workflow has no run with that id. It was never started, or is no longer kept.
    UnknownRun = "UNKNOWN_RUN", false, "check the id with `quorate workflow list`";
    /// The workflow run has already ended.
    RunFinished = "RUN_FINISHED", false, "see its outcome with `quorate workflow show`";
    /// The journal of the workflow run is at its limit.
    JournalFull = "JOURNAL_FULL", false, "let the run restart, or raise the limit with `quorate queue update --journal-entries` or `--journal-bytes`";
    /// The schema registry has no such subject, version or id.
    UnknownSchema = "UNKNOWN_SCHEMA", false, "list the subjects with `quorate schema list`";
    /// The schema breaks the compatibility level of its subject.
    IncompatibleSchema = "INCOMPATIBLE_SCHEMA", false, "change the schema, or the level with `quorate schema compatibility`";
    // end generated
}
